// The feed that acts as a replica: PSYNC yields an RDB file, and then every write as a command.
#include <poll.h>

#include <algorithm>
#include <array>
#include <optional>
#include <sstream>
#include <string>
#include <string_view>
#include <utility>

#include "backup/redis_commands.h"
#include "base/display.h"
#include "base/hash.h"
#include "base/numbers.h"
#include "base/text.h"
#include "ctl/import/feed.h"
#include "ctl/output.h"
#include "keyspace/rdb/format/file_reader.h"
#include "search/import/index_copier.h"

namespace kiwi::ctl {
namespace {

// --- The replication protocol ---

constexpr int kSilenceMs = 60'000;  // A master pings every ten seconds.
// A Kiwi source sends nothing while it writes the RDB file.
constexpr int kKiwiSilenceMs = 3'600'000;
constexpr int kPollMs = 200;
constexpr size_t kMarkBytes = 40;
constexpr size_t kFeedReadBytes = size_t{256} << 10;

Status Refused(const std::string& what, const std::string& why) {
  return {StatusCode::kInvalidArgument, "the source refused " + what + ": " + why};
}

// The replica's end of a replication link. All methods return kNetwork if the connection breaks.
class ReplicationStream {
 public:
  // `on_wait` runs about once a second while the master prepares its data. *stop ends the wait for
  // the data.
  ReplicationStream(SourceServer* server, const std::atomic<bool>* stop,
                    std::function<void()> on_wait)
      : server_(server), stop_(stop), on_wait_(std::move(on_wait)) {}

  // Requests a full synchronization; Read then returns the RDB file. If `only_data` is true, no
  // command stream follows the file. If the server will never allow PSYNC, sets *refusal instead.
  Status Synchronize(bool only_data, std::string* refusal);
  // Reads the next bytes of the RDB file, and blocks until some arrive. May read past the end of
  // the file.
  Result<size_t> Read(char* out, size_t size);
  // Ends the transfer of the RDB file. `rest` holds the bytes that Read returned past the end of
  // the file.
  Status EndFile(uint64_t file_bytes, std::string_view rest);

  // Stores the next command in *args. Returns false if none has arrived yet, in which case the
  // caller should poll fd().
  Result<bool> NextCommand(Command* args);
  // Reconnects, and continues after the last command. Returns kAborted if the master's backlog is
  // too short.
  Status Resume();
  // Tells the master that Kiwi has executed the stream up to `offset`.
  void Acknowledge(uint64_t offset);
  // Keeps the master from timing out the link.
  void SendNewline();

  int fd() const { return client_->fd(); }
  // Returns the offset that the master has reached. Fails if another server answers in its place.
  Result<uint64_t> MasterOffset() const { return server_->MasterOffset(replication_id_); }
  // Returns the replication offset at the end of the last command taken.
  uint64_t offset() const { return begin_ + commands_.bytes(); }

 private:
  Status Connect();
  Result<std::string> ReadLine();
  // Returns the first line of the reply.
  Result<std::string> SendPsync(const std::string& id, const std::string& offset);

  SourceServer* const server_;
  const std::atomic<bool>* const stop_;
  const std::function<void()> on_wait_;
  std::unique_ptr<Client> client_;
  std::string received_;  // Bytes received, but not yet returned by Read.
  std::string end_mark_;  // The delimiter after the RDB file; empty if file_bytes_ is known.
  uint64_t file_bytes_ = 0;
  bool only_data_ = false;
  bool file_ended_ = false;
  std::string replication_id_;
  uint64_t begin_ = 0;  // Replication offset of the first byte of commands_.
  backup::CommandReader commands_;
};

Status ReplicationStream::Connect() {
  KIWI_ASSIGN_OR_RETURN(client_,
                        client_ == nullptr ? server_->TakeConnection() : server_->Connect());
  KIWI_ASSIGN_OR_RETURN(const Value pong, client_->Command({"PING"}));
  if (pong.error) return Refused("PING", pong.text);
  // Do not announce a listening port, so that no Sentinel can promote this connection. Announce
  // version 9, because Valkey sends expiring hash fields only to such replicas. Ignore error
  // replies: old servers reject these options, and do not need them.
  KIWI_RETURN_IF_ERROR(client_->Command({"REPLCONF", "version", "9.1.0"}).status());
  return client_->Command({"REPLCONF", "capa", "eof", "capa", "psync2"}).status();
}

// Skips the empty lines that the master sends while it prepares the data.
Result<std::string> ReplicationStream::ReadLine() {
  while (true) {
    const size_t end = received_.find('\n');
    if (end != std::string::npos) {
      std::string line = received_.substr(0, end);
      received_.erase(0, end + 1);
      if (line.ends_with('\r')) line.pop_back();
      if (!line.empty()) return line;
      on_wait_();
      continue;
    }
    std::array<char, 1024> bytes;
    const std::string before = std::exchange(received_, {});
    KIWI_ASSIGN_OR_RETURN(const size_t n, Read(bytes.data(), bytes.size()));
    received_ = before + std::string(bytes.data(), n);
    if (n == 0) return Status(StatusCode::kNetwork, "the source closed the connection");
  }
}

Result<std::string> ReplicationStream::SendPsync(const std::string& id, const std::string& offset) {
  received_.clear();
  std::string request;
  AppendCommand({"PSYNC", id, offset}, &request);
  KIWI_RETURN_IF_ERROR(client_->Write(request));
  return ReadLine();
}

Status ReplicationStream::Synchronize(bool only_data, std::string* refusal) {
  KIWI_RETURN_IF_ERROR(Connect());
  only_data_ = only_data;
  // rdb-only (Redis 6.2 and later) keeps the master from buffering a command stream for this
  // replica.
  if (only_data) KIWI_RETURN_IF_ERROR(client_->Command({"REPLCONF", "rdb-only", "1"}).status());
  KIWI_ASSIGN_OR_RETURN(std::string line, SendPsync("?", "-1"));
  // Only ERR and NOPERM count as a refusal of PSYNC. Other errors, such as LOADING and
  // NOMASTERLINK, mean that the server's data are incomplete.
  if (line.starts_with("-ERR ") || line.starts_with("-NOPERM ")) {
    *refusal = line.substr(1);
    return {};
  }
  std::string answer;
  if (!(std::istringstream(line) >> answer >> replication_id_ >> begin_) ||
      answer != "+FULLRESYNC") {
    return Refused("PSYNC", line.substr(1));
  }
  KIWI_ASSIGN_OR_RETURN(line, ReadLine());
  if (line.starts_with("$EOF:") && line.size() == 5 + kMarkBytes) {
    end_mark_ = line.substr(5);
  } else if (!line.starts_with('$') || !ParseUint64(line.substr(1), &file_bytes_)) {
    return Refused("to send its data", line);
  }
  return {};
}

Result<size_t> ReplicationStream::Read(char* out, size_t size) {
  if (!received_.empty()) {
    const size_t n = received_.copy(out, size);
    received_.erase(0, n);
    return n;
  }
  const int silence_ms = server_->is_kiwi() ? kKiwiSilenceMs : kSilenceMs;
  for (int silent_ms = 0; silent_ms < silence_ms;) {
    if (*stop_ && !file_ended_)
      return Status(StatusCode::kAborted, "stopped before all data arrived");
    KIWI_ASSIGN_OR_RETURN(const std::optional<size_t> n, client_->ReadSome(out, size));
    if (n) return *n;
    if (pollfd ready = {fd(), POLLIN, 0}; poll(&ready, 1, kPollMs) == 0) silent_ms += kPollMs;
  }
  return Status(StatusCode::kNetwork, "the source has stopped sending");
}

Status ReplicationStream::EndFile(uint64_t file_bytes, std::string_view rest) {
  file_ended_ = true;
  received_.insert(0, rest);
  if (end_mark_.empty() && file_bytes != file_bytes_) {
    return {StatusCode::kCorruption, "the source announced " + std::to_string(file_bytes_) +
                                         " bytes of data, which ended after " +
                                         std::to_string(file_bytes)};
  }
  std::string mark(end_mark_.size(), '\0');
  for (size_t at = 0; at < mark.size();) {
    KIWI_ASSIGN_OR_RETURN(const size_t n, Read(mark.data() + at, mark.size() - at));
    if (n == 0)
      return {StatusCode::kNetwork, "the source closed the connection before the end of its data"};
    at += n;
  }
  if (mark != end_mark_)
    return {StatusCode::kCorruption, "the data is not followed by the expected end mark"};
  commands_.Feed(std::exchange(received_, {}));
  return {};
}

Result<bool> ReplicationStream::NextCommand(Command* args) {
  while (true) {
    KIWI_ASSIGN_OR_RETURN(const bool complete, commands_.Next(args));
    if (complete) return true;
    std::string bytes(kFeedReadBytes, '\0');
    KIWI_ASSIGN_OR_RETURN(const std::optional<size_t> n,
                          client_->ReadSome(bytes.data(), bytes.size()));
    if (!n) return false;
    if (*n == 0) return Status(StatusCode::kNetwork, "the source closed the connection");
    commands_.Feed(std::string_view(bytes).substr(0, *n));
  }
}

Status ReplicationStream::Resume() {
  begin_ = offset();
  commands_ = {};
  KIWI_RETURN_IF_ERROR(Connect());
  KIWI_ASSIGN_OR_RETURN(const std::string line,
                        SendPsync(replication_id_, std::to_string(begin_ + 1)));
  if (line.starts_with('-')) return Refused("PSYNC", line.substr(1));
  if (!line.starts_with("+CONTINUE")) {
    return {StatusCode::kAborted,
            "the source no longer has the changes since the connection broke (repl-backlog-size): "
            "start the import again, with --flush"};
  }
  if (const size_t at = line.find(' '); at != line.npos) replication_id_ = line.substr(at + 1);
  commands_.Feed(std::exchange(received_, {}));
  return {};
}

void ReplicationStream::Acknowledge(uint64_t offset) {
  std::string ack;
  AppendCommand({"REPLCONF", "ACK", std::to_string(offset)}, &ack);
  (void)client_->Write(ack);  // The next read reports a broken connection.
}

// Sends nothing in rdb-only mode, where the master closes the connection after the RDB file. A
// write would then reset the connection, and discard the bytes that have not been read yet.
void ReplicationStream::SendNewline() {
  if (!only_data_) (void)client_->Write("\n");
}

// --- The feed ---

constexpr int64_t kSecondNs = 1'000'000'000;
// CatchUp fails if the source still has changes to send, but is silent for this long.
constexpr int64_t kStalledNs = 30 * kSecondNs;
constexpr int kLateWritesSilenceMs = 10'000;

bool ChangesData(const Command& command) {
  constexpr std::array<std::string_view, 7> kOthers = {"ping", "replconf", "select",  "multi",
                                                       "exec", "publish",  "spublish"};
  return std::ranges::none_of(
      kOthers, [&command](std::string_view name) { return EqualsLower(command[0], name); });
}

class ReplicaFeed final : public Feed {
 public:
  explicit ReplicaFeed(const FeedContext& context)
      : context_(context),
        server_(context.server),
        pipeline_(&context.target->pipeline()),
        replayer_(context.replayer),
        clock_(context.clock),
        stream_(context.server, context.stop, context.keep_alive) {}

  Status Open(std::string* refusal) {
    const bool follows = context_.options->forwards_changes();
    KIWI_RETURN_IF_ERROR(stream_.Synchronize(/*only_data=*/!follows, refusal));
    // Fail early if the master's replication offset cannot be read, because nothing else can prove
    // that Kiwi has caught up.
    return follows && refusal->empty() ? server_->MasterOffset().status() : Status();
  }

  Status Copy(FunctionRef<Status()> begin) override;
  Status Step(int64_t wait_ms) override;
  Status CatchUp() override;
  Status CatchUpFully() override;
  Status ReportLateWrites() override;
  void KeepAlive() override { stream_.SendNewline(); }

  bool close() const override { return close_; }
  uint64_t changes() const override { return changes_; }

 private:
  // Forwards the commands that have arrived, until the pipeline is full.
  Status ForwardAll();
  // Fails if the source server does not serve this slot. Importing a stale key from such a slot
  // would overwrite or delete the copy that clients see.
  Status CheckSlot(int slot) const;
  Status CountChange(const Command& command);
  // Returns true if the command only deletes keys or fields that are due to expire about now. Call
  // this before forwarding the command.
  Result<bool> IsExpiry(const Command& command);
  // Waits until Kiwi has executed all complete commands, and tells the source so.
  Status Acknowledge();
  // Prints the lag.
  void Report();
  void ReportWrite(const Command& command) const;

  const FeedContext context_;
  SourceServer* const server_;
  ShardedPipeline* const pipeline_;
  Replayer* const replayer_;
  Clock* const clock_;
  ReplicationStream stream_;
  std::optional<uint64_t> master_offset_;  // The replication offset that the source last reported.
  bool close_ = false;
  bool quiet_ = false;  // No write has come since CatchUpFully.
  uint64_t changes_ = 0;
  uint64_t settled_ = 0;  // The offset up to which Kiwi has executed the stream.
  int64_t reported_ns_ = 0;
  int64_t second_ns_ = 0;
};

Status ReplicaFeed::Copy(FunctionRef<Status()> begin) {
  rdb::FileReader reader([this](char* out, size_t size) { return stream_.Read(out, size); });
  rdb::FileEntry entry;
  Result<bool> more = reader.Next(&entry);
  if (more.ok()) KIWI_RETURN_IF_ERROR(begin());
  for (; more.ok() && *more; more = reader.Next(&entry)) {
    if (entry.kind == rdb::FileEntry::Kind::kKey)
      KIWI_RETURN_IF_ERROR(CheckSlot(KeySlot(entry.key)));
    KIWI_RETURN_IF_ERROR(context_.target->Add(std::exchange(entry, {})));
  }
  KIWI_RETURN_IF_ERROR(context_.target->Flush());
  KIWI_RETURN_IF_ERROR(more.status().WithContext("the data of the source"));
  // Start in the database that the RDB file names. If the source is a replica, it relays its
  // master's stream, which need not begin with a SELECT.
  replayer_->Reset(reader.stream_db());
  return stream_.EndFile(reader.offset(), reader.rest());
}

Status ReplicaFeed::Acknowledge() {
  KIWI_RETURN_IF_ERROR(pipeline_->Flush());
  if (!replayer_->in_transaction()) settled_ = stream_.offset();
  stream_.Acknowledge(settled_);
  return {};
}

Status ReplicaFeed::CatchUp() {
  Result<uint64_t> goal = stream_.MasterOffset();
  int64_t progress_ns = clock_->MonotonicNs();
  while (true) {
    const uint64_t before = stream_.offset();
    KIWI_RETURN_IF_ERROR(Step(10));
    if (goal.status().code() == StatusCode::kAborted) return goal.status();
    if (goal.status().code() == StatusCode::kInvalidArgument) {
      return {StatusCode::kAborted,
              "Kiwi may lack the last writes: " + std::string(goal.status().message())};
    }
    const int64_t now_ns = clock_->MonotonicNs();
    if (goal.ok() && (stream_.offset() != before || !pipeline_->idle())) progress_ns = now_ns;
    if (goal.ok() && stream_.offset() >= *goal && !replayer_->in_transaction()) break;
    if (now_ns - progress_ns > kStalledNs) {
      return {StatusCode::kAborted,
              "the source does not send its last changes, so Kiwi lacks them"};
    }
    if (!goal.ok()) goal = stream_.MasterOffset();
  }
  return pipeline_->Flush();
}

Status ReplicaFeed::CatchUpFully() {
  KIWI_RETURN_IF_ERROR(CatchUp());
  quiet_ = true;
  return {};
}

Status ReplicaFeed::Step(int64_t wait_ms) {
  const Status status = ForwardAll();
  if (status.code() == StatusCode::kNetwork) {
    KIWI_RETURN_IF_ERROR(pipeline_->Flush());
    return Reconnect(context_, status, [this]() -> Status {
      Status resumed = stream_.Resume();
      if (resumed.ok() || resumed.code() == StatusCode::kAborted) return resumed;
      return {StatusCode::kNetwork, std::string(resumed.message())};  // It may be loading.
    });
  }
  KIWI_RETURN_IF_ERROR(status);
  if (const int64_t now_ns = clock_->MonotonicNs(); now_ns - second_ns_ >= kSecondNs) {
    second_ns_ = now_ns;
    // After a diskless transfer, the stream starts only with the first acknowledgement.
    KIWI_RETURN_IF_ERROR(Acknowledge());
    Report();
  }
  return pipeline_->Pump(wait_ms, pipeline_->full() ? -1 : stream_.fd());
}

Status ReplicaFeed::ForwardAll() {
  // Limit the commands per call, so that a busy source cannot starve the caller.
  constexpr int kCommandsMax = 10'000;
  Command command;
  for (int i = 0; i < kCommandsMax && !pipeline_->full(); ++i) {
    KIWI_ASSIGN_OR_RETURN(const bool complete, stream_.NextCommand(&command));
    if (!complete) break;
    if (EqualsLower(command[0], "replconf")) {  // GETACK, for a client in WAIT.
      KIWI_RETURN_IF_ERROR(Acknowledge());
    } else {
      KIWI_RETURN_IF_ERROR(CheckSlot(SlotOf(command)));
      KIWI_RETURN_IF_ERROR(CountChange(command));
      if (search::ChangesDefinition(command[0])) continue;
      KIWI_RETURN_IF_ERROR(replayer_->Add(std::exchange(command, {})));
    }
  }
  return {};
}

Status ReplicaFeed::CheckSlot(int slot) const {
  if (slot < 0 || context_.slots.Contains(static_cast<uint16_t>(slot))) return {};
  return {StatusCode::kInvalidArgument,
          server_->address().address.ToString() + " has keys of slot " + std::to_string(slot) +
              ", which it does not serve: the source is migrating slots, or an aborted "
              "migration has left them there. CLUSTER GETKEYSINSLOT lists them"};
}

// Counts a write in changes_. While quiet_ is set, deletions caused by expiry do not count.
// Recognizing them costs a round trip to Kiwi, so it is done only while the feed has to prove that
// the source takes no writes.
Status ReplicaFeed::CountChange(const Command& command) {
  if (!ChangesData(command)) return {};
  if (quiet_) {
    KIWI_ASSIGN_OR_RETURN(quiet_, IsExpiry(command));
  }
  if (!quiet_) ++changes_;
  return {};
}

Result<bool> ReplicaFeed::IsExpiry(const Command& command) {
  if (command.size() < 2) return false;
  const uint64_t db = replayer_->db();
  if (EqualsLower(command[0], "del") || EqualsLower(command[0], "unlink")) {
    KIWI_ASSIGN_OR_RETURN(const auto keys,
                          ReadKeyStates(pipeline_, db, {command.begin() + 1, command.end()}));
    return std::ranges::all_of(keys, [this](const KeyState& key) {
      return Difference({}, key, clock_->WallMs()).empty();
    });
  }
  if (!EqualsLower(command[0], "hdel")) return false;
  Command question = {"HPEXPIRETIME", command[1], "FIELDS", std::to_string(command.size() - 2)};
  question.insert(question.end(), command.begin() + 2, command.end());
  KIWI_ASSIGN_OR_RETURN(const Value times, pipeline_->Ask(db, question));
  return times.list && std::ranges::all_of(times.items, [this](const Value& time) {
           return time.number() != -1 && time.number() <= clock_->WallMs() + kExpiryToleranceMs;
         });
}

void ReplicaFeed::Report() {
  const bool reached = master_offset_ && settled_ >= *master_offset_;
  const Result<uint64_t> offset = server_->MasterOffset();
  if (offset.ok()) master_offset_ = *offset;
  const bool was_close = std::exchange(close_, reached && offset.ok());
  if (close_ == was_close && second_ns_ - reported_ns_ < kFeedReportNs) return;
  reported_ns_ = second_ns_;
  std::string line = context_.label + std::to_string(replayer_->commands()) + " commands followed";
  if (!offset.ok()) {
    line += "; how many are left is unknown: " + std::string(offset.status().message());
  } else {
    line += ", " + std::to_string(*offset - std::min(*offset, settled_)) + " bytes behind";
    if (close_) line += ", less than a second";
  }
  PrintLine(line);
}

Status ReplicaFeed::ReportLateWrites() {
  const Address& address = server_->address().address;
  const Result<uint64_t> goal = stream_.MasterOffset();
  for (Command command;;) {
    const Result<bool> complete = stream_.NextCommand(&command);
    if (!complete.ok()) {
      const Status resumed = stream_.Resume();
      if (resumed.ok()) continue;
      if (resumed.code() == StatusCode::kAborted || (goal.ok() && stream_.offset() < *goal)) {
        return WritesUnknown(address, "cannot continue its replication stream");
      }
      return goal.status();
    }
    if (*complete) {
      if (ChangesData(command)) ReportWrite(command);
    } else if (!goal.ok() || stream_.offset() >= *goal) {
      stream_.Acknowledge(stream_.offset());
      return goal.status();
    } else if (pollfd ready = {stream_.fd(), POLLIN, 0};
               poll(&ready, 1, kLateWritesSilenceMs) == 0) {
      return WritesUnknown(address, "does not send its last changes");
    }
  }
}

void ReplicaFeed::ReportWrite(const Command& command) const {
  constexpr size_t kKeyBytesMax = 200;
  std::string what = QuoteText(command[0]);
  if (command.size() > 1) what += " " + QuoteText(command[1].substr(0, kKeyBytesMax));
  context_.report->Miss(what + " on " + server_->address().address.ToString(), kLateWrite);
}

}  // namespace

Result<std::unique_ptr<Feed>> OpenReplicaFeed(const FeedContext& context, std::string* refusal) {
  auto feed = std::make_unique<ReplicaFeed>(context);
  KIWI_RETURN_IF_ERROR(feed->Open(refusal));
  return std::unique_ptr<Feed>(refusal->empty() ? std::move(feed) : nullptr);
}

}  // namespace kiwi::ctl
