#include "clients/pubsub/tracking.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "clients/connection/push_queue.h"
#include "keyspace/growing_lock.h"

namespace kiwi::pubsub {

void Tracking::Add(const std::shared_ptr<const TrackedClient>& client,
                   std::span<const std::string> prefixes) {
  WriterLock lock(mu_);
  clients_[client->record->id] = client;
  for (const std::string& name : prefixes) {
    const auto [prefix, is_new] = prefixes_.try_emplace(name);
    prefix->second.clients.push_back(client->record->id);
    if (is_new) ++prefix_lengths_[name.size()];
  }
  client_count_ = clients_.size();
  prefix_count_ = prefixes_.size();
}

void Tracking::Remove(const TrackedClient& client) {
  WriterLock lock(mu_);
  clients_.erase(client.record->id);
  for (const std::string& name : client.options.prefixes) {
    const auto prefix = prefixes_.find(name);
    if (prefix == prefixes_.end()) continue;
    std::erase(prefix->second.clients, client.record->id);
    if (!prefix->second.clients.empty()) continue;
    prefixes_.erase(prefix);
    if (--prefix_lengths_[name.size()] == 0) prefix_lengths_.erase(name.size());
  }
  client_count_ = clients_.size();
  prefix_count_ = prefixes_.size();
}

void Tracking::NoteRead(uint64_t client_id, std::string_view key) {
  Part& part = PartOf(key);
  {
    MutexLock lock(part.mu);
    auto found = part.keys.find(key);
    if (found == part.keys.end()) {
      found = part.keys.emplace(std::string(key), Readers()).first;
      ++key_count_;
      key_bytes_ += key.size();
    }
    Readers& readers = found->second;
    const auto place = std::lower_bound(readers.begin(), readers.end(), client_id);
    if (place != readers.end() && *place == client_id) return;
    readers.insert(place, client_id);
    ++item_count_;
  }
  if (IsTooLarge()) EvictOne(part, key);
}

size_t Tracking::TableBytes() const {
  constexpr size_t kBytesPerKey = 112;
  return key_bytes_ + key_count_ * kBytesPerKey + item_count_ * sizeof(uint64_t);
}

// The table can always shrink, so it leaves most of the account to requests.
bool Tracking::IsTooLarge() const {
  const size_t limit = max_keys_;
  return (limit != 0 && key_count_ > limit) ||
         (!any() && TableBytes() > memory::Account::kSmallBytes) ||
         !memory::Account::OfProcess().Tolerates(4 * TableBytes());
}

bool Tracking::EvictOne(Part& part, std::string_view except) {
  std::string key;
  Readers readers;
  {
    MutexLock lock(part.mu);
    auto victim = part.keys.begin();
    if (victim != part.keys.end() && victim->first == except) ++victim;
    if (victim == part.keys.end()) return false;
    key = victim->first;
    readers = std::move(victim->second);
    part.keys.erase(victim);
  }
  --key_count_;
  key_bytes_ -= key.size();
  item_count_ -= readers.size();
  NotifyReaders(readers, key, 0);
  return true;
}

void Tracking::Maintain() {
  for (size_t i = 0, empty = 0; IsTooLarge() && empty < kParts; ++i) {
    empty = EvictOne(parts_[i % kParts], {}) ? 0 : empty + 1;
  }
  WriterLock lock(mu_);
  memory_.Resize(TableBytes());
}

TrackingStats Tracking::stats() const {
  return {.keys = key_count_, .items = item_count_, .prefixes = prefix_count_};
}

void Tracking::OnKeyChanged(const keyspace::KeyChange& change) {
  next_.OnKeyChanged(change);
  if (client_count_.load(std::memory_order_relaxed) == 0) [[likely]]
    return;
  Invalidate(change.key, change.cause == nullptr ? 0 : change.cause->client_id);
}

void Tracking::OnKeyExpired(int db, std::string_view key) {
  next_.OnKeyExpired(db, key);
  if (client_count_.load(std::memory_order_relaxed) != 0) Invalidate(key, 0);
}

void Tracking::OnDatabaseChanged(int db) {
  next_.OnDatabaseChanged(db);
  if (client_count_.load(std::memory_order_relaxed) != 0 || key_count_ != 0) emptied_ = true;
}

void Tracking::Invalidate(std::string_view key, uint64_t cause_id) {
  Readers readers;
  Part& part = PartOf(key);
  {
    MutexLock lock(part.mu);
    const auto found = part.keys.find(key);
    if (found != part.keys.end()) {
      readers = std::move(found->second);
      part.keys.erase(found);
      --key_count_;
      key_bytes_ -= key.size();
      item_count_ -= readers.size();
    }
  }
  if (!readers.empty()) NotifyReaders(readers, key, cause_id);
  if (prefix_count_.load(std::memory_order_relaxed) == 0) return;
  WriterLock lock(mu_);
  for (const auto& [length, count] : prefix_lengths_) {
    if (length > key.size()) break;
    const auto prefix = prefixes_.find(key.substr(0, length));
    if (prefix == prefixes_.end()) continue;
    prefix->second.changed.insert_or_assign(std::string(key), cause_id);
    changed_ = true;
  }
}

void Tracking::NotifyReaders(const Readers& readers, std::string_view key, uint64_t cause_id) {
  keyspace::GrowingLock::NoteMessage();
  ReaderLock lock(mu_);
  for (const uint64_t id : readers) {
    const auto found = clients_.find(id);
    if (found == clients_.end()) continue;
    const TrackedClient& client = *found->second;
    if (client.options.broadcast || (client.options.no_loop && id == cause_id)) continue;
    Send(client, {&key, 1});
  }
}

// Sends the pending invalidations. For each prefix, all keys changed by the entry go into one
// message.
void Tracking::OnEntryApplied() {
  next_.OnEntryApplied();
  if (emptied_.load(std::memory_order_relaxed) && emptied_.exchange(false)) {
    for (Part& part : parts_) {
      MutexLock lock(part.mu);
      key_count_ -= part.keys.size();
      for (const auto& [key, readers] : part.keys) {
        key_bytes_ -= key.size();
        item_count_ -= readers.size();
      }
      part.keys.clear();
    }
    ReaderLock lock(mu_);
    for (const auto& [id, client] : clients_) Send(*client, {});
  }
  if (!changed_.load(std::memory_order_relaxed) || !changed_.exchange(false)) return;
  WriterLock lock(mu_);
  for (auto& [name, prefix] : prefixes_) {
    if (prefix.changed.empty()) continue;
    const auto changed = std::exchange(prefix.changed, {});
    std::vector<std::string_view> keys;
    for (const uint64_t id : prefix.clients) {
      const TrackedClient& client = *clients_[id];
      keys.clear();
      for (const auto& [key, cause_id] : changed) {
        if (!client.options.no_loop || cause_id != id) keys.push_back(key);
      }
      if (!keys.empty()) Send(client, keys);
    }
  }
}

// --- one client ---

bool ClientTracking::Decide(const commands::Command& command) {
  const TrackingOptions& options = client_->options;
  const bool given = caching_given_;
  const bool is_client =
      command.parent != nullptr && command.parent->Is(commands::Special::kClient);
  if (!is_client) caching_given_ = false;
  if (options.broadcast) return false;
  return options.opt_in ? given : !(options.opt_out && given);
}

void ClientTracking::NoteRead(const commands::Command& command, commands::Args args) {
  std::vector<int> positions;
  if (!commands::CommandTable::KeyPositions(command, args, &positions)) return;
  for (const int position : positions)
    tracking_->NoteRead(record_->id, args[static_cast<size_t>(position)]);
}

bool ClientTracking::Enable(TrackingOptions options) {
  constexpr size_t kBytesPerPrefix = 256;
  size_t bytes = 0;
  for (const std::string& prefix : options.prefixes) bytes += 3 * prefix.size() + kBytesPerPrefix;
  if (!prefix_memory_.TryGrow(bytes)) return false;
  pushes_->Open();
  if (options.broadcast && options.prefixes.empty() && !on()) options.prefixes.emplace_back();
  const std::vector<std::string> added = options.prefixes;
  if (on()) {
    const std::vector<std::string>& before = client_->options.prefixes;
    options.prefixes.insert(options.prefixes.begin(), before.begin(), before.end());
  }
  auto client = std::make_shared<TrackedClient>();
  client->record = record_;
  client->options = std::move(options);
  tracking_->Add(client, added);
  client_ = std::move(client);
  UpdateRecord();
  return true;
}

void ClientTracking::Disable() {
  if (!on()) return;
  tracking_->Remove(*client_);
  client_.reset();
  prefix_memory_.Resize(0);
  caching_given_ = false;
  UpdateRecord();
}

void ClientTracking::UpdateRecord() {
  record_->SetFlag(connection::ClientRecord::kTracking, on());
  record_->SetFlag(connection::ClientRecord::kTracksPrefixes, on() && client_->options.broadcast);
  record_->SetFlag(connection::ClientRecord::kRedirectBroken, false);
  record_->tracking_redirect = on() ? static_cast<int64_t>(client_->options.redirect.id) : -1;
  record_->redirect_node = on() ? client_->options.redirect.node : raft::kNoNode;
}

config::Rows TrackingRows(size_t& max_keys) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Int("network.tracking-table-max-keys", &max_keys, "1000000", 0, kUnbounded, kRedis | kMutable,
          "Maximum number of keys that the server remembers for CLIENT TRACKING; 0: no limit. "
          "When the server drops a key from the table, it sends an invalidation for it."),
  };
}

void Tracking::AddStats(metrics::Report& out) const {
  const metrics::Rows rows(out, metrics::kInfoStats);
  if (!rows) return;
  const TrackingStats totals = stats();
  rows.Field("tracking_total_keys", totals.keys);
  rows.Field("tracking_total_items", totals.items);
  rows.Field("tracking_total_prefixes", totals.prefixes);
}

}  // namespace kiwi::pubsub
