// Lets a read finish a large reply after its stripe locks are released. A read that held its locks
// while it copied a huge value would stall the applier, and with it every write.
//
// A handler that finds a lot of data to return creates a cursor (keyspace/key_cursor.h,
// body_cursor.h), which preserves the data as it is at that moment. The handler adds a function
// that writes from the cursor, and returns. The request path later runs these functions and splices
// their output between the replies that were written immediately. A cursor retakes its locks
// briefly for each step. The output can be produced in portions, so memory holds only what the
// client is about to read.
//
// A value that can be kept unchanged needs no cursor. It becomes a shared part, which the socket
// reads straight from the keyspace's memory. Shared parts need no worker and no lock.
#pragma once

#include <cstddef>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/memory_account.h"
#include "base/splices.h"
#include "base/thread.h"
#include "base/thresholds.h"
#include "commands/core/command.h"
#include "keyspace/object.h"
#include "keyspace/types/value_cursor.h"
#include "net/resp/reply_writer.h"

namespace kiwi::commands {

// The deferred parts of one or more replies. Not thread-safe. Must not be destroyed while a stripe
// lock is held.
class DeferredReply {
 public:
  // Appends one part of a reply. Returns false if that part can no longer be produced, in which
  // case the whole read runs again. The function must own everything that it reads, because the
  // command's arguments may be gone by the time it runs. It must not modify data, because it is not
  // guaranteed to run.
  using Write = std::function<bool(resp::ReplyWriter& reply)>;

  // `may_block` says whether the handler's thread may block. If it may not, Accepts() returns
  // false, because deferred work takes locks and may run long.
  explicit DeferredReply(MayBlock may_block)
      : may_block_(may_block), copies_left_(kMaxBytesAtOnce) {}
  // Returns an instance for a reply that will be discarded, so handlers can skip large values.
  static DeferredReply Unread() {
    DeferredReply deferred(MayBlock::kYes);
    deferred.unread_ = true;
    deferred.copies_left_ = 0;
    return deferred;
  }
  DeferredReply(DeferredReply&&) = default;
  DeferredReply& operator=(DeferredReply&&) = default;

  // Returns true if parts may be deferred on this thread. Call it before Add. If it returns false,
  // the handler must return, and the read runs again on a worker.
  bool Accepts() {
    refused_ = refused_ || may_block_ == MayBlock::kNo;
    return !refused_;
  }
  bool dropped() const { return unread_; }
  // Defers a part, which will be inserted at the current end of `reply`. `bytes` estimates its
  // size.
  void Add(resp::ReplyWriter& reply, size_t bytes, Write write);
  // Replies with a bulk string whose content is a shared part. Any thread may call this.
  void AddShared(resp::ReplyWriter& reply, SharedBytes value);
  size_t parts() const { return parts_.size(); }
  // Discards all but the first `parts` parts.
  void TakeBack(size_t parts);

  bool refused() const { return refused_; }
  // Returns true if a thread that may block must call Run. Shared parts alone do not need that.
  bool pending() const { return begun_ || writes_ != 0 || !dropped_.empty(); }
  // Returns true if Run has been called but has not yet written all parts.
  bool begun() const { return begun_; }
  // Estimates the bytes that are still to be written.
  size_t bytes() const { return bytes_ + tail_.size() - tail_used_; }
  // The bytes that may still be copied under stripe locks, by all commands that share this object
  // (see CopyBudget).
  size_t& copies_left() { return copies_left_; }
  // The memory that the parts keep until they have all run (see MayDefer).
  memory::Reservation& kept() { return kept_; }
  // The number of elements that one read may visit under stripe locks (see IsLongRead).
  size_t steps_max() const { return steps_max_; }
  void set_steps_max(size_t steps) { steps_max_ = steps; }
  // Writes pending parts into `buffer`, the handlers' reply buffer, until the buffer holds `enough`
  // bytes. While pending() is true, the caller may empty the buffer and call again. Returns false
  // if a Write returned false; the read must then run again. Shared parts are copied. It stops
  // early if `memory`, the buffer's reservation, is refused.
  bool Run(std::string* buffer, size_t enough = std::string::npos,
           resp::ReplyMemory* memory = nullptr);
  // Moves all parts to `splices`, which must belong to the handlers' reply buffer. Call this
  // instead of Run, and only if pending() is false.
  void TakeShared(Splices* splices);

 private:
  struct Part {
    size_t at;  // Offset in the buffer before the first Run.
    size_t bytes;
    int resp_version;
    Write write;  // Null for a shared part.
    SharedBytes shared;
  };

  void ReservePart(resp::ReplyWriter& reply);

  MayBlock may_block_;
  bool unread_ = false;
  bool refused_ = false;
  size_t bytes_ = 0;
  size_t copies_left_;
  size_t steps_max_ = kMaxStepsAtOnce;
  memory::Reservation kept_{memory::Use::kReads};
  std::vector<Part> parts_;  // In order of their offsets.
  size_t next_ = 0;          // Index of the next part to write.
  size_t writes_ = 0;        // Number of parts that are not shared.
  // Parts removed by TakeBack. They are freed later, because their cursors must not be destroyed
  // while a stripe lock is held.
  std::vector<Part> dropped_;
  bool begun_ = false;
  // The output that follows the first deferred part. The first Run moves it here from the buffer.
  std::string tail_;
  size_t tail_used_ = 0;
};

// Works like ctx.deferred->Accepts(), for a part that keeps copies of `kept_bytes` until it runs. A
// transaction can pile up any number of such parts. Also returns false, after replying with OOM, if
// a read cannot reserve that memory.
[[nodiscard]] inline bool MayDefer(Context& ctx, size_t kept_bytes) {
  if (!ctx.deferred->Accepts()) return false;
  if (ctx.session == nullptr || ctx.deferred->kept().TryGrow(kept_bytes)) return true;
  ctx.reply.Error(memory::kNoRoomError);
  return false;
}

// --- replies with values that may be large ---

// Limits how many bytes are copied while stripe locks are held. The limit applies to one command,
// or jointly to all commands that share a DeferredReply.
class CopyBudget {
 public:
  explicit CopyBudget(Context& ctx)
      : left_(ctx.deferred != nullptr ? ctx.deferred->copies_left() : own_) {}
  CopyBudget(const CopyBudget&) = delete;
  CopyBudget& operator=(const CopyBudget&) = delete;

  // Returns true if `bytes` may be copied now, and false if the copy should be deferred until the
  // locks are released.
  bool Take(size_t bytes) {
    if (bytes > left_) return bytes <= kNotWorthCursor;
    left_ -= bytes;
    return true;
  }

 private:
  size_t own_ = kMaxBytesAtOnce;
  size_t& left_;
};

// Keeps the bytes of a string or of a document available after the key's stripe lock is released.
class HeldString {
 public:
  // `bytes` must be the value of `object`. If `bytes` is empty, `object` may be null.
  HeldString(keyspace::Keyspace& keyspace, const keyspace::Object* object, std::string_view bytes);
  // Returns the bytes, which stay valid for this object's lifetime. The caller must hold no stripe
  // lock.
  std::string_view Bytes();

 private:
  std::string copy_;
  std::unique_ptr<keyspace::StringCursor> cursor_;
};

// Each of these functions replies with one bulk string, and shares or defers it if it is large. If
// one returns false, the handler must return, and the read runs again on a worker.
[[nodiscard]] bool ReplyString(Context& ctx, const keyspace::Object& object, CopyBudget& budget);
[[nodiscard]] bool ReplySubstring(Context& ctx, const keyspace::Object& object, size_t offset,
                                  size_t size, CopyBudget& budget);
// Replies with null if the field is missing.
[[nodiscard]] bool ReplyField(Context& ctx, const keyspace::Object& hash, std::string_view field,
                              CopyBudget& budget);

// Returns true if a read that visits `steps` elements and copies `bytes` should be deferred. Always
// returns false if ctx.deferred is null.
inline bool IsLongRead(const Context& ctx, size_t steps, size_t bytes = 0) {
  constexpr size_t kBytesPerStep = kMaxBytesAtOnce / kMaxStepsAtOnce;
  return ctx.deferred != nullptr &&
         (steps > ctx.deferred->steps_max() || bytes > ctx.deferred->steps_max() * kBytesPerStep);
}
// Returns true if a read of the whole hash should be deferred (keyspace::HashCursor).
bool IsLargeHash(const Context& ctx, const keyspace::Object& hash);

}  // namespace kiwi::commands
