// Translates the writes that this node applies into Redis commands, for clients that replicate from
// it: a redis-server, redis-cli --replica, or a tool that follows changes.
//
// A new replica first gets an RDB file made from a checkpoint (clients/replicas/data_file.h), and
// then every later change. It joins the feed before that checkpoint begins. The feed buffers its
// changes until the file is ready, and then drops those that the file already contains. A replica
// that reconnects resumes at its offset if the backlog still has the bytes that it missed.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/metrics/report.h"
#include "base/mutex.h"
#include "clients/connection/client_registry.h"
#include "clients/connection/client_settings.h"
#include "clients/connection/push_queue.h"
#include "commands/core/cluster_state.h"
#include "commands/types/effects.h"
#include "config/option.h"
#include "keyspace/keyspace.h"

namespace kiwi::replicas {

// A position in the stream of changes that Redis replicas receive.
struct StreamPosition {
  std::string id;
  uint64_t offset = 0;  // In bytes.
};

// The options that a replica has set with REPLCONF.
struct ReplicaOptions {
  bool only_data = false;  // Send the RDB file, but no later changes.
  bool keys = true;
  bool functions = true;
  // The replica expects the stream id in the +CONTINUE reply ("capa psync2").
  bool names_stream = false;
  // The replica supports hash fields with a TTL. Older servers would ignore the commands that set
  // one.
  bool takes_field_expiry = false;
  // The replica supports JSON. It cannot say so, but proves it by loading an RDB file that has a
  // document. A server without JSON would ignore the commands that store one.
  bool takes_documents = false;
  // The address at which the replica serves clients. Without a host, it is that of the connection.
  std::string host = {};
  int port = 0;
};

// --- statistics ---

struct ReplicationStats {
  StreamPosition stream;  // The current end of the stream. Its id is empty if there is no stream.
  uint64_t backlog_begin = 0;  // The offset of the oldest byte that is kept.
  uint64_t backlog_size = 0;   // The configured limit, in bytes.
  uint64_t full_syncs = 0;
  uint64_t partial_syncs = 0;
  uint64_t partial_syncs_refused = 0;

  bool active() const { return !stream.id.empty(); }
  uint64_t backlog_bytes() const { return stream.offset - backlog_begin; }
};

// A node's offset and replicas, as both INFO and ROLE show them.
struct ReplicaList {
  struct Replica {
    std::string host;
    int port = 0;
    bool online = false;
    uint64_t offset = 0;
    int64_t lag_s = 0;
  };
  // Offsets refer to the replication stream if this node has one, and are Raft log indexes
  // otherwise.
  uint64_t offset = 0;
  std::vector<Replica> replicas;
};

// Lists the followers that `cluster` shows, and then `clients`, which replicate from this node.
ReplicaList ListReplicas(const commands::ClusterState& cluster, const ReplicationStats& feed,
                         std::span<const commands::ClientInfo> clients);

// Adds the fields of INFO replication. `replicas` are the clients that replicate from this node.
void AddReplicationStats(const commands::ClusterState& cluster, const ReplicationStats& feed,
                         std::span<const commands::ClientInfo> replicas, const metrics::Rows& rows);

// --- the stream ---
//
// The byte stream that all replicas of this node receive. Its tail is kept as a backlog, so that a
// replica can resume after its connection broke.
//
// Offsets count the bytes of the stream, and are valid only together with the stream's id. Each
// node has its own stream. It starts a new one after a restart, after a snapshot, and after a time
// without replicas.

// Commands that are appended to the replication stream in one piece.
struct ReplicatedUnit {
  static constexpr int kAnyDb = -1;
  static constexpr uint64_t kNoIndex = UINT64_MAX;

  // The log index of the commands, or kNoIndex for a Pub/Sub message or a ping.
  uint64_t index = kNoIndex;
  int first_db = kAnyDb;  // The database that the first command needs.
  int last_db = kAnyDb;   // The database that is selected after the last command.
  std::string commands;
  bool has_field_expiry = false;  // After these commands, a changed hash has a field with a TTL.
  bool has_document = false;      // The commands store a JSON document.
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
  // Returns the end offset of the last ReplicatedUnit that had has_field_expiry set, or 0 if there
  // was none.
  uint64_t field_expiry_end() const { return field_expiry_end_; }
  // The new size takes effect at the next call to Add.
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

// --- the feed ---

class ReplicationFeed {
 public:
  // Both arguments must outlive the feed.
  ReplicationFeed(keyspace::Keyspace* keyspace, const connection::ClientSettings* settings);

  // --- any thread ---
  // Adds a replica for a full sync. Without takes_field_expiry, it is closed as soon as a hash
  // field gets a time to live.
  void Add(std::shared_ptr<connection::PushQueue> replica, const ReplicaOptions& options = {})
      KIWI_EXCLUDES(mu_);
  // Starts sending the replica the changes made after log index `index`, and returns the stream
  // position at which they begin. Returns nullopt if the replica has been dropped, because it
  // exceeded its output limit or this node's data was replaced. Without takes_documents, the next
  // document ends the stream, and so forces a full sync.
  std::optional<StreamPosition> Start(const connection::PushQueue& replica, uint64_t index,
                                      const ReplicaOptions& options = {}) KIWI_EXCLUDES(mu_);
  // Performs a partial sync: adds a replica that already has the stream up to `position`, and sends
  // it the rest. Returns false if the replica needs a full sync.
  bool Resume(std::shared_ptr<connection::PushQueue> replica, const StreamPosition& position,
              const ReplicaOptions& options = {}) KIWI_EXCLUDES(mu_);
  void Remove(const connection::PushQueue& replica) KIWI_EXCLUDES(mu_);
  // Forwards a Pub/Sub message to the replicas. Call PushQueue::Wake afterwards, as after every
  // method below that sends to replicas.
  void Publish(bool sharded, std::string_view channel, std::string_view message) KIWI_EXCLUDES(mu_);
  // Pings the replicas, because they treat a silent connection as dead. Also ends the stream once
  // it has had no replica for longer than the backlog's TTL. Call this once a second.
  void Maintain(int64_t now_ms) KIWI_EXCLUDES(mu_);
  void SetPingPeriod(int64_t ms) { ping_period_ms_ = ms; }
  // Sets the size of the backlog, and how long it is kept without a replica. A `ttl_s` of 0 keeps
  // it forever.
  void SetBacklog(size_t bytes, int64_t ttl_s) KIWI_EXCLUDES(mu_);
  size_t started() KIWI_EXCLUDES(mu_);  // Counts the replicas that receive changes.
  ReplicationStats GetStats() KIWI_EXCLUDES(mu_);
  // `clients` includes the replicas of this feed. `describe_cluster` is called only if needed.
  void AddStats(connection::ClientRegistry& clients,
                FunctionRef<commands::ClusterState()> describe_cluster, int64_t now_ms,
                metrics::Report& out) KIWI_EXCLUDES(mu_);

  // --- the applier ---
  // Returns true if there is a stream, so applied writes must be reported.
  bool any() const { return any_.load(std::memory_order_relaxed); }
  // Returns the size above which the effects of one log record end the stream: the replicas' output
  // limit, or SIZE_MAX if there is none.
  size_t record_bytes_max() const {
    const size_t limit = settings_.replica_output_limit().hard_bytes;
    return limit == 0 ? SIZE_MAX : limit;
  }
  // Collects the effects of the command that was just applied (`db.access().cause`). EndRecord
  // sends them later. The caller must still hold the command's stripe locks.
  void NoteCommand(const keyspace::Db& db, std::span<const commands::ChangedKey> changes)
      KIWI_EXCLUDES(mu_);
  void NoteExpired(int db, std::string_view key);
  void NoteExpiredFields(int db, std::string_view key, const keyspace::ExpiredFields& fields);
  // Sends the commands collected by the Note methods as one ReplicatedUnit. Call it after each
  // record of a log entry.
  void EndRecord() KIWI_EXCLUDES(mu_);
  // Call this after each log entry. Drops any commands that were collected but not sent, which
  // happens if the stream began or ended in the middle of their record. No replica misses those
  // commands, because any later replica gets an RDB file that contains the whole entry.
  void EndEntry();
  // Ends the stream after this node's entire data set has been replaced. Replicas then need a full
  // sync.
  void CloseAll() KIWI_EXCLUDES(mu_);

 private:
  // A change that is buffered during a replica's full sync. Start sends it, unless the replica's
  // RDB file already contains it.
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
  bool noted_document_ = false;
  std::vector<std::pair<int, std::string>> expired_;

  Mutex mu_;
  std::optional<ReplicationStream> stream_ KIWI_GUARDED_BY(mu_);  // Created for the first replica.
  std::vector<Replica> replicas_ KIWI_GUARDED_BY(mu_);
  size_t backlog_bytes_ KIWI_GUARDED_BY(mu_) = 1 << 20;
  int64_t backlog_ttl_s_ KIWI_GUARDED_BY(mu_) = 3600;
  // The highest stream offset that any replica may have received.
  uint64_t followed_to_ KIWI_GUARDED_BY(mu_) = 0;
  // True if a replica of this stream, which may still resume, has started without takes_documents.
  bool refuses_documents_ KIWI_GUARDED_BY(mu_) = false;
  uint64_t document_index_ KIWI_GUARDED_BY(mu_) = 0;  // The log index of the last document sent.
  // When the last replica disconnected, or 0 while any replica is connected.
  int64_t left_ms_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t sent_ms_ KIWI_GUARDED_BY(mu_) = 0;
  bool sent_ KIWI_GUARDED_BY(mu_) = false;        // Data were sent since the last Maintain.
  ReplicationStats counts_ KIWI_GUARDED_BY(mu_);  // Only the sync counters are used.
};

// --- one client ---

// The state of a client that replicates with SYNC or PSYNC. Not thread-safe: while the client's
// commands are running, only the thread that runs them may use this object; otherwise only the
// client's net loop may.
class ReplicaClient {
 public:
  // The arguments must outlive this object.
  ReplicaClient(ReplicationFeed* feed, connection::LazyPushQueue* pushes,
                connection::ClientRecord* record)
      : feed_(*feed), pushes_(*pushes), record_(*record) {}
  ~ReplicaClient() { End(); }

  void End() {
    if (!follows_) return;
    follows_ = false;
    feed_.Remove(*pushes_.get());
    record_.SetFlag(connection::ClientRecord::kReplica, false);
  }

  ReplicaOptions& options() { return options_; }
  bool follows() const { return follows_; }
  // Makes the client a replica. The feed buffers its changes until Start.
  void Follow() {
    if (follows_) return;
    Begin();
    feed_.Add(pushes_.Open(), options_);
  }
  // Starts sending the changes made after log entry `index`, and returns the stream position at
  // which they begin. Returns nullopt if the feed has dropped the replica since Follow.
  std::optional<StreamPosition> Start(uint64_t index) {
    auto position = feed_.Start(*pushes_.get(), index, options_);
    record_.SetFlag(connection::ClientRecord::kSynchronized, position.has_value());
    return position;
  }
  // Makes the client a replica that continues at `position`. Returns false if the backlog lacks
  // that position.
  bool Resume(const StreamPosition& position) {
    Begin();
    const bool resumed = feed_.Resume(pushes_.Open(), position, options_);
    record_.SetFlag(connection::ClientRecord::kSynchronized, resumed);
    if (!resumed) End();
    return resumed;
  }
  void Acknowledge(uint64_t offset) {
    record_.acknowledged.store(offset, std::memory_order_relaxed);
  }

 private:
  void Begin() {
    follows_ = true;
    pushes_.Open()->ServeReplica();
    record_.Announce(options_.host, options_.port);
    record_.SetFlag(connection::ClientRecord::kReplica, true);
  }

  ReplicationFeed& feed_;
  connection::LazyPushQueue& pushes_;
  connection::ClientRecord& record_;
  ReplicaOptions options_;
  bool follows_ = false;
};

struct FeedOptions {
  size_t backlog_bytes = 0;
  int64_t backlog_ttl_s = 0;
  int64_t ping_period_s = 0;
};

config::Rows FeedRows(FeedOptions& o);

}  // namespace kiwi::replicas
