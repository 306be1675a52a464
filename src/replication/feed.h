// Translates the writes that this node applies into Redis commands, for clients that replicate from
// it: a redis-server, redis-cli --replica, or a tool that follows changes.
//
// A new replica first gets an RDB file made from a checkpoint (replication/data_file.h), and then
// every later change. It joins the feed before that checkpoint begins. The feed holds its changes
// back until the file is ready, and then drops those that the file already contains. A replica that
// reconnects resumes at its offset if the backlog still has the bytes that it missed.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "commands/types/effects.h"
#include "commands/views/info_stats.h"
#include "commands/views/replica_view.h"
#include "connection/client_settings.h"
#include "connection/push_queue.h"
#include "keyspace/keyspace.h"
#include "replication/stream.h"

namespace kiwi::replication {

class ReplicationFeed {
 public:
  // Both arguments must outlive the feed.
  ReplicationFeed(keyspace::Keyspace* keyspace, const connection::ClientSettings* settings);

  // --- any thread ---
  // Adds a replica for a full sync. Without takes_field_expiry, it is closed as soon as a hash
  // field gets a time to live.
  void Add(std::shared_ptr<connection::PushQueue> replica,
           const commands::ReplicaOptions& options = {}) KIWI_EXCLUDES(mu_);
  // Starts sending the changes after log index `index`, and returns their position in the stream.
  // Returns nullopt if the replica was dropped, because it exceeded its limit or the data were
  // replaced.
  std::optional<commands::StreamPosition> Start(const connection::PushQueue& replica,
                                                uint64_t index) KIWI_EXCLUDES(mu_);
  // Adds a replica that has the stream up to `position`, and sends it the rest. Returns false if it
  // needs a full sync.
  bool Resume(std::shared_ptr<connection::PushQueue> replica,
              const commands::StreamPosition& position,
              const commands::ReplicaOptions& options = {}) KIWI_EXCLUDES(mu_);
  void Remove(const connection::PushQueue& replica) KIWI_EXCLUDES(mu_);
  // Forwards a Pub/Sub message. Call PushQueue::Wake after this method and those below.
  void Publish(bool sharded, std::string_view channel, std::string_view message) KIWI_EXCLUDES(mu_);
  // Pings the replicas, which treat a silent connection as dead, and ends a stream that has had no
  // replica for the backlog's time to live. Call this once a second.
  void Maintain(int64_t now_ms) KIWI_EXCLUDES(mu_);
  void SetPingPeriod(int64_t ms) { ping_period_ms_ = ms; }
  // Sets the size of the backlog, and how long it is kept without a replica. A `ttl_s` of 0 keeps
  // it forever.
  void SetBacklog(size_t bytes, int64_t ttl_s) KIWI_EXCLUDES(mu_);
  size_t started() KIWI_EXCLUDES(mu_);  // Counts the replicas that receive changes.
  commands::ReplicationStats GetStats() KIWI_EXCLUDES(mu_);
  void ResetCounts() KIWI_EXCLUDES(mu_);

  // --- the applier ---
  // Returns true if there is a stream, so applied writes must be reported.
  bool any() const { return any_.load(std::memory_order_relaxed); }
  // Reports the applied command that is the cause in `db.access()`. The caller still holds its
  // stripes.
  void NoteCommand(const keyspace::Db& db, std::span<const commands::ChangedKey> changes)
      KIWI_EXCLUDES(mu_);
  void NoteExpired(int db, std::string_view key);
  void NoteExpiredFields(int db, std::string_view key, const keyspace::ExpiredFields& fields);
  // Sends the reported commands as one unit.
  void EndRecord() KIWI_EXCLUDES(mu_);
  // Drops commands that were reported but not sent, because the stream began or ended in the middle
  // of one. The RDB file of a later replica contains the whole entry.
  void EndEntry();
  // Ends the stream, because all data were replaced. Replicas then need a full sync.
  void CloseAll() KIWI_EXCLUDES(mu_);

 private:
  // A change that is sent when the replica starts, unless its RDB file contains it.
  struct Held {
    uint64_t index = 0;   // See ReplicatedUnit::index.
    uint64_t offset = 0;  // The offset in the stream.
    connection::PushMessage message;
  };
  struct Replica {
    std::shared_ptr<connection::PushQueue> queue;
    bool takes_field_expiry = false;
    bool started = false;
    std::vector<Held> held;  // Empty once the replica has started.
    size_t held_bytes = 0;
  };

  void Join(Replica replica) KIWI_REQUIRES(mu_);
  void Send(const ReplicatedUnit& unit) KIWI_REQUIRES(mu_);
  void CloseReplicasWithoutFieldExpiry() KIWI_REQUIRES(mu_);
  void BeginStream() KIWI_REQUIRES(mu_);
  // Closes all replicas, and frees the backlog.
  void EndStream(std::string_view why) KIWI_REQUIRES(mu_);

  keyspace::Keyspace& keyspace_;
  const connection::ClientSettings& settings_;
  std::atomic<bool> any_{false};
  std::atomic<int64_t> ping_period_ms_{10'000};

  // Used only by the applier.
  commands::EffectList noted_;
  uint64_t noted_index_ = 0;
  bool noted_field_expiry_ = false;
  std::vector<std::pair<int, std::string>> expired_;

  Mutex mu_;
  std::optional<ReplicationStream> stream_ KIWI_GUARDED_BY(mu_);  // Created for the first replica.
  std::vector<Replica> replicas_ KIWI_GUARDED_BY(mu_);
  size_t backlog_bytes_ KIWI_GUARDED_BY(mu_) = 1 << 20;
  int64_t backlog_ttl_s_ KIWI_GUARDED_BY(mu_) = 3600;
  uint64_t followed_to_ KIWI_GUARDED_BY(mu_) = 0;  // The highest offset that a replica may have.
  // When the last replica left, or 0 while there is one.
  int64_t left_ms_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t sent_ms_ KIWI_GUARDED_BY(mu_) = 0;
  bool sent_ KIWI_GUARDED_BY(mu_) = false;                  // Since the last Maintain.
  commands::ReplicationStats counts_ KIWI_GUARDED_BY(mu_);  // Only the sync counters are used.
};

}  // namespace kiwi::replication
