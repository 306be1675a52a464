// What a read leaves to be done behind its stripes: a handler that has found much to answer makes a
// cursor (keyspace/key_cursor.h, body_cursor.h) of the moment at which it runs, and returns; the rest of
// the reply is written when the locks are released, the cursor taking them for a short time each. It
// can be written in portions, so that no more of it is in memory than the client is about to read.
#pragma once

#include <cstddef>
#include <functional>
#include <string>
#include <vector>

#include "base/thread.h"
#include "base/thresholds.h"
#include "protocol/reply_writer.h"

namespace kiwi::commands {

// Used by one thread at a time; destroyed where no stripe is held.
class DeferredReply {
 public:
  // Appends its part of a reply. False: that has become impossible, and the read must run anew.
  // The function owns all that it reads, because the command's arguments may be gone when it runs.
  // It changes no data, because it may never run.
  using Write = std::function<bool(protocol::ReplyWriter& reply)>;

  // may_block: of the thread that runs the handler. kNo: nothing can be left, because writing it takes locks
  // again, and long.
  explicit DeferredReply(MayBlock may_block)
      : may_block_(may_block), copies_left_(kMaxBytesAtOnce) {}
  // Nobody reads the reply: what is large is left out of it.
  static DeferredReply Unread() {
    DeferredReply deferred(MayBlock::kYes);
    deferred.unread_ = true;
    deferred.copies_left_ = 0;
    return deferred;
  }
  DeferredReply(DeferredReply&&) = default;
  DeferredReply& operator=(DeferredReply&&) = default;

  // Before anything is left. False: the handler returns; the read will run again, elsewhere.
  bool Accepts() {
    refused_ = refused_ || may_block_ == MayBlock::kNo;
    return !refused_;
  }
  bool dropped() const { return unread_; }
  // What has been written comes before, what will be comes behind. bytes: about how many it will be.
  void Add(protocol::ReplyWriter& reply, size_t bytes, Write write);
  // How many parts were left so far; and all but so many of them will not be answered.
  size_t parts() const { return parts_.size(); }
  void TakeBack(size_t parts);

  bool refused() const { return refused_; }
  bool pending() const { return next_ < parts_.size() || !dropped_.empty(); }
  // Run was called, and more is pending: the buffer holds what comes first, and nothing else.
  bool begun() const { return begun_; }
  // Returns about how many bytes are still to be written.
  size_t bytes() const { return bytes_ + behind_.size() - behind_used_; }
  // Counts the bytes that all commands of this rest together may still copy under their locks.
  size_t& copies_left() { return copies_left_; }
  // Writes into the buffer that the replies went to, until it holds `enough`; while more is pending,
  // the caller may empty the buffer and call again. False: as Write says.
  bool Run(std::string* buffer, size_t enough = std::string::npos);

 private:
  struct Part {
    size_t at;  // in the buffer, as it was before the first Run
    size_t bytes;
    int resp_version;
    Write write;
  };

  MayBlock may_block_;
  bool unread_ = false;
  bool refused_ = false;
  size_t bytes_ = 0;
  size_t copies_left_;
  std::vector<Part> parts_;    // by their place
  size_t next_ = 0;            // of them, to be written
  std::vector<Part> dropped_;  // until no stripe is held
  // Since the first Run: what the buffer held behind the first part, and how much of it is written.
  bool begun_ = false;
  std::string behind_;
  size_t behind_used_ = 0;
};

}  // namespace kiwi::commands
