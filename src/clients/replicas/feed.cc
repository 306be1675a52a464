#include "clients/replicas/feed.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <memory>
#include <utility>

#include "base/log.h"
#include "base/random.h"
#include "commands/core/expiry_args.h"
#include "commands/types/effects.h"

namespace kiwi::replicas {

// --- the stream ---

namespace {

constexpr size_t kBlockBytes = ReplicationStream::kBacklogBytesMin;

}  // namespace

ReplicationStream::ReplicationStream(size_t backlog_bytes) : id_(RandomId()) {
  SetBacklogBytes(backlog_bytes);
}

void ReplicationStream::SetBacklogBytes(size_t bytes) {
  backlog_bytes_ = std::max(bytes, kBacklogBytesMin);
}

connection::PushMessage ReplicationStream::Add(const ReplicatedUnit& unit) {
  constexpr int kAnyDb = ReplicatedUnit::kAnyDb;
  const int first = unit.first_db != kAnyDb ? unit.first_db : std::max(selected_, 0);
  std::string bytes;
  if (first != selected_) commands::AppendCommand({"select", std::to_string(first)}, &bytes);
  selected_ = unit.last_db != kAnyDb ? unit.last_db : first;
  bytes += unit.commands;
  Keep(bytes);
  if (unit.has_field_expiry) field_expiry_end_ = end_;
  return std::make_shared<const std::string>(std::move(bytes));
}

void ReplicationStream::Keep(std::string_view bytes) {
  end_ += bytes.size();
  if (bytes.size() > backlog_bytes_) {  // Only the tail fits into the backlog.
    bytes.remove_prefix(bytes.size() - backlog_bytes_);
    blocks_.clear();
    begin_ = end_ - bytes.size();
  }
  while (!bytes.empty()) {
    if (blocks_.empty() || blocks_.back().size() == kBlockBytes) {
      blocks_.emplace_back().reserve(kBlockBytes);
    }
    std::string& block = blocks_.back();
    const std::string_view part = bytes.substr(0, kBlockBytes - block.size());
    block += part;
    bytes.remove_prefix(part.size());
  }
  while (end_ - begin_ >= backlog_bytes_ + blocks_.front().size()) {
    begin_ += blocks_.front().size();
    blocks_.pop_front();
  }
}

std::optional<std::string> ReplicationStream::ReadFrom(uint64_t offset) const {
  if (offset < begin_ || offset > end_) return std::nullopt;
  std::string bytes;
  bytes.reserve(end_ - offset);
  uint64_t at = begin_;
  for (const std::string& block : blocks_) {
    if (at + block.size() > offset) bytes.append(block, offset > at ? offset - at : 0);
    at += block.size();
  }
  return bytes;
}

// --- the feed ---

namespace {

// Returns true if a changed hash has fields with a TTL. Changes in other databases are skipped:
// they come from MOVE and COPY, which only carry over existing TTLs.
bool LeavesExpiringFields(const keyspace::Db& db, std::span<const commands::ChangedKey> changes) {
  return std::ranges::any_of(changes, [&db](const commands::ChangedKey& change) {
    const keyspace::Object* const object =
        change.db == db.index() ? db.FindNoTouch(change.key) : nullptr;
    return object != nullptr && object->has_expiring_fields();
  });
}

}  // namespace

ReplicationFeed::ReplicationFeed(keyspace::Keyspace* keyspace,
                                 const connection::ClientSettings* settings)
    : keyspace_(*keyspace), settings_(*settings) {}

void ReplicationFeed::BeginStream() {
  if (stream_) return;
  stream_.emplace(backlog_bytes_);
  refuses_documents_ = false;
  any_ = true;
  keyspace_.FollowCommands(true);
}

void ReplicationFeed::EndStream(std::string_view why) {
  KIWI_LOG(kInfo, "freed the backlog for Redis replicas: {}", why);
  for (const Replica& replica : replicas_) replica.queue->End();
  replicas_.clear();
  stream_.reset();
  any_ = false;
  keyspace_.FollowCommands(false);
}

void ReplicationFeed::Join(Replica replica) {
  replicas_.push_back(std::move(replica));
  followed_to_ = stream_->end();
  left_ms_ = 0;
  sent_ = true;  // The new replica needs no ping yet.
}

void ReplicationFeed::Add(std::shared_ptr<connection::PushQueue> replica,
                          const ReplicaOptions& options) {
  MutexLock lock(mu_);
  BeginStream();
  ++counts_.full_syncs;
  Join({.queue = std::move(replica), .takes_field_expiry = options.takes_field_expiry});
}

std::optional<StreamPosition> ReplicationFeed::Start(const connection::PushQueue& replica,
                                                     uint64_t index,
                                                     const ReplicaOptions& options) {
  MutexLock lock(mu_);
  const auto found = std::find_if(replicas_.begin(), replicas_.end(),
                                  [&](const Replica& r) { return r.queue.get() == &replica; });
  if (found == replicas_.end()) return std::nullopt;
  if (!options.takes_documents && document_index_ > index) {
    replicas_.erase(found);
    return std::nullopt;
  }
  refuses_documents_ |= !options.takes_documents;
  // Drop the buffered changes that the RDB file already contains, along with the Pub/Sub messages
  // and pings between them. The changes are in log order, so search for the last such change.
  const std::vector<Held> held = std::exchange(found->held, {});
  const auto known = std::find_if(held.rbegin(), held.rend(), [index](const Held& h) {
    return h.index != ReplicatedUnit::kNoIndex && h.index <= index;
  });
  const auto first = known.base();
  for (auto next = first; next != held.end(); ++next) found->queue->Add(next->message);
  found->started = true;
  stream_->SelectAnew();
  return StreamPosition{stream_->id(), first != held.end() ? first->offset : stream_->end()};
}

bool ReplicationFeed::Resume(std::shared_ptr<connection::PushQueue> replica,
                             const StreamPosition& position, const ReplicaOptions& options) {
  MutexLock lock(mu_);
  std::optional<std::string> missed;
  if (stream_ && stream_->id() == position.id &&
      (options.takes_field_expiry || position.offset >= stream_->field_expiry_end())) {
    missed = stream_->ReadFrom(position.offset);
  }
  // Require a full sync if the missed bytes could overflow the replica's output limit. Otherwise
  // the replica would be disconnected and try to resume, over and over.
  const size_t limit = settings_.replica_output_limit().hard_bytes;
  if (!missed || (limit != 0 && missed->size() > limit / 2)) {
    ++counts_.partial_syncs_refused;
    return false;
  }
  ++counts_.partial_syncs;
  KIWI_LOG(kInfo, "a Redis replica has come back offset={} missed_bytes={}", position.offset,
           missed->size());
  if (!missed->empty()) replica->Add(std::make_shared<const std::string>(*std::move(missed)));
  Join({.queue = std::move(replica),
        .takes_field_expiry = options.takes_field_expiry,
        .started = true});
  return true;
}

size_t ReplicationFeed::started() {
  MutexLock lock(mu_);
  return static_cast<size_t>(std::count_if(replicas_.begin(), replicas_.end(),
                                           [](const Replica& replica) { return replica.started; }));
}

void ReplicationFeed::Remove(const connection::PushQueue& replica) {
  MutexLock lock(mu_);
  std::erase_if(replicas_, [&](const Replica& r) { return r.queue.get() == &replica; });
}

void ReplicationFeed::CloseAll() {
  MutexLock lock(mu_);
  if (!stream_) return;
  EndStream("all data were replaced, so replicas must begin anew");
}

void ReplicationFeed::CloseReplicasWithoutFieldExpiry() {
  std::erase_if(replicas_, [](const Replica& replica) {
    if (replica.takes_field_expiry) return false;
    KIWI_LOG(kWarn,
             "closing a Redis replica, because a hash field has a time to live; only Valkey 9 or "
             "later can replicate until no such field is left");
    replica.queue->End();
    return true;
  });
}

void ReplicationFeed::Send(const ReplicatedUnit& unit) {
  if (!stream_) return;
  if (unit.has_document) {
    document_index_ = unit.index;
    if (refuses_documents_)
      return EndStream(
          "a JSON document was stored, and a full sync shows which replicas have JSON");
  }
  if (unit.has_field_expiry) CloseReplicasWithoutFieldExpiry();
  sent_ = true;
  const bool all_started = std::all_of(replicas_.begin(), replicas_.end(),
                                       [](const Replica& replica) { return replica.started; });
  if (!all_started) stream_->SelectAnew();
  const uint64_t offset = stream_->end();
  const connection::PushMessage message = stream_->Add(unit);
  if (!replicas_.empty()) {
    followed_to_ = stream_->end();
  } else if (stream_->backlog_begin() > followed_to_) {
    return EndStream("all have missed more than it holds");
  }
  const size_t limit = settings_.replica_output_limit().hard_bytes;
  std::erase_if(replicas_, [&](Replica& replica) {
    if (replica.started) {
      replica.queue->Add(message);
      return false;
    }
    replica.held_bytes += message->size() + sizeof(Held);
    replica.held.push_back({unit.index, offset, message});
    if (limit == 0 || replica.held_bytes <= limit) return false;
    replica.queue->End();
    return true;
  });
}

void ReplicationFeed::Publish(bool sharded, std::string_view channel, std::string_view message) {
  if (!any()) return;
  ReplicatedUnit unit;
  commands::AppendCommand({sharded ? "spublish" : "publish", channel, message}, &unit.commands);
  MutexLock lock(mu_);
  Send(unit);
}

void ReplicationFeed::Maintain(int64_t now_ms) {
  if (!any()) return;
  MutexLock lock(mu_);
  if (replicas_.empty()) {
    if (left_ms_ == 0) left_ms_ = now_ms;
    if (backlog_ttl_s_ == 0 || (now_ms - left_ms_) / 1000 < backlog_ttl_s_) return;
    return EndStream("none has come back");
  }
  left_ms_ = 0;
  if (std::exchange(sent_, false)) sent_ms_ = now_ms;
  if (now_ms - sent_ms_ < ping_period_ms_) return;
  ReplicatedUnit ping;
  commands::AppendCommand({"ping"}, &ping.commands);
  Send(ping);
  sent_ms_ = now_ms;
}

void ReplicationFeed::SetBacklog(size_t bytes, int64_t ttl_s) {
  MutexLock lock(mu_);
  backlog_bytes_ = bytes;
  backlog_ttl_s_ = ttl_s;
  if (stream_) stream_->SetBacklogBytes(bytes);
}

ReplicationStats ReplicationFeed::GetStats() {
  MutexLock lock(mu_);
  ReplicationStats stats = counts_;
  stats.backlog_size = std::max(backlog_bytes_, ReplicationStream::kBacklogBytesMin);
  if (stream_) {
    stats.stream = {stream_->id(), stream_->end()};
    stats.backlog_begin = stream_->backlog_begin();
  }
  return stats;
}

// --- the applier ---

// Replicates an expired key as an UNLINK. If the current record has already produced commands, the
// UNLINK must follow them, because they may have moved the key. Otherwise it is sent as a separate
// ReplicatedUnit, so that an expiry alone does not cause a command to be wrapped in MULTI/EXEC.
void ReplicationFeed::NoteExpired(int db, std::string_view key) {
  const std::string_view command[] = {"unlink", key};
  if (noted_.size() != 0) return noted_.Add(db, command);
  expired_.emplace_back(db, key);
}

void ReplicationFeed::NoteExpiredFields(int db, std::string_view key,
                                        const keyspace::ExpiredFields& fields) {
  const std::string_view unlink[] = {"unlink", key};
  if (fields.with_key) return noted_.Add(db, unlink);
  std::vector<std::string_view> command = {"hdel", key};
  command.insert(command.end(), fields.names.begin(), fields.names.end());
  noted_.Add(db, command);
}

void ReplicationFeed::NoteCommand(const keyspace::Db& db,
                                  std::span<const commands::ChangedKey> changes) {
  // If the stream began while the command was running, its effects were not collected, and there is
  // nothing to send.
  if (db.access().cause->effects == nullptr) return;
  const uint64_t index = db.access().log_index;
  // Evicted keys are sent one by one like expired keys, not as a transaction.
  const bool evicts = db.access().cause->command == commands::kEvictCommand;
  for (const commands::ChangedKey& change : changes.first(evicts ? changes.size() : 0))
    expired_.emplace_back(db.index(), change.key);
  if (!expired_.empty()) {
    MutexLock lock(mu_);
    for (const auto& [place, key] : std::exchange(expired_, {})) {
      ReplicatedUnit unit{.index = index, .first_db = place, .last_db = place, .commands = {}};
      commands::AppendCommand({"unlink", key}, &unit.commands);
      Send(unit);
    }
  }
  if (evicts) return;
  noted_index_ = index;
  noted_field_expiry_ = noted_field_expiry_ || LeavesExpiringFields(db, changes);
  for (const commands::ChangedKey& change : changes)
    noted_document_ |= change.exists && change.type == keyspace::Type::kJson;
  const bool complete = !db.access().cause->effects_dropped;
  if (complete) commands::AddEffects(db, changes, &noted_);
  // End the stream if the collected commands exceed the replicas' output limit. A script that
  // overwrites one key in a loop can produce gigabytes.
  if (complete && noted_.bytes() <= record_bytes_max()) return;
  const commands::EffectList dropped = std::exchange(noted_, {});
  MutexLock lock(mu_);
  if (stream_) EndStream("the writes of one command exceed client-output-buffer-limit");
}

void ReplicationFeed::EndRecord() {
  if (noted_.size() == 0) return;
  const ReplicatedUnit unit{.index = noted_index_,
                            .first_db = noted_.first_db(),
                            .last_db = noted_.last_db(),
                            .commands = noted_.Encode(),
                            .has_field_expiry = std::exchange(noted_field_expiry_, false),
                            .has_document = std::exchange(noted_document_, false)};
  noted_.Clear();
  MutexLock lock(mu_);
  Send(unit);
}

void ReplicationFeed::EndEntry() {
  if (noted_.size() != 0) noted_.Clear();
  noted_field_expiry_ = false;
  noted_document_ = false;
  expired_.clear();
}

config::Rows FeedRows(FeedOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Bytes("network.repl-backlog-size", &o.backlog_bytes, "1mb", 1, kUnbounded, kRedis | kMutable,
            "Size of the replication backlog, which lets a Redis replica of this node resume after "
            "a disconnect; at least 16 KB. A replica that has missed more needs a full resync."),
      Int("network.repl-backlog-ttl", &o.backlog_ttl_s, "3600", 0, kUnbounded, kRedis | kMutable,
          "Free the replication backlog after this many seconds without a replica; 0: never. It is "
          "freed earlier if every replica has missed more than it holds."),
      Int("network.repl-ping-replica-period", &o.ping_period_s, "10", 1, kIntMax, kRedis | kMutable,
          "Send PING to the Redis replicas of this node after this many seconds without a write.",
          "repl-ping-slave-period"),
  };
}

// --- statistics ---

namespace {

void AddMasterLinkStats(const commands::ClusterState& cluster, uint64_t offset,
                        const metrics::Rows& rows) {
  const commands::ClusterNode* const leader = cluster.leader();
  rows.Field("master_host", leader != nullptr ? leader->host : "");
  rows.Field("master_port", leader != nullptr ? leader->port : 0);
  rows.Field("master_link_status", cluster.ok ? "up" : "down");
  rows.Field("master_last_io_seconds_ago", leader != nullptr && cluster.ok ? leader->lag_s : -1);
  rows.Constant("master_sync_in_progress", 0);
  rows.Field("slave_read_repl_offset", offset);
  rows.Field("slave_repl_offset", offset);
  rows.Zeros({"replicas_repl_buffer_size", "replicas_repl_buffer_peak"});
  if (!cluster.ok) {
    const bool heard = leader != nullptr && leader->node != cluster.own && leader->heard_ms != 0;
    rows.Field("master_link_down_since_seconds", heard ? leader->lag_s : -1);
  }
  const commands::ClusterNode* const self = cluster.self();
  rows.Field("slave_priority", self != nullptr ? self->priority() : 0);
  // Without cluster-enabled, followers are not read-only, because they forward writes.
  rows.Field("slave_read_only", cluster.enabled);
  rows.Constant("replica_announced", 1);
}

}  // namespace

// Tools compute a replica's lag by subtracting its offset from the master's. So each Raft
// follower's offset is reported as this node's minus the number of log entries by which the
// follower lags.
ReplicaList ListReplicas(const commands::ClusterState& cluster, const ReplicationStats& feed,
                         std::span<const commands::ClientInfo> clients) {
  const uint64_t log_offset = cluster.own_offset();
  ReplicaList list{.offset = feed.active() ? feed.stream.offset : log_offset, .replicas = {}};
  for (const commands::ClusterNode* const node : cluster.followers()) {
    const uint64_t lag = log_offset - std::min(node->offset, log_offset);
    list.replicas.push_back({node->host, node->port, !node->loading,
                             list.offset - std::min(lag, list.offset), node->lag_s});
  }
  for (const commands::ClientInfo& client : clients) {
    std::string host = client.announced_host;
    if (host.empty()) host = client.ip();
    list.replicas.push_back({std::move(host), client.announced_port, client.synchronized,
                             client.acknowledged, client.idle_s});
  }
  return list;
}

void AddReplicationStats(const commands::ClusterState& cluster, const ReplicationStats& feed,
                         std::span<const commands::ClientInfo> replicas,
                         const metrics::Rows& rows) {
  const ReplicaList list = ListReplicas(cluster, feed, replicas);
  rows.Field("role", cluster.is_primary() ? "master" : "slave");
  if (!cluster.is_primary()) AddMasterLinkStats(cluster, cluster.own_offset(), rows);
  rows.Field("connected_slaves", list.replicas.size());
  for (size_t i = 0; i < list.replicas.size(); ++i) {
    const ReplicaList::Replica& replica = list.replicas[i];
    rows.Field("slave" + std::to_string(i),
               fmt::format("ip={},port={},state={},offset={},lag={},type=replica", replica.host,
                           replica.port, replica.online ? "online" : "send_bulk", replica.offset,
                           replica.lag_s));
  }
  rows.Constant("replicas_waiting_psync", 0);
  rows.Constant("master_failover_state", "no-failover");
  rows.Field("master_replid", feed.active() ? feed.stream.id : cluster.replication_id);
  rows.Constant("master_replid2", std::string(40, '0'));
  rows.Field("master_repl_offset", list.offset);
  rows.Constant("second_repl_offset", -1);
  rows.Field("repl_backlog_active", feed.active());
  rows.Field("repl_backlog_size", feed.backlog_size);
  rows.Field("repl_backlog_first_byte_offset", feed.active() ? feed.backlog_begin + 1 : 0);
  rows.Field("repl_backlog_histlen", feed.backlog_bytes());
}

void ReplicationFeed::AddStats(connection::ClientRegistry& clients,
                               FunctionRef<commands::ClusterState()> describe_cluster,
                               int64_t now_ms, metrics::Report& out) {
  if (!out.Wants(metrics::kInfoMemory | metrics::kInfoStats | metrics::kInfoReplication)) return;
  const ReplicationStats feed = GetStats();
  const metrics::Rows memory(out, metrics::kInfoMemory);
  memory.Field("mem_replication_backlog", feed.backlog_bytes());
  memory.Field("mem_total_replication_buffers", feed.backlog_bytes());
  memory.Constant("mem_replicas_repl_buffer", 0);

  const metrics::Rows totals(out, metrics::kInfoStats);
  totals.Resettable("sync_full", feed.full_syncs);
  totals.Resettable("sync_partial_ok", feed.partial_syncs);
  totals.Resettable("sync_partial_err", feed.partial_syncs_refused);
  totals.Constant("instantaneous_input_repl_kbps", 0.0);
  totals.Constant("instantaneous_output_repl_kbps", 0.0);
  totals.Zeros(
      {"total_net_repl_input_bytes", "total_net_repl_output_bytes", "slave_expires_tracked_keys"});

  const metrics::Rows rows(out, metrics::kInfoReplication);
  if (!rows) return;
  std::vector<commands::ClientInfo> replicas;
  if (feed.active()) replicas = clients.List({.type = commands::ClientType::kReplica}, now_ms);
  AddReplicationStats(describe_cluster().For(out.tls()), feed, replicas, rows);
}

}  // namespace kiwi::replicas
