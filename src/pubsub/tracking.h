// CLIENT TRACKING: which client has read which key, and the messages that tell it of changes.
//
// A read notes its keys while it holds their stripes, so no change is missed. The applier raises the
// changes on every node, and each node tells its own clients; nothing is logged or sent between nodes.
// As in Redis, a key is told of once, until the client reads it again; databases are not told apart; and
// what a client has read stays noted after it has left, until the key changes.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/hash.h"
#include "base/mutex.h"
#include "commands/views/tracking_view.h"
#include "connection/client_registry.h"
#include "keyspace/change.h"

namespace kiwi::pubsub {

struct TrackingStats {
  size_t keys = 0;
  size_t items = 0;  // keys, once for each client that has read them
  size_t prefixes = 0;
};

// A client that is told of changes. Immutable.
struct TrackedClient {
  std::shared_ptr<connection::ClientRecord> record;
  commands::TrackingOptions options;
};

// Thread-safe.
class Tracking final : public keyspace::ChangeListener {
 public:
  // next: is told of all changes first. Both outlive it.
  Tracking(const connection::ClientRegistry* registry, keyspace::ChangeListener* next)
      : registry_(*registry), next_(*next) {}

  // A second call for the same client replaces the first; prefixes are those to add.
  void Add(const std::shared_ptr<const TrackedClient>& client,
           std::span<const std::string> prefixes) KIWI_EXCLUDES(mu_);
  void Remove(const TrackedClient& client) KIWI_EXCLUDES(mu_);
  // The client has read the key, whose stripe is held.
  void NoteRead(uint64_t client_id, std::string_view key) KIWI_EXCLUDES(mu_);

  // Forgets keys beyond the limit, and tells their readers. PushQueue::Wake is to follow. 0: no limit.
  void SetMaxKeys(size_t keys) KIWI_EXCLUDES(mu_) {
    max_keys_ = keys;
    Maintain();
  }
  // Likewise, for keys that were noted meanwhile. Call this several times a second.
  void Maintain() KIWI_EXCLUDES(mu_);
  TrackingStats stats() const KIWI_EXCLUDES(mu_);

  // --- keyspace::ChangeListener ---
  void OnKeyChanged(const keyspace::KeyChange& change) override;
  void OnKeyExpired(int db, std::string_view key) override;
  void OnDatabaseChanged(int db) override;
  void OnEntryApplied() override;

 private:
  using Readers = std::vector<uint64_t>;  // ascending ids
  struct Part {
    mutable Mutex mu;
    std::unordered_map<std::string, Readers, StringHash, std::equal_to<>> keys KIWI_GUARDED_BY(mu);
  };
  static constexpr size_t kParts = 64;
  // The clients of one prefix, and what they have not been told yet: keys, with the client that changed
  // each (0: none of this node).
  struct Prefix {
    std::vector<uint64_t> clients;
    std::map<std::string, uint64_t, std::less<>> changed;
  };

  Part& PartOf(std::string_view key) { return parts_[StringHash()(key) % kParts]; }
  void Invalidate(std::string_view key, uint64_t cause_id) KIWI_EXCLUDES(mu_);
  void TellReaders(const Readers& readers, std::string_view key, uint64_t cause_id)
      KIWI_EXCLUDES(mu_);
  bool ForgetOne(Part& part, std::string_view except) KIWI_EXCLUDES(mu_);
  void Send(const TrackedClient& client, std::span<const std::string_view> keys, bool all) const;

  const connection::ClientRegistry& registry_;
  keyspace::ChangeListener& next_;
  std::atomic<size_t> max_keys_{1'000'000};
  std::atomic<size_t> client_count_{0};
  std::atomic<size_t> prefix_count_{0};
  std::atomic<size_t> key_count_{0};
  std::atomic<size_t> item_count_{0};
  std::atomic<bool> emptied_{false};  // a database; clients are told at the end of the entry
  std::atomic<bool> changed_{false};  // a key with a prefix; likewise
  std::array<Part, kParts> parts_;

  mutable SharedMutex mu_;
  std::unordered_map<uint64_t, std::shared_ptr<const TrackedClient>> clients_ KIWI_GUARDED_BY(mu_);
  std::unordered_map<std::string, Prefix, StringHash, std::equal_to<>> prefixes_
      KIWI_GUARDED_BY(mu_);
  std::map<size_t, size_t> prefix_lengths_ KIWI_GUARDED_BY(mu_);  // length: number of prefixes
};

}  // namespace kiwi::pubsub
