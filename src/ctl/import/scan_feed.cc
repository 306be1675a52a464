// The feed for sources that refuse PSYNC, such as managed services and Kvrocks
// (docs/decisions/089).
//
// It copies whole keys, found by SCAN, and remembers a fingerprint of each. Keyspace notifications
// name the keys to copy again, but they are only hints: they may be turned off, the connection may
// drop, and FLUSHALL, SWAPDB and XACK send none. Correctness comes from a rescan, which reads every
// key, copies those whose fingerprint has changed, and deletes those that are gone. A rescan of a
// source that takes no writes makes Kiwi equal to it, whichever notifications were lost.
//
// Before it overwrites or deletes a key, the feed checks that Kiwi still has the version that the
// feed wrote. So it reports a client's write in Kiwi, and does not undo it.
#include <poll.h>

#include <algorithm>
#include <chrono>
#include <cstdlib>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <thread>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "base/numbers.h"
#include "ctl/import/feed.h"
#include "ctl/output.h"
#include "keyspace/rdb/format/encoding.h"

namespace kiwi::ctl {
namespace {

constexpr size_t kPageKeys = 500;
// If more keys than this are waiting to be copied, further notifications are dropped and a rescan
// finds the changes instead.
constexpr size_t kDirtyKeysMax = 1'000'000;
// Minimum time between rounds, so that a hot key is not read after each of its writes.
constexpr int64_t kRoundIntervalNs = 100'000'000;
constexpr int64_t kCloseRoundNs = 1'000'000'000;
constexpr int64_t kRescanRestNsMin = 1'000'000'000;

using DbKey = std::pair<uint64_t, std::string>;

// Returns the write counter at the start of a string from ScanFeed::ReadWriteMark, or 0.
uint64_t WriteCount(const std::string& mark) { return std::strtoull(mark.c_str(), nullptr, 10); }

// Collects the names of changed keys from a server's keyspace notifications.
class DirtyKeys {
 public:
  // Subscribes unless subscribed already. If that fails, heard() stays false.
  void Subscribe(const SourceServer& server) {
    if (client_ != nullptr) return;
    Result<std::unique_ptr<Client>> client = server.Connect();
    if (!client.ok()) return;
    // Subscribe to both kinds of channel, because a managed service may hide which one is enabled.
    const Result<Replies> replies =
        (*client)->Commands({{"PSUBSCRIBE", "__keyevent@*"}, {"PSUBSCRIBE", "__keyspace@*"}});
    if (replies.ok() && !std::ranges::all_of(*replies, &Value::error)) client_ = std::move(*client);
  }

  // Reads the notifications that have arrived, without blocking.
  void Read() {
    constexpr int kReadsMax = 1000;
    for (int i = 0; i < kReadsMax && client_ != nullptr; ++i) {
      if (pollfd ready = {client_->fd(), POLLIN, 0}; poll(&ready, 1, 0) <= 0) return;
      Replies messages;
      const Status status = client_->ReadReplies(&messages);
      for (Value& message : messages) {
        if (message.items.size() == 4)
          Note(message.items[2].text, std::move(message.items[3].text));
      }
      if (status.ok()) continue;
      client_ = nullptr;
      heard_ = false;
      lost_ = true;
    }
  }

  std::set<DbKey>& keys() { return keys_; }
  // Returns true if the current subscription has reported a write.
  bool heard() const { return heard_; }
  // Returns true if notifications were dropped since set_lost(false).
  bool lost() const { return lost_; }
  void set_lost(bool lost) { lost_ = lost; }

 private:
  // Handles one notification. Either `channel` is "__keyevent@DB__:EVENT" and `text` is the key, or
  // `channel` is "__keyspace@DB__:KEY" and `text` is the event.
  void Note(std::string_view channel, std::string text) {
    const size_t begin = channel.find('@') + 1;
    const size_t end = channel.find("__:", begin);
    uint64_t db = 0;
    if (end == std::string_view::npos || !ParseUint64(channel.substr(begin, end - begin), &db))
      return;
    std::string key(channel.substr(end + 3));
    if (channel.starts_with("__keyevent")) key.swap(text);
    if (text == "keymiss") return;  // Reads cause this event, including the feed's own.
    // Expired and evicted events do not prove that write notifications are enabled, because many
    // applications enable only these two.
    if (text != "expired" && text != "evicted") heard_ = true;
    if (keys_.size() < kDirtyKeysMax) {
      keys_.emplace(db, std::move(key));
    } else {
      lost_ = true;
    }
  }

  std::unique_ptr<Client> client_;
  std::set<DbKey> keys_;
  bool heard_ = false;
  bool lost_ = false;
};

class ScanFeed final : public Feed {
 public:
  ScanFeed(const FeedContext& context, const KeyReadOptions& reads)
      : context_(context),
        reads_(reads),
        server_(context.server),
        pipeline_(&context.target->pipeline()),
        libraries_(&context.target->libraries()),
        report_(context.report),
        clock_(context.clock) {}

  Status Copy(FunctionRef<Status()> begin) override;
  Status Step(int64_t wait_ms) override;
  Status CatchUp() override;
  Status CatchUpFully() override;
  Status ReportLateWrites() override;
  void KeepAlive() override { dirty_.Read(); }

  bool close() const override { return close_; }
  uint64_t changes() const override { return changes_; }

 private:
  using Keys = std::vector<std::string>;
  // The version of a key that the feed has last written. A default Fingerprint stands for a missing
  // key.
  struct Fingerprint {
    uint64_t payload_hash = 0;  // Cheap to compare, but changes with the source's encoding.
    KeyDigest digest = {};
    int64_t expires_at_ms = 0;
    uint64_t scan = 0;  // The last scan during which the key existed.
  };

  // Retries `attempt` while it fails with kNetwork. Gives up if the server refuses connections,
  // after kReconnectNs (unless until_stopped is set), or after kReconnectAtStopNs when stopping.
  Status Retry(FunctionRef<Status()> attempt);
  // Returns the server's write mark: a string that changes with every write, or is empty if the
  // server has no write counter. Fails if the server has restarted or lost its master, because it
  // may now be empty, and a rescan would then empty Kiwi too.
  Result<std::string> ReadWriteMark();
  // Passes all keys of the server to `visit`, a page at a time.
  Status ScanAll(FunctionRef<Status(uint64_t db, const Keys&)> visit);
  Status CopyKeys(uint64_t db, const Keys& keys, FunctionRef<Status()> begin);
  Status ListLibraries();

  // Copies the keys named by notifications, and rescans if the notifications turn out to be
  // incomplete.
  Status RunRound();
  void Report(bool close);
  // Rescans unless the server has taken no write since the last call.
  Status Verify();
  Status Rescan();
  Status UpdateDirtyKeys();
  // Updates any number of distinct keys, a page at a time.
  Status UpdateAll(const std::set<DbKey>& keys);
  // Brings Kiwi's copies of these distinct keys up to date, or reports them as late writes.
  Status Update(uint64_t db, const Keys& keys);
  Status Replace(const DbKey& key, KeyState wanted, const KeyState& in_kiwi);
  Status UpdateLibraries();

  Fingerprint Recorded(uint64_t db, const std::string& key);
  void Record(uint64_t db, const std::string& key, const KeyState& state, KeyDigest digest);
  bool SameExpiry(int64_t a_ms, int64_t b_ms) const;
  // Returns true if a client has written the key since `old` was taken. Expiry, a new encoding and
  // changed idle times do not count as writes.
  bool WasWritten(const Fingerprint& old, const KeyState& state, KeyDigest digest) const;
  // Reports a key once, and ignores it from then on.
  Status GiveUp(const DbKey& key, const std::string& why);
  void ReportLate(const DbKey& key);

  const FeedContext context_;
  const KeyReadOptions reads_;
  SourceServer* const server_;
  ShardedPipeline* const pipeline_;
  LibraryCopier* const libraries_;
  ImportReport* const report_;
  Clock* const clock_;

  std::map<uint64_t, std::unordered_map<std::string, Fingerprint>> copied_;  // By database.
  std::set<DbKey> reported_;
  DirtyKeys dirty_;
  std::string process_;        // Identifies the server's process and role.
  std::string scanned_mark_;   // ReadWriteMark() before the last scan.
  std::string verified_mark_;  // ReadWriteMark() before the last rescan by Verify.
  uint64_t scan_ = 0;          // The number of the current or last scan.
  uint64_t changes_ = 0;
  bool verified_ = false;  // Verify has succeeded once.
  bool is_replica_ = false;
  bool after_cutover_ = false;
  bool reported_unknown_key_ = false;
  bool close_ = false;
  int64_t next_round_ns_ = 0;
  int64_t next_rescan_ns_ = 0;
  int64_t reported_ns_ = 0;
};

// --- Reading the source ---

Status ScanFeed::Retry(FunctionRef<Status()> attempt) {
  Status status = attempt();
  if (status.code() != StatusCode::kNetwork) return status;
  PrintNote(std::string(status.message()) + "; connecting again");
  const int64_t broken_ns = clock_->MonotonicNs();
  while (status.code() == StatusCode::kNetwork) {
    const int64_t waited_ns = clock_->MonotonicNs() - broken_ns;
    const bool gives_up = *context_.stop
                              ? waited_ns > kReconnectAtStopNs
                              : waited_ns > kReconnectNs && !context_.options->until_stopped;
    if (gives_up || NobodyListens(server_->address().address)) {
      return SourceLost(status);
    }
    std::this_thread::sleep_for(std::chrono::milliseconds(200));
    status = attempt();
  }
  return status;
}

Result<std::string> ScanFeed::ReadWriteMark() {
  if (server_->is_kiwi() && context_.options->forwards_changes()) {
    KIWI_RETURN_IF_ERROR(server_->AwaitCluster());
  }
  KIWI_ASSIGN_OR_RETURN(const Value info, server_->Ask(0, {"INFO"}));
  if (info.error) {
    return Status(StatusCode::kInvalidArgument,
                  "without PSYNC, the import needs INFO: " + info.text);
  }
  const auto field = [&info](std::string_view name) { return InfoField(info.text, name); };
  // Detect a restart or a failover. process_id is included because Kvrocks has no run_id. The role
  // of a Kiwi node is left out, because the node has the same data in every role.
  const std::string process =
      field("run_id") + " " + field("process_id") + (server_->is_kiwi() ? "" : field("role"));
  if (process_.empty()) process_ = process;
  if (process != process_) {
    return Status(StatusCode::kAborted,
                  server_->address().address.ToString() +
                      " has restarted or failed over, so it may have taken writes that Kiwi lacks");
  }
  KIWI_RETURN_IF_ERROR(server_->CheckLink(info.text));
  is_replica_ = server_->IsReplica(info.text);
  if (!field("kvrocks_version").empty()) return field("sequence");
  const std::string changes = field("rdb_changes_since_last_save");
  if (changes.empty() || server_->is_kiwi()) return std::string();
  // A save resets rdb_changes_since_last_save, so include the time and the number of saves.
  return changes + " " + field("rdb_last_save_time") + " " + field("rdb_saves");
}

Status ScanFeed::ScanAll(FunctionRef<Status(uint64_t db, const Keys&)> visit) {
  ++scan_;
  if (context_.options->forwards_changes()) dirty_.Subscribe(*server_);
  KIWI_ASSIGN_OR_RETURN(const Value info, server_->Ask(0, {"INFO", "keyspace"}));
  if (info.error) return {StatusCode::kInvalidArgument, "INFO was refused: " + info.text};
  std::map<uint64_t, uint64_t> databases = KeysByDatabase(info.text);
  databases.try_emplace(0);  // Some services do not count their keys.
  for (const auto& database : databases) {
    KIWI_RETURN_IF_ERROR(server_->Scan(database.first, [&](Keys keys) -> Status {
      if (context_.options->cutover && *context_.stop && !after_cutover_) {
        return {StatusCode::kAborted, "stopped before the cutover"};
      }
      context_.keep_alive();
      std::ranges::sort(keys);
      keys.erase(std::unique(keys.begin(), keys.end()), keys.end());
      return visit(database.first, keys);
    }));
  }
  return {};
}

// --- The first copy ---

Status ScanFeed::Copy(FunctionRef<Status()> begin) {
  const auto copy = [&]() -> Status {
    KIWI_ASSIGN_OR_RETURN(const std::string mark, ReadWriteMark());
    if (scan_ == 0) scanned_mark_ = mark;
    KIWI_RETURN_IF_ERROR(
        ScanAll([&](uint64_t db, const Keys& keys) { return CopyKeys(db, keys, begin); }));
    KIWI_RETURN_IF_ERROR(begin());
    return ListLibraries();
  };
  KIWI_RETURN_IF_ERROR(Retry(copy));
  return context_.target->Flush();
}

Status ScanFeed::CopyKeys(uint64_t db, const Keys& keys, FunctionRef<Status()> begin) {
  KIWI_ASSIGN_OR_RETURN(const auto states, ReadKeyStates(server_, db, keys, reads_));
  KIWI_RETURN_IF_ERROR(begin());
  for (size_t i = 0; i < keys.size(); ++i) {
    const KeyState& state = states[i];
    if (!state.unreadable.empty()) KIWI_RETURN_IF_ERROR(GiveUp({db, keys[i]}, state.unreadable));
    const std::optional<std::string_view> body = rdb::OpenPayload(state.payload);
    if (!body || copied_[db].contains(keys[i])) continue;
    Record(db, keys[i], state, DigestOf(state));
    KIWI_RETURN_IF_ERROR(
        context_.target->Add(rdb::FileEntry{.db = db,
                                            .key = keys[i],
                                            .value = std::string(*body),
                                            .expires_at_ms = state.expires_at_ms}));
  }
  return {};
}

Status ScanFeed::ListLibraries() {
  if (context_.lists_libraries) {
    KIWI_ASSIGN_OR_RETURN(libraries_->of(context_.index), FunctionLibraries(server_, "the source"));
    return {};
  }
  libraries_->Disown();
  // Do not warn if the server lacks PEXPIRETIME: it predates Redis 7.0, and so has no functions to
  // copy.
  if (!reads_.durations) report_->Warn("no functions are copied: the source refuses FUNCTION LIST");
  return {};
}

// --- Following ---

Status ScanFeed::Step(int64_t wait_ms) {
  if (clock_->MonotonicNs() >= next_round_ns_) {
    KIWI_RETURN_IF_ERROR(Retry([this] { return RunRound(); }));
    next_round_ns_ = clock_->MonotonicNs() + kRoundIntervalNs;
  }
  dirty_.Read();
  return pipeline_->Pump(wait_ms);
}

Status ScanFeed::RunRound() {
  const int64_t begin_ns = clock_->MonotonicNs();
  KIWI_ASSIGN_OR_RETURN(const std::string mark, ReadWriteMark());
  KIWI_RETURN_IF_ERROR(UpdateDirtyKeys());
  const int64_t updated_ns = clock_->MonotonicNs();
  const bool unheard = !dirty_.heard() && (mark.empty() || mark != scanned_mark_);
  if ((unheard || dirty_.lost()) && updated_ns >= next_rescan_ns_) {
    report_->Warn(dirty_.lost()
                      ? "keyspace notifications were lost, so the import reads all keys again"
                      : "the source sends no keyspace notifications, so the import keeps "
                        "reading all keys; set notify-keyspace-events to EA if you can");
    KIWI_RETURN_IF_ERROR(Rescan());
    scanned_mark_ = mark;
    // Wait at least as long as the rescan took, so that the source is being rescanned at most half
    // of the time.
    const int64_t now_ns = clock_->MonotonicNs();
    next_rescan_ns_ = now_ns + std::max(kRescanRestNsMin, now_ns - updated_ns);
  }
  Report(updated_ns - begin_ns < kCloseRoundNs);
  return {};
}

void ScanFeed::Report(bool close) {
  const int64_t now_ns = clock_->MonotonicNs();
  if (std::exchange(close_, close) == close && now_ns - reported_ns_ < kFeedReportNs) return;
  reported_ns_ = now_ns;
  PrintLine(context_.label + std::to_string(changes_) + " changed keys copied" +
            (close ? ", caught up" + context_.advice : ""));
}

Status ScanFeed::CatchUp() {
  return Retry([this] {
    KIWI_RETURN_IF_ERROR(ReadWriteMark().status());
    return UpdateDirtyKeys();
  });
}

Status ScanFeed::CatchUpFully() {
  return Retry([this] { return Verify(); });
}

Status ScanFeed::ReportLateWrites() {
  after_cutover_ = true;
  const Status status = Verify();
  if (status.code() != StatusCode::kNetwork && status.code() != StatusCode::kUnavailable)
    return status;
  // The source's keys can no longer be read, so rely on the notifications to report late writes.
  dirty_.Read();
  for (const DbKey& key : dirty_.keys()) ReportLate(key);
  return status;
}

// The first call always rescans, so a server whose counter never moves cannot hide earlier writes.
Status ScanFeed::Verify() {
  KIWI_ASSIGN_OR_RETURN(const std::string mark, ReadWriteMark());
  const uint64_t found = changes_ + reported_.size();
  KIWI_RETURN_IF_ERROR(UpdateDirtyKeys());
  if (!mark.empty() && mark == verified_mark_) return {};
  KIWI_RETURN_IF_ERROR(Rescan());
  // Some writes leave all values unchanged, such as a push followed by a pop, and only the write
  // counter reveals them. Skip this check on a replica, whose counter also includes keys expired by
  // its master.
  if (verified_ && !is_replica_ && found == changes_ + reported_.size() &&
      WriteCount(mark) > WriteCount(verified_mark_)) {
    ++changes_;
    if (after_cutover_ && !std::exchange(reported_unknown_key_, true))
      report_->Miss("a write to an unknown key on " + server_->address().address.ToString(),
                    kLateWrite);
  }
  verified_mark_ = mark;
  verified_ = true;
  return {};
}

Status ScanFeed::Rescan() {
  dirty_.set_lost(false);
  Status status = ScanAll([this](uint64_t db, const Keys& keys) { return Update(db, keys); });
  if (status.ok()) {
    std::set<DbKey> gone;
    for (const auto& [db, keys] : copied_) {
      for (const auto& [key, fingerprint] : keys) {
        if (fingerprint.scan != scan_) gone.emplace(db, key);
      }
    }
    status = UpdateAll(gone);
  }
  if (status.ok()) status = UpdateLibraries();
  if (!status.ok()) dirty_.set_lost(true);
  return status;
}

Status ScanFeed::UpdateDirtyKeys() {
  dirty_.Read();
  std::set<DbKey> keys = std::exchange(dirty_.keys(), {});
  const Status status = UpdateAll(keys);
  if (!status.ok()) dirty_.keys().merge(keys);
  return status;
}

Status ScanFeed::UpdateAll(const std::set<DbKey>& keys) {
  for (auto at = keys.begin(); at != keys.end();) {
    const uint64_t db = at->first;
    Keys page;
    for (; at != keys.end() && at->first == db && page.size() < kPageKeys; ++at) {
      page.push_back(at->second);
    }
    context_.keep_alive();
    KIWI_RETURN_IF_ERROR(Update(db, page));
  }
  return {};
}

// The pipeline may safely repeat and reorder the writes, because each key is written at most once
// before the Flush at the end of this function.
Status ScanFeed::Update(uint64_t db, const Keys& keys) {
  KIWI_ASSIGN_OR_RETURN(auto states, ReadKeyStates(server_, db, keys, reads_));
  Keys changed;
  std::vector<KeyState> wanted;
  for (size_t i = 0; i < keys.size(); ++i) {
    KeyState& state = states[i];
    if (!state.unreadable.empty()) KIWI_RETURN_IF_ERROR(GiveUp({db, keys[i]}, state.unreadable));
    if (reported_.contains({db, keys[i]})) continue;
    const Fingerprint old = Recorded(db, keys[i]);
    const uint64_t payload_hash = state.payload.empty() ? 0 : Checksum64(state.payload);
    if (payload_hash == old.payload_hash && SameExpiry(state.expires_at_ms, old.expires_at_ms)) {
      if (payload_hash != 0) copied_[db][keys[i]].scan = scan_;
      continue;
    }
    // After Verify, skip keys that no client has written. The import may already have released the
    // expiry times (held_expiry.h), and copying a key holds its time again. Only client writes
    // count in changes_ and trigger another release, so any other copy would stay held.
    if (verified_ && !WasWritten(old, state, DigestOf(state))) continue;
    if (after_cutover_) {
      ReportLate({db, keys[i]});
    } else {
      changed.push_back(keys[i]);
      wanted.push_back(std::move(state));
    }
  }
  if (changed.empty()) return {};
  KIWI_RETURN_IF_ERROR(context_.replayer->Add({"SELECT", std::to_string(db)}));
  KIWI_ASSIGN_OR_RETURN(const auto in_kiwi, ReadKeyStates(pipeline_, db, changed));
  for (size_t i = 0; i < changed.size(); ++i) {
    KIWI_RETURN_IF_ERROR(Replace({db, changed[i]}, std::move(wanted[i]), in_kiwi[i]));
  }
  return pipeline_->Flush();
}

Status ScanFeed::Replace(const DbKey& key, KeyState wanted, const KeyState& in_kiwi) {
  const auto& [db, name] = key;
  const Fingerprint old = Recorded(db, name);
  const KeyDigest digest = DigestOf(wanted);
  if (const uint64_t found = DigestOf(in_kiwi).value;
      found != old.digest.value && found != digest.value) {
    return GiveUp(key, "it has changed on both sides; Kiwi keeps its own, which may be newer");
  }
  if (WasWritten(old, wanted, digest)) ++changes_;
  Record(db, name, wanted, digest);
  if (wanted.payload.empty()) return context_.replayer->Add({"DEL", name});
  return context_.replayer->Add({"RESTORE", name, std::to_string(wanted.expires_at_ms),
                                 std::move(wanted.payload), "REPLACE", "ABSTTL"});
}

Status ScanFeed::UpdateLibraries() {
  const Libraries old = libraries_->of(context_.index);
  KIWI_RETURN_IF_ERROR(ListLibraries());
  if (old == libraries_->of(context_.index)) return {};
  ++changes_;
  if (!after_cutover_) return libraries_->Copy();
  report_->Miss("a change of the function libraries", kLateWrite);
  return {};
}

// --- Fingerprints ---

ScanFeed::Fingerprint ScanFeed::Recorded(uint64_t db, const std::string& key) {
  const auto found = copied_[db].find(key);
  return found == copied_[db].end() ? Fingerprint() : found->second;
}

void ScanFeed::Record(uint64_t db, const std::string& key, const KeyState& state,
                      KeyDigest digest) {
  if (state.payload.empty()) {
    copied_[db].erase(key);
  } else {
    copied_[db][key] = {Checksum64(state.payload), digest, state.expires_at_ms, scan_};
  }
}

// Allows a tolerance for expiry times that were computed from PTTL, because they vary with the
// latency of the read.
bool ScanFeed::SameExpiry(int64_t a_ms, int64_t b_ms) const {
  if (a_ms == 0 || b_ms == 0 || !reads_.durations) return a_ms == b_ms;
  return std::abs(a_ms - b_ms) <= kExpiryToleranceMs / 2;
}

bool ScanFeed::WasWritten(const Fingerprint& old, const KeyState& state, KeyDigest digest) const {
  const bool due =
      old.expires_at_ms != 0 && old.expires_at_ms <= clock_->WallMs() + kExpiryToleranceMs;
  if (state.payload.empty() && due) return false;
  return digest != old.digest || !SameExpiry(state.expires_at_ms, old.expires_at_ms);
}

Status ScanFeed::GiveUp(const DbKey& key, const std::string& why) {
  return reported_.insert(key).second ? report_->Refuse(KeyName(key.first, key.second), why)
                                      : Status();
}

void ScanFeed::ReportLate(const DbKey& key) {
  if (!reported_.insert(key).second) return;
  report_->Miss("a write to " + KeyName(key.first, key.second) + " on " +
                    server_->address().address.ToString(),
                kLateWrite);
}

}  // namespace

std::unique_ptr<Feed> MakeScanFeed(const FeedContext& context, const KeyReadOptions& reads) {
  return std::make_unique<ScanFeed>(context, reads);
}

}  // namespace kiwi::ctl
