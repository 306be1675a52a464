// What clients that replicate from this node receive: one stream of bytes, equal for all of them.
// Its last part is kept (the backlog), so that a client whose connection broke can go on where it
// was.
//
// Offsets count the bytes of the stream. An offset means something only together with the stream's
// id: each node has a stream of its own, and begins a new one when nobody has followed it for a
// while, after a restart and after a snapshot.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <optional>
#include <string>
#include <string_view>

#include "connection/push_queue.h"

namespace kiwi::replication {

// Commands that stay together.
struct ReplicatedUnit {
  static constexpr int kAnyDb = -1;
  static constexpr uint64_t kNoIndex = UINT64_MAX;

  uint64_t index = kNoIndex;  // of the log entry that caused them; none has a message, or a ping
  int first_db = kAnyDb;      // to be selected before
  int last_db = kAnyDb;       // selected behind
  std::string commands;
  bool has_field_expiry = false;  // The commands leave a hash with a field that expires.
};

class ReplicationStream {
 public:
  static constexpr size_t kBacklogBytesMin = 16 << 10;

  // With a new, random id.
  explicit ReplicationStream(size_t backlog_bytes);

  const std::string& id() const { return id_; }  // 40 hexadecimal digits
  uint64_t end() const { return end_; }
  uint64_t backlog_begin() const { return begin_; }
  size_t backlog_bytes() const { return backlog_bytes_; }
  // Returns the offset behind the last unit with has_field_expiry, or 0.
  uint64_t field_expiry_end() const { return field_expiry_end_; }
  // Takes effect with what comes next.
  void SetBacklogBytes(size_t bytes);

  // Returns what was added: the commands, with a SELECT before them if need be.
  connection::PushMessage Add(const ReplicatedUnit& unit);
  // The next unit names its database, whatever is selected: some client may begin there.
  void SelectAnew() { selected_ = ReplicatedUnit::kAnyDb; }
  // Returns all from `offset` to the end. Nothing if that is not kept, or the stream has not come
  // so far.
  std::optional<std::string> ReadFrom(uint64_t offset) const;

 private:
  void Keep(std::string_view bytes);

  const std::string id_;
  size_t backlog_bytes_;
  int selected_ = ReplicatedUnit::kAnyDb;
  uint64_t end_ = 0;
  uint64_t field_expiry_end_ = 0;
  uint64_t begin_ = 0;  // of blocks_
  std::deque<std::string>
      blocks_;  // each but the last has kBlockBytes; together at least backlog_bytes_
};

}  // namespace kiwi::replication
