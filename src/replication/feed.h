// What this node applies, in commands of Redis, for clients that replicate from it: a redis-server,
// redis-cli --replica, and tools that follow changes.
//
// A replica gets the data of one moment first, made of a checkpoint (replication/data_file.h), and then
// every later change. It is added before that checkpoint begins; what the feed has for it is held
// back until the data are there, and without what they contain already. A replica that comes back
// goes on where it was, if the stream still has what it has missed.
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
  // Both outlive it.
  ReplicationFeed(keyspace::Keyspace* keyspace, const connection::ClientSettings* settings);

  // --- any thread ---
  // A replica without takes_field_expiry is closed as soon as a field of a hash gets a time to live.
  void Add(std::shared_ptr<connection::PushQueue> replica,
           const commands::ReplicaOptions& options = {}) KIWI_EXCLUDES(mu_);
  // The replica has the data as of this log index: what comes behind it follows. Returns where in
  // the stream that is. Nothing: it is no replica any more, because it has exceeded its limit, or
  // the data were replaced meanwhile.
  std::optional<commands::StreamPosition> Start(const connection::PushQueue& replica,
                                                uint64_t index) KIWI_EXCLUDES(mu_);
  // Adds a replica that has received the stream up to here before: the rest follows. False: it must
  // begin anew.
  bool Resume(std::shared_ptr<connection::PushQueue> replica,
              const commands::StreamPosition& position,
              const commands::ReplicaOptions& options = {}) KIWI_EXCLUDES(mu_);
  void Remove(const connection::PushQueue& replica) KIWI_EXCLUDES(mu_);
  // PushQueue::Wake is to follow, here and below.
  void Publish(bool sharded, std::string_view channel, std::string_view message) KIWI_EXCLUDES(mu_);
  // Call this once a second. Replicas take a silent connection for a dead one; and without any, the
  // stream ends after a while. It ends earlier if all that have left have missed too much.
  void Maintain(int64_t now_ms) KIWI_EXCLUDES(mu_);
  void SetPingPeriod(int64_t ms) { ping_period_ms_ = ms; }
  // How much of the stream is kept, and for how long without a replica (0: for ever).
  void SetBacklog(size_t bytes, int64_t ttl_s) KIWI_EXCLUDES(mu_);
  size_t started() KIWI_EXCLUDES(mu_);  // replicas that get each change
  commands::ReplicationStats GetStats() KIWI_EXCLUDES(mu_);
  void ResetCounts() KIWI_EXCLUDES(mu_);

  // --- the applier ---
  // There is a stream: what is applied belongs into it.
  bool any() const { return any_.load(std::memory_order_relaxed); }
  // A command that db's moment names was applied. Its stripes are still held.
  void NoteCommand(const keyspace::Db& db, std::span<const commands::ChangedKey> changes)
      KIWI_EXCLUDES(mu_);
  void NoteExpired(int db, std::string_view key);
  void NoteExpiredFields(int db, std::string_view key, const keyspace::ExpiredFields& fields);
  // The noted commands belong together.
  void EndRecord() KIWI_EXCLUDES(mu_);
  // Forgets what is noted and not sent: the stream began or ended in the middle of a command. The
  // data of replicas that come contain the whole entry.
  void EndEntry();
  // The data were replaced as a whole: replicas must begin anew.
  void CloseAll() KIWI_EXCLUDES(mu_);

 private:
  // Sent to a replica once it has started, if its data do not contain it.
  struct Held {
    uint64_t index = 0;   // as ReplicatedUnit's
    uint64_t offset = 0;  // in the stream
    connection::PushMessage message;
  };
  struct Replica {
    std::shared_ptr<connection::PushQueue> queue;
    bool takes_field_expiry = false;
    bool started = false;
    std::vector<Held> held;  // until it has started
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

  // The applier's.
  commands::EffectList noted_;
  uint64_t noted_index_ = 0;
  bool noted_field_expiry_ = false;
  std::vector<std::pair<int, std::string>> expired_;

  Mutex mu_;
  std::optional<ReplicationStream> stream_ KIWI_GUARDED_BY(mu_);  // from the first replica on
  std::vector<Replica> replicas_ KIWI_GUARDED_BY(mu_);
  size_t backlog_bytes_ KIWI_GUARDED_BY(mu_) = 1 << 20;
  int64_t backlog_ttl_s_ KIWI_GUARDED_BY(mu_) = 3600;
  uint64_t followed_to_ KIWI_GUARDED_BY(mu_) = 0;  // how far replicas may have come in the stream
  int64_t left_ms_ KIWI_GUARDED_BY(mu_) = 0;  // when the last replica was missed; 0: there are some
  int64_t sent_ms_ KIWI_GUARDED_BY(mu_) = 0;
  bool sent_ KIWI_GUARDED_BY(mu_) = false;                  // since the last Maintain
  commands::ReplicationStats counts_ KIWI_GUARDED_BY(mu_);  // only its counts of synchronizations
};

}  // namespace kiwi::replication
