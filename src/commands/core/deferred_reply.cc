#include "commands/core/deferred_reply.h"

#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "base/check.h"
#include "base/thresholds.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/string_value.h"
#include "keyspace/types/value_cursor.h"

namespace kiwi::commands {

using resp::ReplyWriter;

// A transaction can pile up a part, with its cursor, for each of its arguments.
void DeferredReply::ReservePart(ReplyWriter& reply) {
  constexpr size_t kUnreservedParts = 128;
  constexpr size_t kBytesPerPart = 400;
  resp::ReplyMemory* const owner = reply.reply_memory();
  if (parts_.size() >= kUnreservedParts && owner != nullptr && !owner->refused)
    owner->refused = !kept_.TryGrow(kBytesPerPart);
}

void DeferredReply::Add(ReplyWriter& reply, size_t bytes, Write write) {
  ReservePart(reply);
  bytes_ += bytes;
  ++writes_;
  parts_.push_back({.at = reply.buffer().size(),
                    .bytes = bytes,
                    .resp_version = reply.resp3() ? 3 : 2,
                    .write = std::move(write)});
}

void DeferredReply::AddShared(ReplyWriter& reply, SharedBytes value) {
  ReservePart(reply);
  const size_t bytes = value.bytes.size();
  reply.BulkHeader(bytes);
  bytes_ += bytes;
  parts_.push_back({.at = reply.buffer().size(), .bytes = bytes, .shared = std::move(value)});
  reply.BulkEnd();
}

void DeferredReply::TakeShared(Splices* splices) {
  KIWI_DCHECK(!pending(), "only shared parts can become splices");
  for (Part& part : parts_) splices->Add(part.at, std::move(part.shared));
  parts_ = std::vector<Part>();
  bytes_ = 0;
  kept_.Resize(0);
}

void DeferredReply::TakeBack(size_t parts) {
  for (; parts_.size() > parts; parts_.pop_back()) {
    bytes_ -= parts_.back().bytes;
    if (!parts_.back().write) continue;
    --writes_;
    dropped_.push_back(std::move(parts_.back()));
  }
  if (parts_.empty() && dropped_.empty()) kept_.Resize(0);
}

bool DeferredReply::Run(std::string* buffer, size_t enough, resp::ReplyMemory* memory) {
  dropped_.clear();
  if (parts_.empty()) {
    *this = DeferredReply(may_block_);
    return true;
  }
  const size_t begin = parts_.front().at;
  if (!std::exchange(begun_, true)) {
    tail_ = buffer->substr(begin);
    buffer->resize(begin);
  }
  bool complete = true;
  while (next_ < parts_.size() && buffer->size() < enough) {
    const Part part = std::move(parts_[next_++]);  // Frees its cursor before the next part runs.
    bytes_ -= part.bytes;
    ReplyWriter reply(buffer, part.resp_version, memory);
    if (part.write) {
      complete = complete && part.write(reply);
    } else if (reply.MakeRoom(part.bytes)) {
      buffer->append(part.shared.bytes);
    }
    if (reply.refused()) next_ = parts_.size();
    const size_t end = next_ < parts_.size() ? parts_[next_].at - begin : tail_.size();
    buffer->append(tail_, tail_used_, end - tail_used_);
    tail_used_ = end;
  }
  if (next_ == parts_.size()) *this = DeferredReply(may_block_);
  return complete;
}

// --- large values ---

using keyspace::HashReader;
using keyspace::Object;
using keyspace::StringCursor;

namespace {

// Returns true if a value of `bytes` is worth sharing, and the reply can have shared parts.
bool MayShare(const Context& ctx, size_t bytes) {
  return bytes >= kSharedValueBytesMin && ctx.deferred != nullptr && !ctx.deferred->dropped() &&
         !ctx.reply.discards() && !ctx.reply.refused();
}

// Replies with `bytes`, a substring of `object`, as a shared part. Returns false, without replying,
// if the string should not be pinned.
bool ShareString(Context& ctx, const Object& object, std::string_view bytes, CopyBudget& budget) {
  // Output limits count only `bytes`, so a short range must not keep a long string in memory.
  if (2 * bytes.size() < StringLength(object)) return false;
  std::shared_ptr<const void> pin = PinString(object);
  // In the applier, each later write of the pass may have to copy a pinned string.
  const bool in_applier = ctx.db.access().log_index != 0;
  if (pin == nullptr || (in_applier && !budget.Take(bytes.size()))) return false;
  ctx.deferred->AddShared(ctx.reply, {std::move(pin), bytes});
  return true;
}

// Replies with `bytes`, the substring of `object` that starts at `offset`. A large value is shared,
// or its copy is deferred until the stripe locks are released. Returns false if the read must run
// again on a worker.
bool Reply(Context& ctx, const Object& object, std::string_view bytes, size_t offset,
           CopyBudget& budget) {
  if (MayShare(ctx, bytes.size()) && ShareString(ctx, object, bytes, budget)) return true;
  if (budget.Take(bytes.size()) || ctx.deferred == nullptr || !StringCursor::Can(object))
      [[likely]] {
    ctx.reply.Bulk(bytes);
    return true;
  }
  if (ctx.deferred->dropped() || ctx.reply.refused()) return true;
  if (!ctx.deferred->Accepts()) return false;
  const auto cursor = std::make_shared<StringCursor>(ctx.keyspace, object, offset, bytes.size());
  ctx.deferred->Add(ctx.reply, bytes.size(), [cursor](ReplyWriter& reply) {
    reply.BulkHeader(cursor->size());
    if (reply.MakeRoom(cursor->size())) cursor->AppendTo(&reply.buffer());
    reply.BulkEnd();
    return true;
  });
  return true;
}

}  // namespace

HeldString::HeldString(keyspace::Keyspace& keyspace, const Object* object, std::string_view bytes) {
  if (bytes.size() > kNotWorthCursor && StringCursor::Can(*object)) {
    cursor_ = std::make_unique<StringCursor>(keyspace, *object, 0, bytes.size());
  } else {
    copy_ = bytes;
  }
}

std::string_view HeldString::Bytes() {
  if (cursor_ != nullptr) cursor_->AppendTo(&copy_);
  cursor_.reset();
  return copy_;
}

bool ReplyString(Context& ctx, const Object& object, CopyBudget& budget) {
  keyspace::StringScratch scratch;
  return Reply(ctx, object, StringBytes(object, scratch), 0, budget);
}

bool ReplySubstring(Context& ctx, const Object& object, size_t offset, size_t size,
                    CopyBudget& budget) {
  keyspace::StringScratch scratch;
  return Reply(ctx, object, StringBytes(object, scratch).substr(offset, size), offset, budget);
}

bool ReplyField(Context& ctx, const Object& hash, std::string_view field, CopyBudget& budget) {
  const auto value = keyspace::LiveHash(ctx.db, hash).Get(field);
  if (!value) {
    ctx.reply.Null();
    return true;
  }
  // Fields never change in place. A huge one is left to a worker, which may have to free it.
  if (MayShare(ctx, value->size()) && value->size() <= kFreeInlineMaxBytes) {
    if (std::shared_ptr<keyspace::FieldNode> node = keyspace::HoldField(hash, field)) {
      const std::string_view bytes = node->value();  // The node may be a copy of the field.
      ctx.deferred->AddShared(ctx.reply, {std::move(node), bytes});
      return true;
    }
  }
  if (!budget.Take(value->size()) && ctx.deferred != nullptr) [[unlikely]] {
    if (ctx.deferred->dropped() || ctx.reply.refused()) return true;
    if (std::shared_ptr<keyspace::FieldNode> node = keyspace::HoldField(hash, field)) {
      if (!ctx.deferred->Accepts()) return false;
      ctx.deferred->Add(ctx.reply, value->size(), [node = std::move(node)](ReplyWriter& reply) {
        reply.Bulk(node->value());
        return true;
      });
      return true;
    }
  }
  ctx.reply.Bulk(*value);
  return true;
}

bool IsLargeHash(const Context& ctx, const Object& hash) {
  return IsLongRead(ctx, HashReader(hash).size(), hash.memory_bytes());
}

}  // namespace kiwi::commands
