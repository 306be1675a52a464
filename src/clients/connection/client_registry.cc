#include "clients/connection/client_registry.h"

#include <algorithm>
#include <unordered_set>
#include <utility>

#include "base/clock.h"
#include "base/random.h"
#include "commands/core/command.h"

namespace kiwi::connection {

using commands::ClientInfo;

ClientRecord::ClientRecord(uint64_t id_, ClientEndpoint endpoint_)
    : id(id_), endpoint(std::move(endpoint_)), active_ms(endpoint.created_ms) {}

void ClientRecord::SetName(std::string_view name) {
  MutexLock lock(mu_);
  name_ = name;
}

void ClientRecord::SetLibraryName(std::string_view name) {
  MutexLock lock(mu_);
  library_name_ = name;
}

void ClientRecord::SetLibraryVersion(std::string_view version) {
  MutexLock lock(mu_);
  library_version_ = version;
}

void ClientRecord::Announce(std::string_view host, int port) {
  MutexLock lock(mu_);
  announced_host_ = host;
  announced_port_ = port;
}

void ClientRecord::SetUser(std::string_view user) {
  MutexLock lock(mu_);
  user_ = user;
}

std::string ClientRecord::name() const {
  MutexLock lock(mu_);
  return name_;
}

void ClientRecord::SetPushQueue(std::shared_ptr<PushQueue> queue) {
  MutexLock lock(mu_);
  push_queue_ = std::move(queue);
}

std::shared_ptr<PushQueue> ClientRecord::push_queue() const {
  MutexLock lock(mu_);
  return push_queue_;
}

size_t ClientRecord::MemoryBytes() const {
  size_t bytes = sizeof(ClientRecord);
  for (const auto* part : {&query_bytes, &argument_bytes, &query_free_bytes, &queued_bytes,
                           &reply_buffer_bytes, &unsent_bytes, &subscription_bytes}) {
    bytes += part->load(std::memory_order_relaxed);
  }
  return bytes;
}

ClientInfo ClientRecord::Describe(int64_t now_ms) const {
  constexpr auto kRelaxed = std::memory_order_relaxed;
  ClientInfo info;
  info.id = id;
  info.node = endpoint.node;
  info.address = endpoint.address;
  info.local_address = endpoint.local_address;
  info.fd = endpoint.fd;
  info.unix_socket = endpoint.unix_socket;
  info.age_s = std::max<int64_t>(0, now_ms - endpoint.created_ms) / 1000;
  info.idle_s = std::max<int64_t>(0, now_ms - active_ms.load(kRelaxed)) / 1000;
  info.priority = static_cast<scheduler::Priority>(priority.load(kRelaxed));
  info.db = db.load(kRelaxed);
  info.resp_version = resp_version.load(kRelaxed);
  info.queued_commands = queued_commands.load(kRelaxed);
  info.watched_keys = watched_keys.load(kRelaxed);
  info.subscriptions = static_cast<int>(subscriptions[0].load(kRelaxed));
  info.pattern_subscriptions = static_cast<int>(subscriptions[1].load(kRelaxed));
  info.shard_subscriptions = static_cast<int>(subscriptions[2].load(kRelaxed));
  if (info.subscriptions + info.pattern_subscriptions + info.shard_subscriptions > 0) {
    info.type = commands::ClientType::kPubsub;
  }
  if (Has(kReplica)) info.type = commands::ClientType::kReplica;
  info.synchronized = Has(kSynchronized);
  info.acknowledged = acknowledged.load(std::memory_order_relaxed);
  info.monitor = Has(kMonitor);
  info.tracking = Has(kTracking);
  info.tracks_prefixes = Has(kTracksPrefixes);
  info.redirect_broken = Has(kRedirectBroken);
  info.tracking_redirect = tracking_redirect.load(kRelaxed);
  info.argument_bytes = argument_bytes.load(kRelaxed);
  info.query_bytes = query_bytes.load(kRelaxed);
  info.query_free_bytes = query_free_bytes.load(kRelaxed);
  info.queued_bytes = queued_bytes.load(kRelaxed);
  info.reply_buffer_bytes = reply_buffer_bytes.load(kRelaxed);
  info.reply_buffer_peak = reply_buffer_peak.load(kRelaxed);
  info.unsent_bytes = unsent_bytes.load(kRelaxed);
  info.unsent_replies = info.unsent_bytes > 0 ? 1 : 0;
  info.memory_bytes = MemoryBytes();
  info.input_bytes = input_bytes.load(kRelaxed);
  info.output_bytes = output_bytes.load(kRelaxed);
  info.commands_run = commands_run.load(kRelaxed);
  info.read_only = Has(kReadOnly);
  const int command = last_command.load(kRelaxed);
  if (command >= 0) info.last_command = commands::CommandTable::Get().ById(command).full_name;
  info.close_after_reply = Has(kCloseAfterReply);
  info.close_soon = Has(kCloseSoon);
  info.transaction_dirty = Has(kTransactionDirty);
  info.no_evict = Has(kNoEvict);
  info.no_touch = Has(kNoTouch);
  info.follows_redirects = Has(kFollowsRedirects);
  info.blocked = Has(kBlocked);
  MutexLock lock(mu_);
  info.name = name_;
  info.user = user_;
  info.library_name = library_name_;
  info.library_version = library_version_;
  info.announced_host = announced_host_;
  info.announced_port = announced_port_;
  return info;
}

uint64_t ClientRegistry::RandomFirstId() {
  return 1 + Random(EntropySeed()).Below(uint64_t{1} << 52);
}

std::shared_ptr<ClientRecord> ClientRegistry::Add(ClientEndpoint endpoint, CloseFn close) {
  endpoint.node = node_;
  const uint64_t id = next_id_.fetch_add(1, std::memory_order_relaxed);
  auto record = std::make_shared<ClientRecord>(id, std::move(endpoint));
  Stripe& stripe = StripeOf(id);
  MutexLock lock(stripe.mu);
  stripe.entries.emplace(id, Entry{record, std::move(close)});
  limits_.Add(id);
  count_.fetch_add(1, std::memory_order_relaxed);
  return record;
}

void ClientRegistry::Remove(uint64_t id) {
  Stripe& stripe = StripeOf(id);
  MutexLock lock(stripe.mu);
  const auto it = stripe.entries.find(id);
  if (it == stripe.entries.end()) return;
  if (!it->second.record->Has(ClientRecord::kCloseSoon)) {
    count_.fetch_sub(1, std::memory_order_relaxed);
    limits_.Remove(id);
  }
  stripe.entries.erase(it);
}

void ClientRegistry::CloseDisplaced(uint64_t id) {
  if (id == 0) return;
  Stripe& stripe = StripeOf(id);
  MutexLock lock(stripe.mu);
  const auto it = stripe.entries.find(id);
  if (it == stripe.entries.end() || it->second.record->killed()) return;
  it->second.record->SetFlag(ClientRecord::kDisplaced, true);
  Close(id, it->second);
}

namespace {

// Rules out most clients without describing them, which is costly. Tools name one client after
// another, and each INFO and ROLE asks for the replicas.
bool MayMatch(const commands::ClientFilter& filter, uint64_t id, const ClientRecord& record) {
  return (filter.ids.empty() || std::ranges::binary_search(filter.ids, id)) &&
         (filter.address.empty() || filter.address == record.endpoint.address) &&
         (filter.type != commands::ClientType::kReplica || record.Has(ClientRecord::kReplica)) &&
         !record.killed();
}

}  // namespace

std::vector<ClientInfo> ClientRegistry::List(const commands::ClientFilter& filter,
                                             int64_t now_ms) const {
  std::vector<ClientInfo> clients;
  for (const Stripe& stripe : stripes_) {
    MutexLock lock(stripe.mu);
    for (const auto& [id, entry] : stripe.entries) {
      if (!MayMatch(filter, id, *entry.record)) continue;
      ClientInfo info = entry.record->Describe(now_ms);
      if (filter.Matches(info)) clients.push_back(std::move(info));
    }
  }
  std::sort(clients.begin(), clients.end(),
            [](const ClientInfo& a, const ClientInfo& b) { return a.id < b.id; });
  return clients;
}

size_t ClientRegistry::Kill(const commands::ClientFilter& filter, uint64_t self_id,
                            int64_t now_ms) {
  size_t count = 0;
  for (Stripe& stripe : stripes_) {
    MutexLock lock(stripe.mu);
    for (auto& [id, entry] : stripe.entries) {
      if (!MayMatch(filter, id, *entry.record)) continue;
      if (!filter.Matches(entry.record->Describe(now_ms))) continue;
      ++count;
      if (id != self_id) Close(id, entry);
    }
  }
  return count;
}

std::shared_ptr<ClientRecord> ClientRegistry::Find(uint64_t id) const {
  const Stripe& stripe = StripeOf(id);
  MutexLock lock(stripe.mu);
  const auto it = stripe.entries.find(id);
  return it == stripe.entries.end() ? nullptr : it->second.record;
}

void ClientRegistry::NoteToldRole(uint64_t id, bool primary) {
  const std::shared_ptr<ClientRecord> record = Find(id);
  if (record == nullptr) return;
  const bool corrected = primary && record->Has(ClientRecord::kToldReplica);
  record->SetFlag(ClientRecord::kToldReplica, !primary);
  if (corrected) record->SetFlag(ClientRecord::kRoleOutdated, false);
  if (!primary) any_told_replica_ = true;
}

void ClientRegistry::CloseUser(const std::string& user,
                               FunctionRef<bool(uint64_t, const ClientRecord&)> exempt,
                               int64_t now_ms) {
  const commands::ClientFilter filter{.user = user};
  CloseIf([&](const ClientRecord& record) {
    return !exempt(record.id, record) && filter.Matches(record.Describe(now_ms));
  });
}

size_t ClientRegistry::CloseIf(FunctionRef<bool(const ClientRecord&)> matches) {
  size_t closed = 0;
  for (Stripe& stripe : stripes_) {
    MutexLock lock(stripe.mu);
    for (auto& [id, entry] : stripe.entries) {
      if (entry.record->Has(ClientRecord::kCloseSoon) || !matches(*entry.record)) continue;
      Close(id, entry);
      ++closed;
    }
  }
  return closed;
}

size_t ClientRegistry::EvictAbove(uint64_t limit_bytes) {
  // Pairs of memory use in bytes and client id.
  std::vector<std::pair<uint64_t, uint64_t>> clients;
  uint64_t total_bytes = 0;
  ForEach([&](const ClientRecord& record) {
    if (record.Has(ClientRecord::kNoEvict) || record.Has(ClientRecord::kReplica) ||
        record.Has(ClientRecord::kCloseSoon)) {
      return;
    }
    total_bytes += clients.emplace_back(record.MemoryBytes(), record.id).first;
  });
  if (total_bytes <= limit_bytes) return 0;
  std::ranges::sort(clients);
  std::unordered_set<uint64_t> evicted;
  for (; total_bytes > limit_bytes; clients.pop_back()) {
    total_bytes -= clients.back().first;
    evicted.insert(clients.back().second);
  }
  return CloseIf([&](const ClientRecord& record) { return evicted.contains(record.id); });
}

// The caller must hold the lock of the stripe that contains `entry`.
void ClientRegistry::Close(uint64_t id, Entry& entry) {
  entry.record->SetFlag(ClientRecord::kCloseSoon, true);
  count_.fetch_sub(1, std::memory_order_relaxed);
  limits_.Remove(id);
  entry.close(id);
}

bool ClientRegistry::Unblock(uint64_t id, bool by_error) {
  Stripe& stripe = StripeOf(id);
  MutexLock lock(stripe.mu);
  const auto it = stripe.entries.find(id);
  if (it == stripe.entries.end()) return false;
  ClientRecord& record = *it->second.record;
  if (!record.Has(ClientRecord::kWaits) || record.Has(ClientRecord::kUnblocked)) return false;
  if (by_error) record.SetFlag(ClientRecord::kUnblockedByError, true);
  record.SetFlag(ClientRecord::kUnblocked, true);
  return true;
}

void ClientRegistry::ForEach(const std::function<void(ClientRecord&)>& visit) const {
  for (const Stripe& stripe : stripes_) {
    MutexLock lock(stripe.mu);
    for (const auto& [id, entry] : stripe.entries) visit(*entry.record);
  }
}

// Some libraries send INFO on each new connection, so the cost of INFO must not grow with the
// number of clients. With many clients, the sums are therefore cached for 100 ms.
ClientRegistry::Sums ClientRegistry::RecentSums() {
  constexpr size_t kExactClientsMax = 256;
  constexpr int64_t kAgeNsMax = 100'000'000;
  const int64_t now_ns = SystemClock().MonotonicNs();
  MutexLock lock(sums_mu_);
  if (count() > kExactClientsMax && now_ns - summed_ns_ <= kAgeNsMax) return sums_;
  Sums sums;
  ForEach([&sums](ClientRecord& record) {
    const commands::ClientInfo client = record.Describe(0);
    sums.blocked += client.blocked ? 1 : 0;
    sums.tracking += client.tracking ? 1 : 0;
    sums.subscribed += record.subscribed() ? 1 : 0;
    sums.watching += client.watched_keys > 0 ? 1 : 0;
    sums.query_bytes_max =
        std::max<uint64_t>(sums.query_bytes_max, client.query_bytes + client.argument_bytes);
    sums.output_bytes_max = std::max<uint64_t>(sums.output_bytes_max, client.unsent_bytes);
    (record.Has(ClientRecord::kReplica) ? sums.replica_bytes : sums.normal_bytes) +=
        client.memory_bytes;
  });
  sums_ = sums;
  summed_ns_ = now_ns;
  return sums;
}

void ClientRegistry::AddStats(metrics::Report& out) {
  const metrics::Rows rows(out, metrics::kInfoClients | metrics::kPageRuntime);
  const metrics::Rows memory(out, metrics::kInfoMemory);
  if (rows) rows.Gauge("connected_clients", {"kiwi_clients", "Connected clients."}, count());
  if (!rows.in_info() && !memory) return;
  const Sums sums = RecentSums();
  rows.Field("client_recent_max_input_buffer", sums.query_bytes_max);
  rows.Field("client_recent_max_output_buffer", sums.output_bytes_max);
  rows.Field("blocked_clients", sums.blocked);
  rows.Field("tracking_clients", sums.tracking);
  rows.Field("pubsub_clients", sums.subscribed);
  rows.Field("watching_clients", sums.watching);
  rows.Zeros({"cluster_connections", "clients_in_timeout_table"});
  memory.Field("mem_clients_slaves", sums.replica_bytes);
  memory.Field("mem_clients_normal", sums.normal_bytes);
}

}  // namespace kiwi::connection
