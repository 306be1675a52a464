// Implements CLIENT TRACKING: remembers which client has read which key, and sends invalidations.
//
// A read registers its keys while it holds their stripe locks, so no change is missed. The applier
// reports changes on every node, and each node tracks the reads of its own clients, so nothing is
// logged. invalidations.h delivers the messages.
//
// As in Redis, a client gets only one invalidation for a key until it reads the key again.
// Databases are not distinguished, and keys read by a disconnected client stay in the table until
// they change.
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
#include "base/memory_account.h"
#include "base/metrics/report.h"
#include "base/mutex.h"
#include "clients/connection/client_registry.h"
#include "clients/connection/push_queue.h"
#include "clients/pubsub/invalidations.h"
#include "commands/core/command.h"
#include "config/option.h"
#include "keyspace/change.h"

namespace kiwi::pubsub {

struct TrackingOptions {
  // BCAST: report changes to all keys that match a prefix, even keys the client has not read.
  bool broadcast = false;
  bool opt_in = false;      // OPTIN: track only the command after CLIENT CACHING YES.
  bool opt_out = false;     // OPTOUT: skip the command after CLIENT CACHING NO.
  bool no_loop = false;     // NOLOOP: do not report the client's own changes.
  RedirectTarget redirect;  // The client that receives the messages in place of this one.
  std::vector<std::string> prefixes;
};

struct TrackingStats {
  size_t keys = 0;
  size_t items = 0;  // The number of tracked (key, client) pairs.
  size_t prefixes = 0;
};

// A client that receives invalidations. Immutable.
struct TrackedClient {
  std::shared_ptr<connection::ClientRecord> record;
  TrackingOptions options;
};

// The class is thread-safe.
class Tracking final : public keyspace::ChangeListener {
 public:
  // Each change is passed to the listener `next` before it is handled here. Both arguments must
  // outlive this object.
  Tracking(Invalidations* invalidations, keyspace::ChangeListener* next)
      : invalidations_(*invalidations), next_(*next) {}

  // Registers a client, or replaces its options. `prefixes` are added to the client's existing
  // prefixes.
  void Add(const std::shared_ptr<const TrackedClient>& client,
           std::span<const std::string> prefixes) KIWI_EXCLUDES(mu_);
  void Remove(const TrackedClient& client) KIWI_EXCLUDES(mu_);
  // Tracks a key that the client has read. The caller must hold the key's stripe lock.
  void NoteRead(uint64_t client_id, std::string_view key) KIWI_EXCLUDES(mu_);

  // Sets the maximum number of tracked keys, or 0 for no limit, and enforces it. Call
  // PushQueue::Wake afterwards.
  void SetMaxKeys(size_t keys) KIWI_EXCLUDES(mu_) {
    max_keys_ = keys;
    Maintain();
  }
  // Invalidates keys until the table is within its limit, and fits into memory. Call this several
  // times a second, and call PushQueue::Wake afterwards.
  void Maintain() KIWI_EXCLUDES(mu_);
  TrackingStats stats() const KIWI_EXCLUDES(mu_);
  void AddStats(metrics::Report& out) const KIWI_EXCLUDES(mu_);

  // --- keyspace::ChangeListener ---
  void OnKeyChanged(const keyspace::KeyChange& change) override;
  void OnKeyExpired(int db, std::string_view key) override;
  void OnDatabaseChanged(int db) override;
  void OnEntryApplied() override;

  // Returns true if a client of this node has tracking on.
  bool any() const { return client_count_.load(std::memory_order_relaxed) != 0; }

 private:
  using Readers = std::vector<uint64_t>;  // Client ids in ascending order.
  struct Part {
    mutable Mutex mu;
    std::unordered_map<std::string, Readers, StringHash, std::equal_to<>> keys KIWI_GUARDED_BY(mu);
  };
  static constexpr size_t kParts = 64;
  // The clients that track one BCAST prefix, and the pending invalidations for that prefix.
  // `changed` maps each key to the id of the client that changed it, or to 0 if that client is not
  // on this node.
  struct Prefix {
    std::vector<uint64_t> clients;
    std::map<std::string, uint64_t, std::less<>> changed;
  };

  Part& PartOf(std::string_view key) { return parts_[StringHash()(key) % kParts]; }
  void Invalidate(std::string_view key, uint64_t cause_id) KIWI_EXCLUDES(mu_);
  void NotifyReaders(const Readers& readers, std::string_view key, uint64_t cause_id)
      KIWI_EXCLUDES(mu_);
  size_t TableBytes() const;
  bool IsTooLarge() const;
  bool EvictOne(Part& part, std::string_view except) KIWI_EXCLUDES(mu_);
  void Send(const TrackedClient& client, std::span<const std::string_view> keys) const {
    invalidations_.Send(*client.record, client.options.redirect, keys);
  }

  Invalidations& invalidations_;
  keyspace::ChangeListener& next_;
  std::atomic<size_t> max_keys_{1'000'000};
  std::atomic<size_t> client_count_{0};
  std::atomic<size_t> prefix_count_{0};
  std::atomic<size_t> key_count_{0};
  std::atomic<size_t> key_bytes_{0};
  std::atomic<size_t> item_count_{0};
  std::atomic<bool> emptied_{false};  // The current entry has emptied a database.
  std::atomic<bool> changed_{false};  // The current entry has changed a key with a tracked prefix.
  std::array<Part, kParts> parts_;

  mutable SharedMutex mu_;
  memory::Reservation memory_ KIWI_GUARDED_BY(mu_) = memory::Reservation(memory::Use::kInput);
  std::unordered_map<uint64_t, std::shared_ptr<const TrackedClient>> clients_ KIWI_GUARDED_BY(mu_);
  std::unordered_map<std::string, Prefix, StringHash, std::equal_to<>> prefixes_
      KIWI_GUARDED_BY(mu_);
  // Maps each prefix length to the number of prefixes with that length.
  std::map<size_t, size_t> prefix_lengths_ KIWI_GUARDED_BY(mu_);
};

// --- one client ---

// The CLIENT TRACKING state of one connection. While a batch is running, only the thread that runs
// it may use this object; otherwise only the client's net loop may.
class ClientTracking {
 public:
  // The arguments must outlive this object.
  ClientTracking(Tracking* tracking, connection::LazyPushQueue* pushes,
                 const std::shared_ptr<connection::ClientRecord>* record)
      : tracking_(tracking), pushes_(pushes), record_(*record) {}
  ~ClientTracking() { Disable(); }

  bool on() const { return client_ != nullptr; }
  // Returns true if the keys read by this command (or by its transaction) must be tracked. Call
  // this exactly once per command, because it consumes a preceding CLIENT CACHING.
  bool Decide(const commands::Command& command);
  // Tracks the keys that the command has read. The caller must hold their stripe locks.
  void NoteRead(const commands::Command& command, commands::Args args);

  // Returns null if tracking is off.
  const TrackingOptions* options() const {
    return client_ == nullptr ? nullptr : &client_->options;
  }
  // Returns true if CLIENT CACHING applies to the next command.
  bool caching_given() const { return caching_given_; }
  // Returns true if the REDIRECT target, which receives the invalidations, has disconnected.
  bool redirect_broken() const { return record_->Has(connection::ClientRecord::kRedirectBroken); }
  // Replaces the options, except that the prefixes are added to the existing ones.
  // Returns false, and changes nothing, if the prefixes do not fit into memory.
  bool Enable(TrackingOptions options);
  void Disable();
  void GiveCaching() { caching_given_ = true; }
  // The result of the latest search for a REDIRECT target on the other nodes.
  RedirectTarget located() const { return located_; }
  void NoteLocated(RedirectTarget target) { located_ = target; }

 private:
  void UpdateRecord();

  Tracking* const tracking_;
  connection::LazyPushQueue* const pushes_;
  const std::shared_ptr<connection::ClientRecord>& record_;
  std::shared_ptr<const TrackedClient> client_;  // Null while tracking is off.
  RedirectTarget located_;
  bool caching_given_ = false;
  memory::Reservation prefix_memory_{memory::Use::kInput};
};

config::Rows TrackingRows(size_t& max_keys);

}  // namespace kiwi::pubsub
