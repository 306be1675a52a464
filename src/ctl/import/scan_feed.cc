// The feed for sources that refuse PSYNC, such as managed services and Kvrocks.
//
// It copies whole keys, found by SCAN. The invalidation messages of CLIENT TRACKING name the keys
// to copy again. They cover every write except those to a stream's consumer groups and SWAPDB, so
// the feed reads all streams once more at the end, and watches the count of SWAPDB calls. If the
// source sends no such messages, or some may have been lost, a rescan reads every key on both
// sides, and corrects those that differ in Kiwi.
#include <poll.h>
#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstdlib>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/display.h"
#include "ctl/import/feed.h"
#include "ctl/output.h"
#include "keyspace/rdb/format/encoding.h"
#include "keyspace/rdb/values/decoder.h"

namespace kiwi::ctl {
namespace {

// If more keys than this are waiting to be copied, further messages are dropped and a rescan
// finds the changes instead.
constexpr size_t kDirtyKeysMax = 1'000'000;
// Minimum time between rounds, so that a hot key is not read after each of its writes.
constexpr int64_t kRoundIntervalNs = 100'000'000;
constexpr int64_t kCloseRoundNs = 1'000'000'000;
constexpr int64_t kRescanRestNsMin = 1'000'000'000;

// Returns the write counter at the start of a string from ScanFeed::ReadWriteMark, or 0.
uint64_t WriteCount(const std::string& mark) { return std::strtoull(mark.c_str(), nullptr, 10); }

// Returns true for a value that takes long to copy, even if it compresses well.
bool IsLarge(const KeyState& state) {
  return state.payload.size() >= (1 << 20) || rdb::RestoredBytesMax(state.payload) >= (16 << 20);
}

// Returns the entry that gives a key this state. The entry has no value if the key is missing.
rdb::FileEntry EntryOf(uint64_t db, const std::string& key, const KeyState& state) {
  return {.db = db,
          .key = key,
          .value = std::string(rdb::OpenPayload(state.payload).value_or("")),
          .expires_at_ms = state.expires_at_ms};
}

// Collects the names of changed keys from a server's invalidation messages, which name no database.
class DirtyKeys {
 public:
  // Subscribes unless subscribed already. If that fails, heard() stays false.
  void Subscribe(const SourceServer& server) {
    if (client_ != nullptr) return;
    Result<std::unique_ptr<Client>> client = server.Connect();
    if (!client.ok()) return;
    const Result<Value> id = (*client)->Command({"CLIENT", "ID"});
    if (!id.ok()) return;
    const Result<Replies> replies =
        (*client)->Commands({{"CLIENT", "TRACKING", "ON", "REDIRECT", id->text, "BCAST"},
                             {"SUBSCRIBE", "__redis__:invalidate"}});
    if (replies.ok() && std::ranges::none_of(*replies, &Value::error)) client_ = std::move(*client);
  }

  // Reads the messages that have arrived, without blocking.
  void Read() {
    constexpr int kReadsMax = 1000;
    for (int i = 0; i < kReadsMax && ReadOnce(/*wait_ms=*/0);) ++i;
  }

  // Reads the messages of all writes that the server has answered. The reply to PING follows them.
  void ReadAll() {
    constexpr int kTrackingSilenceMs = 10'000;
    if (client_ == nullptr) return;
    ponged_ = false;
    bool alive = client_->Write("*1\r\n$4\r\nPING\r\n").ok();
    while (alive && !ponged_) alive = ReadOnce(kTrackingSilenceMs);
    if (!alive) Disconnect();
  }

  std::set<std::string>& keys() { return keys_; }
  bool subscribed() const { return client_ != nullptr; }
  // Returns true if the current subscription has reported a write.
  bool heard() const { return heard_; }
  // Returns true if a change may have been missed since set_lost(false).
  bool lost() const { return lost_; }
  void set_lost(bool lost) { lost_ = lost; }

 private:
  // Returns false if nothing arrives in time, or the connection is broken.
  bool ReadOnce(int wait_ms) {
    if (client_ == nullptr) return false;
    if (pollfd ready = {client_->fd(), POLLIN, 0}; poll(&ready, 1, wait_ms) <= 0) return false;
    Replies messages;
    const Status status = client_->ReadReplies(&messages);
    for (Value& message : messages) {
      if (message.items.size() != 3) {
        ponged_ = true;
        continue;
      }
      heard_ = true;
      // FLUSHALL and FLUSHDB send null instead of a list of keys.
      if (!message.items[2].list || keys_.size() >= kDirtyKeysMax) {
        lost_ = true;
        continue;
      }
      for (Value& key : message.items[2].items) keys_.insert(std::move(key.text));
    }
    if (!status.ok()) Disconnect();
    return status.ok();
  }

  void Disconnect() {
    client_ = nullptr;
    heard_ = false;
    lost_ = true;
  }

  std::unique_ptr<Client> client_;
  std::set<std::string> keys_;
  bool heard_ = false;
  bool lost_ = false;
  bool ponged_ = false;
};

class ScanFeed final : public Feed {
 public:
  ScanFeed(const FeedContext& context, const KeyReadOptions& reads)
      : context_(context),
        reads_(reads),
        server_(context.server),
        target_(context.target),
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
  // Runs `attempt`, and repeats it if the connection breaks (see Reconnect).
  Status Retry(FunctionRef<Status()> attempt);
  // Returns the server's write mark: a string that changes with every write, or is empty if the
  // server has no write counter. Fails if the server has restarted or lost its master, because it
  // may now be empty, and a rescan would then empty Kiwi too.
  Result<std::string> ReadWriteMark();
  // Passes all keys of the server to `visit`, a page at a time.
  Status ScanAll(PageVisitor visit);
  // Reads the keys on the source, and reports those that Kiwi cannot import.
  Result<std::vector<KeyState>> Read(uint64_t db, const Keys& keys);

  // Copies the keys named by messages, and rescans if the messages turn out to be incomplete.
  Status RunRound();
  void Report(bool close);
  // Copies all changes, even those of busy keys and those that cause no message.
  Status Verify();
  // Returns true if a write up to this write mark may have caused no message.
  bool NeedsRescan(const std::string& mark) const;
  // Returns true if the server has counted a write between the last Verify and this write mark.
  bool HasCountedWrite(const std::string& mark) const;
  Status Rescan(const std::string& mark);
  Status UpdateDirtyKeys(bool with_busy);
  // Brings Kiwi's copies of these distinct keys up to date. If `announced` is true, a message has
  // named them, so large values are copied without a comparison.
  Status Update(uint64_t db, const Keys& keys, bool announced);
  // Puts off those of the large keys that have changed again, or all of them if no messages could
  // tell. Copying them took `took_ns`.
  void PutOffBusyKeys(uint64_t db, const Keys& large, int64_t took_ns);
  Status UpdateLibraries();

  const FeedContext context_;
  const KeyReadOptions reads_;
  SourceServer* const server_;
  ImportTarget* const target_;
  ImportReport* const report_;
  Clock* const clock_;

  std::set<uint64_t> databases_;  // Those from which keys have been read.
  std::set<DbKey> streams_;       // The keys for which ChangesSilently has held.
  std::set<DbKey> unreadable_;
  std::set<std::string> busy_;  // Keys whose changes wait in dirty_ until Verify.
  Libraries libraries_;
  DirtyKeys dirty_;
  std::string process_;        // Identifies the server's process and role.
  std::string swaps_;          // The server's count of SWAPDB calls.
  std::string scanned_mark_;   // The write mark before the last scan.
  std::string verified_mark_;  // The write mark before the last Verify; empty before the first.
  uint64_t changes_ = 0;
  bool is_replica_ = false;
  bool close_ = false;
  int64_t next_round_ns_ = 0;
  int64_t next_rescan_ns_ = 0;
  int64_t reported_ns_ = 0;
};

// --- Reading the source ---

Status ScanFeed::Retry(FunctionRef<Status()> attempt) {
  const Status status = attempt();
  return status.code() == StatusCode::kNetwork ? Reconnect(context_, status, attempt) : status;
}

Result<std::string> ScanFeed::ReadWriteMark() {
  if (server_->is_kiwi() && context_.options->forwards_changes()) {
    KIWI_RETURN_IF_ERROR(server_->AwaitCluster());
  }
  KIWI_ASSIGN_OR_RETURN(const Replies infos,
                        server_->AskAll(0, {{"INFO"}, {"INFO", "commandstats"}}));
  const Value& info = infos[0];
  if (info.error) {
    return Status(StatusCode::kInvalidArgument,
                  "without PSYNC, the import needs INFO: " + info.text);
  }
  const auto field = [&info](std::string_view name) { return InfoField(info.text, name); };
  // Detect a restart or a failover. process_id is included because Kvrocks has no run_id. The role
  // of a Kiwi node is left out, because the node has the same data in every role.
  const std::string process = ProcessIdIn(info.text) + " " + field("process_id") +
                              (server_->is_kiwi() ? "" : field("role"));
  if (process_.empty()) process_ = process;
  if (process != process_) {
    return Status(StatusCode::kAborted,
                  server_->address().address.ToString() +
                      " has restarted or failed over, so it may have taken writes that Kiwi lacks");
  }
  KIWI_RETURN_IF_ERROR(server_->CheckLink(info.text));
  is_replica_ = server_->IsReplica(info.text);
  const std::string swaps = NamedValue(InfoField(infos[1].text, "cmdstat_swapdb"), ',', "calls");
  const bool counts_calls = infos[1].text.find("cmdstat_") != std::string::npos;
  if (std::exchange(swaps_, swaps) != swaps || !counts_calls) dirty_.set_lost(true);
  if (!field("kvrocks_version").empty()) return field("sequence");
  const std::string changes = field("rdb_changes_since_last_save");
  if (changes.empty() || server_->is_kiwi()) return std::string();
  // A save resets rdb_changes_since_last_save, so include the time and the number of saves.
  return changes + " " + field("rdb_last_save_time") + " " + field("rdb_saves");
}

Status ScanFeed::ScanAll(PageVisitor visit) {
  dirty_.set_lost(false);
  if (context_.options->forwards_changes()) dirty_.Subscribe(*server_);
  return ScanAllKeys(server_, [&](uint64_t db, Keys keys) -> Status {
    if (context_.options->cutover && *context_.stop) {
      return {StatusCode::kAborted, "stopped before the cutover"};
    }
    std::ranges::sort(keys);
    keys.erase(std::unique(keys.begin(), keys.end()), keys.end());
    return visit(db, keys);
  });
}

Result<std::vector<KeyState>> ScanFeed::Read(uint64_t db, const Keys& keys) {
  context_.keep_alive();
  databases_.insert(db);
  KIWI_ASSIGN_OR_RETURN(auto states, ReadKeyStates(server_, db, keys, reads_));
  for (size_t i = 0; i < keys.size(); ++i) {
    if (ChangesSilently(states[i].payload)) streams_.emplace(db, keys[i]);
    if (states[i].unreadable.empty() || !unreadable_.emplace(db, keys[i]).second) continue;
    KIWI_RETURN_IF_ERROR(report_->Refuse(KeyName(db, keys[i]), states[i].unreadable));
  }
  return states;
}

// --- The first copy ---

Status ScanFeed::Copy(FunctionRef<Status()> begin) {
  const auto copy_page = [&](uint64_t db, const Keys& keys) -> Status {
    KIWI_ASSIGN_OR_RETURN(const auto states, Read(db, keys));
    KIWI_RETURN_IF_ERROR(begin());
    for (size_t i = 0; i < keys.size(); ++i) {
      if (states[i].payload.empty()) continue;
      KIWI_RETURN_IF_ERROR(target_->Add(EntryOf(db, keys[i], states[i])));
    }
    return {};
  };
  const auto copy = [&]() -> Status {
    const bool repeated = !databases_.empty();
    KIWI_ASSIGN_OR_RETURN(scanned_mark_, ReadWriteMark());
    KIWI_RETURN_IF_ERROR(ScanAll(copy_page));
    if (repeated) dirty_.set_lost(true);  // The source may have deleted keys of the first attempt.
    KIWI_RETURN_IF_ERROR(begin());
    return UpdateLibraries();
  };
  KIWI_RETURN_IF_ERROR(Retry(copy));
  // A server that lacks PEXPIRETIME predates Redis 7.0, and so has no functions to copy.
  if (!context_.lists_libraries && !reads_.durations) {
    report_->Warn("no functions are copied: the source refuses FUNCTION LIST");
  }
  return target_->Flush();
}

// --- Following ---

Status ScanFeed::Step(int64_t wait_ms) {
  if (clock_->MonotonicNs() >= next_round_ns_) {
    KIWI_RETURN_IF_ERROR(Retry([this] { return RunRound(); }));
    next_round_ns_ = clock_->MonotonicNs() + kRoundIntervalNs;
  }
  dirty_.Read();
  return target_->pipeline().Pump(wait_ms);
}

Status ScanFeed::RunRound() {
  const int64_t begin_ns = clock_->MonotonicNs();
  KIWI_ASSIGN_OR_RETURN(const std::string mark, ReadWriteMark());
  KIWI_RETURN_IF_ERROR(UpdateDirtyKeys(/*with_busy=*/false));
  const int64_t updated_ns = clock_->MonotonicNs();
  if (NeedsRescan(mark) && updated_ns >= next_rescan_ns_) {
    report_->Warn(dirty_.lost()
                      ? "some changes were not announced, so the import reads all keys again"
                      : "the source announces no changes (CLIENT TRACKING), so the import keeps "
                        "reading all keys, even in the pause");
    KIWI_RETURN_IF_ERROR(Rescan(mark));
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
            (close ? ", caught up" : "; the source changes keys faster than they are copied"));
}

Status ScanFeed::CatchUp() {
  return Retry([this] {
    KIWI_RETURN_IF_ERROR(ReadWriteMark().status());
    return UpdateDirtyKeys(/*with_busy=*/false);
  });
}

Status ScanFeed::CatchUpFully() {
  return Retry([this] { return Verify(); });
}

// Clients may have changed Kiwi by now, so only the messages and the counter can reveal a write.
Status ScanFeed::ReportLateWrites() {
  const std::string place = " on " + server_->address().address.ToString();
  const Result<std::string> mark = ReadWriteMark();
  dirty_.ReadAll();
  const std::set<std::string> keys = std::exchange(dirty_.keys(), {});
  for (const std::string& key : keys) {
    report_->Miss("a write to the key " + QuoteText(key) + place, kLateWrite);
  }
  KIWI_RETURN_IF_ERROR(mark.status());
  if (keys.empty() && HasCountedWrite(*mark))
    report_->Miss("a write to an unknown key" + place, kLateWrite);
  verified_mark_ = *mark;
  return {};
}

Status ScanFeed::Verify() {
  KIWI_ASSIGN_OR_RETURN(const std::string mark, ReadWriteMark());
  // Some writes leave all values unchanged, such as a push followed by a pop.
  if (HasCountedWrite(mark)) ++changes_;
  dirty_.ReadAll();
  KIWI_RETURN_IF_ERROR(UpdateDirtyKeys(/*with_busy=*/true));
  if (!mark.empty() && mark == verified_mark_) return {};
  // A write counter that has never moved may be a constant, so it alone cannot replace a rescan.
  if (NeedsRescan(mark) || !dirty_.subscribed()) {
    KIWI_RETURN_IF_ERROR(Rescan(mark));
  } else {
    KIWI_RETURN_IF_ERROR(ForEachPage(streams_, [this](uint64_t db, const Keys& keys) {
      return Update(db, keys, /*announced=*/false);
    }));
  }
  KIWI_RETURN_IF_ERROR(UpdateLibraries());
  verified_mark_ = mark;
  return {};
}

bool ScanFeed::NeedsRescan(const std::string& mark) const {
  return dirty_.lost() || (!dirty_.heard() && (mark.empty() || mark != scanned_mark_));
}

// The counter of a replica proves nothing, because it includes the keys that its master expires.
bool ScanFeed::HasCountedWrite(const std::string& mark) const {
  return !is_replica_ && !verified_mark_.empty() && WriteCount(mark) > WriteCount(verified_mark_);
}

Status ScanFeed::Rescan(const std::string& mark) {
  scanned_mark_ = mark;
  const auto update = [this](uint64_t db, const Keys& keys) {
    return Update(db, keys, /*announced=*/false);
  };
  Status status = ScanAll(update);
  if (status.ok()) {
    status = ScanAllKeys(&target_->pipeline(), [&](uint64_t db, const Keys& keys) -> Status {
      KIWI_ASSIGN_OR_RETURN(const Keys gone, MissingKeys(server_, db, keys));
      return update(db, gone);
    });
  }
  if (!status.ok()) dirty_.set_lost(true);
  return status;
}

Status ScanFeed::UpdateDirtyKeys(bool with_busy) {
  dirty_.Read();
  if (dirty_.keys().empty()) return {};
  // List the databases only now, so that the list has those in which these keys were created.
  KIWI_ASSIGN_OR_RETURN(std::set<uint64_t> databases, ListDatabases(server_));
  databases_.merge(databases);
  std::set<DbKey> due;
  std::erase_if(dirty_.keys(), [&](const std::string& name) {
    if (!with_busy && busy_.contains(name)) return false;
    for (const uint64_t db : databases_) due.emplace(db, name);
    return true;
  });
  Status status = ForEachPage(
      due, [this](uint64_t db, const Keys& keys) { return Update(db, keys, /*announced=*/true); });
  if (!status.ok()) dirty_.set_lost(true);
  return status;
}

// The pipeline may safely repeat and reorder the writes, because each key is written at most once
// before the Flush at the end of this function.
Status ScanFeed::Update(uint64_t db, const Keys& keys, bool announced) {
  const int64_t begin_ns = clock_->MonotonicNs();
  KIWI_ASSIGN_OR_RETURN(const auto theirs, Read(db, keys));
  Keys compared;
  for (size_t i = 0; i < keys.size(); ++i) {
    if (!announced || !IsLarge(theirs[i])) compared.push_back(keys[i]);
  }
  KIWI_ASSIGN_OR_RETURN(const auto in_kiwi, ReadKeyStates(&target_->pipeline(), db, compared));
  auto next_in_kiwi = in_kiwi.begin();
  Keys large;
  for (size_t i = 0; i < keys.size(); ++i) {
    if (announced && IsLarge(theirs[i])) {
      large.push_back(keys[i]);
      ++changes_;
    } else {
      const KeyState& ours = *next_in_kiwi++;
      const bool same = Difference(theirs[i], ours, /*now_ms=*/0, {.exact_strings = true}).empty();
      // Difference ignores small changes of expiry times, and a stream's counters and idle times.
      if (same && (reads_.durations || theirs[i].expires_at_ms == ours.expires_at_ms) &&
          !ChangesSilently(ours.payload)) {
        continue;
      }
      // Expiry does not count as a write, and Difference ignores what is about to expire.
      if (!same && theirs[i].unreadable.empty() &&
          !Difference(theirs[i], ours, clock_->WallMs()).empty()) {
        ++changes_;
        if (IsLarge(theirs[i])) large.push_back(keys[i]);
      }
    }
    target_->changed().Add(db, keys[i]);
    KIWI_RETURN_IF_ERROR(target_->Replace(EntryOf(db, keys[i], theirs[i])));
  }
  KIWI_RETURN_IF_ERROR(target_->Flush());
  PutOffBusyKeys(db, large, clock_->MonotonicNs() - begin_ns);
  return {};
}

void ScanFeed::PutOffBusyKeys(uint64_t db, const Keys& large, int64_t took_ns) {
  dirty_.Read();
  for (const std::string& key : large) {
    const bool at_rest = dirty_.heard() && !dirty_.keys().contains(key);
    if (at_rest || !busy_.insert(key).second) continue;
    report_->Warn(fmt::format(
        "{} changes faster than it is copied, so it is copied in the pause, which adds about "
        "{:.1f} s",
        KeyName(db, key), static_cast<double>(took_ns) / 1e9 / static_cast<double>(large.size())));
  }
}

Status ScanFeed::UpdateLibraries() {
  if (!context_.lists_libraries) return {};
  KIWI_ASSIGN_OR_RETURN(Libraries wanted, FunctionLibraries(server_, "the source"));
  if (wanted == libraries_) return {};
  ++changes_;
  const Libraries old = std::exchange(libraries_, std::move(wanted));
  // Delete all old versions first, because a function may have moved to another library.
  for (const auto& [name, code] : old) {
    KIWI_RETURN_IF_ERROR(target_->ChangeFunctions({"FUNCTION", "DELETE", name}));
  }
  for (const auto& [name, code] : libraries_) {
    KIWI_RETURN_IF_ERROR(target_->ChangeFunctions({"FUNCTION", "LOAD", code}));
  }
  return {};
}

}  // namespace

std::unique_ptr<Feed> MakeScanFeed(const FeedContext& context, const KeyReadOptions& reads) {
  return std::make_unique<ScanFeed>(context, reads);
}

}  // namespace kiwi::ctl
