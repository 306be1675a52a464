// Import mode gives one importer the keyspace (docs/decisions/098-import-mode.md). While it lasts,
// no key or hash field expires, nothing is evicted, and only the importer's connections may write.
// The mode is stored in a record (records.h), so all nodes agree on it at each log index.
#pragma once

#include <atomic>
#include <cstdint>
#include <string>
#include <string_view>
#include <tuple>

#include "keyspace/records.h"

namespace kiwi::keyspace {

// The latest import into a keyspace.
struct ImportRecord {
  // The numbers are part of the format of checkpoints.
  enum class State : uint8_t {
    kNone = 0,
    kRunning = 1,  // Import mode.
    kEnded = 2,
    kMigrated = 3,  // Ended, and the source's clients were told to move here.
  };

  // Read requires any stripe lock, and Write requires all of them in exclusive mode.
  static ImportRecord Read(const Records& records);
  void Write(Records& records) const;

  uint64_t id = 0;  // Chosen by the importer. 0 only with kNone.
  State state = State::kNone;

  static auto Fields(auto& r) { return std::tie(r.id, r.state); }
};

// Mirrors the record for threads that hold no lock.
class ImportMode final : public RecordListener {
 public:
  // `records` must outlive this object.
  explicit ImportMode(Records* records);

  // Returns the id of the running import, or 0. Thread-safe.
  uint64_t id() const { return id_.load(std::memory_order_relaxed); }

 private:
  void OnRecordChanged(std::string_view name, const std::string* text) override;
  void OnRecordsReplaced() override;

  const Records& records_;
  std::atomic<uint64_t> id_{0};
};

}  // namespace kiwi::keyspace
