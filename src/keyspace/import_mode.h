// Import mode gives one importer the keyspace. While it lasts, no key or hash field expires,
// nothing is evicted, and only the importer's connections may write. The mode is stored in a
// metadata item (metadata.h), so all nodes agree on it at each log index.
#pragma once

#include <atomic>
#include <cstdint>
#include <string>
#include <string_view>
#include <tuple>

#include "keyspace/metadata.h"

namespace kiwi::keyspace {

// The latest import into a keyspace.
struct ImportItem {
  // The numbers are part of the format of checkpoints.
  enum class State : uint8_t {
    kNone = 0,
    kRunning = 1,  // Import mode.
    kEnded = 2,
    kMigrated = 3,  // Ended, and the source's clients were told to move here.
  };

  // Read requires any stripe lock, and Write requires all of them in exclusive mode.
  static ImportItem Read(const Metadata& metadata);
  void Write(Metadata& metadata) const;

  uint64_t id = 0;  // Chosen by the importer. 0 only with kNone.
  State state = State::kNone;

  static auto Fields(auto& r) { return std::tie(r.id, r.state); }
};

// Mirrors the metadata item for threads that hold no lock.
class ImportMode final : public MetadataListener {
 public:
  // `metadata` must outlive this object.
  explicit ImportMode(Metadata* metadata);

  // Returns the id of the running import, or 0. Thread-safe.
  uint64_t id() const { return id_.load(std::memory_order_relaxed); }

 private:
  void OnMetadataChanged(std::string_view name, const std::string* text) override;
  void OnMetadataReplaced() override;

  const Metadata& metadata_;
  std::atomic<uint64_t> id_{0};
};

}  // namespace kiwi::keyspace
