// The byte stream that all replicas of this node receive. Its tail is kept as a backlog, so that a
// replica can resume after its connection broke.
//
// Offsets count the bytes of the stream, and are valid only together with the stream's id. Each
// node has its own stream. It starts a new one after a restart, after a snapshot, and after a time
// without replicas.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <optional>
#include <string>
#include <string_view>

#include "connection/push_queue.h"

namespace kiwi::replication {

// Commands that are sent together.
struct ReplicatedUnit {
  static constexpr int kAnyDb = -1;
  static constexpr uint64_t kNoIndex = UINT64_MAX;

  uint64_t index = kNoIndex;  // Their log entry, or kNoIndex for a message or a ping.
  int first_db = kAnyDb;      // The database that the first command needs.
  int last_db = kAnyDb;       // The database that is selected after the last command.
  std::string commands;
  bool has_field_expiry = false;  // The commands leave a hash with a field that expires.
};

class ReplicationStream {
 public:
  static constexpr size_t kBacklogBytesMin = 16 << 10;

  // Starts a stream with a new random id.
  explicit ReplicationStream(size_t backlog_bytes);

  const std::string& id() const { return id_; }  // 40 hexadecimal digits.
  uint64_t end() const { return end_; }
  uint64_t backlog_begin() const { return begin_; }
  size_t backlog_bytes() const { return backlog_bytes_; }
  // Returns the offset after the last unit with has_field_expiry, or 0.
  uint64_t field_expiry_end() const { return field_expiry_end_; }
  // Takes effect with the next unit.
  void SetBacklogBytes(size_t bytes);

  // Appends a unit, preceded by a SELECT if needed, and returns the appended bytes.
  connection::PushMessage Add(const ReplicatedUnit& unit);
  // Makes the next unit begin with a SELECT, so that a replica can start there.
  void SelectAnew() { selected_ = ReplicatedUnit::kAnyDb; }
  // Returns the bytes from `offset` to the end, or nullopt if `offset` is outside the backlog.
  std::optional<std::string> ReadFrom(uint64_t offset) const;

 private:
  void Keep(std::string_view bytes);

  const std::string id_;
  size_t backlog_bytes_;
  int selected_ = ReplicatedUnit::kAnyDb;
  uint64_t end_ = 0;
  uint64_t field_expiry_end_ = 0;
  uint64_t begin_ = 0;              // The offset of the first block.
  std::deque<std::string> blocks_;  // The backlog. All blocks but the last hold kBlockBytes.
};

}  // namespace kiwi::replication
