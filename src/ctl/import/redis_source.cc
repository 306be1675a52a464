#include "ctl/import/redis_source.h"

#include <poll.h>

#include <algorithm>
#include <array>
#include <chrono>
#include <thread>
#include <utility>

#include "base/numbers.h"
#include "base/process.h"
#include "ctl/import/pipeline.h"

namespace kiwi::ctl {
namespace {

using client::Client;
using client::Value;

constexpr int64_t kReplyMs = 10'000;
constexpr int kSilenceMs = 60'000;         // a master says something every ten seconds
constexpr int kKiwiSilenceMs = 3'600'000;  // Kiwi says nothing while it writes the file.
constexpr size_t kMarkBytes = 40;
constexpr size_t kReadBytes = size_t{256} << 10;

Status Refused(const std::string& what, const std::string& why) {
  return {StatusCode::kInvalidArgument, "the source refused " + what + ": " + why};
}

// "%40" is "@".
std::string DecodePercent(std::string_view text) {
  std::string out;
  for (size_t i = 0; i < text.size(); ++i) {
    int code = 0;
    if (text[i] == '%' && i + 2 < text.size() &&
        std::from_chars(text.data() + i + 1, text.data() + i + 3, code, 16).ptr ==
            text.data() + i + 3) {
      out += static_cast<char>(code);
      i += 2;
    } else {
      out += text[i];
    }
  }
  return out;
}

std::vector<std::string> Words(const std::string& line) {
  std::vector<std::string> words(1);
  for (const char c : line) {
    if (c == ' ') {
      words.emplace_back();
    } else {
      words.back() += c;
    }
  }
  return words;
}

}  // namespace

Result<SourceAddress> ParseSource(const std::string& url, client::ConnectOptions connect) {
  const std::string scheme = url.substr(0, url.find("://") + 3);
  if (scheme != (connect.tls != nullptr ? "rediss://" : "redis://")) {
    return Status(StatusCode::kInvalidArgument,
                  scheme + " is not supported; use redis://, or rediss:// for TLS");
  }
  std::string rest = url.substr(scheme.size());
  while (rest.ends_with('/')) rest.pop_back();
  SourceAddress source{.address = {}, .connect = std::move(connect)};
  if (const size_t at = rest.rfind('@'); at != std::string::npos) {
    const size_t colon = std::min(rest.find(':'), at);
    source.connect.user = DecodePercent(std::string_view(rest).substr(0, colon));
    if (colon < at)
      source.connect.password =
          DecodePercent(std::string_view(rest).substr(colon + 1, at - colon - 1));
    rest.erase(0, at + 1);
  }
  if (source.connect.password.empty()) {
    source.connect.password = ReadSecretVariable("KIWI_IMPORT_AUTH");
  }
  if (rest.find(':', rest.rfind(']') == std::string::npos ? 0 : rest.rfind(']')) ==
      std::string::npos)
    rest += ":6379";
  KIWI_ASSIGN_OR_RETURN(source.address, ParseAddress(rest));
  return source;
}

Status RedisSource::Connect(std::unique_ptr<Client>* client) const {
  KIWI_ASSIGN_OR_RETURN(
      MemberConnection connection,
      ConnectToMember({source_.address, source_.identity}, source_.connect, kReplyMs));
  KIWI_RETURN_IF_ERROR(
      connection.client->Command({"CLIENT", "SETNAME", kImportClientName}).status());
  *client = std::move(connection.client);
  return {};
}

Status RedisSource::ConnectAsReplica() {
  // The first connection has served for the checks, so a source needs to accept only one.
  if (client_ == nullptr && asking_ != nullptr) {
    client_ = std::move(asking_);
  } else {
    KIWI_RETURN_IF_ERROR(Connect(&client_));
  }
  KIWI_ASSIGN_OR_RETURN(const Value pong, client_->Command({"PING"}));
  if (pong.error) return Refused("PING", pong.text);
  // We announce no port, so Sentinels and the fence leave this replica alone. Old versions do not know these
  // options, and need none of them.
  // Valkey sends hash fields that expire only to replicas of version 9.
  KIWI_RETURN_IF_ERROR(client_->Command({"REPLCONF", "version", "9.1.0"}).status());
  return client_->Command({"REPLCONF", "capa", "eof", "capa", "psync2"}).status();
}

// Empty lines come before, while the master prepares the data.
Result<std::string> RedisSource::ReadLine() {
  while (true) {
    const size_t end = received_.find('\n');
    if (end != std::string::npos) {
      std::string line = received_.substr(0, end);
      received_.erase(0, end + 1);
      if (line.ends_with('\r')) line.pop_back();
      if (!line.empty()) return line;
      if (on_wait_) on_wait_();
      continue;
    }
    std::array<char, 1024> bytes;
    const std::string before = std::exchange(received_, {});
    KIWI_ASSIGN_OR_RETURN(const size_t n, Read(bytes.data(), bytes.size()));
    received_ = before + std::string(bytes.data(), n);
    if (n == 0) return Status(StatusCode::kNetwork, "the source closed the connection");
  }
}

Result<std::string> RedisSource::AskToSynchronize(const std::string& id,
                                                  const std::string& offset) {
  received_.clear();
  std::string request;
  AppendCommand({"PSYNC", id, offset}, &request);
  KIWI_RETURN_IF_ERROR(Write(request));
  KIWI_ASSIGN_OR_RETURN(std::string line, ReadLine());
  if (line.starts_with('-') && !line.starts_with("-ERR unknown command")) {
    return Refused("PSYNC", line.substr(1));
  }
  return line;
}

Status RedisSource::Synchronize(bool only_data) {
  KIWI_RETURN_IF_ERROR(ConnectAsReplica());
  // So that the master keeps no changes for us. Known since Redis 6.2.
  only_data_ = only_data;
  if (only_data) KIWI_RETURN_IF_ERROR(client_->Command({"REPLCONF", "rdb-only", "1"}).status());
  KIWI_ASSIGN_OR_RETURN(std::string line, AskToSynchronize("?", "-1"));
  if (line.starts_with('-')) {  // Redis 2.6
    acknowledges_ = false;
    KIWI_RETURN_IF_ERROR(Write("SYNC\r\n"));
  } else {
    const std::vector<std::string> words = Words(line);
    if (words.size() != 3 || words[0] != "+FULLRESYNC" || !ParseUint64(words[2], &begin_)) {
      return Refused("PSYNC", line);
    }
    replication_id_ = words[1];
  }
  KIWI_ASSIGN_OR_RETURN(line, ReadLine());
  if (line.starts_with("$EOF:") && line.size() == 5 + kMarkBytes) {
    end_mark_ = line.substr(5);
  } else if (!line.starts_with('$') || !ParseUint64(line.substr(1), &file_bytes_)) {
    return Refused("to send its data", line);
  }
  return {};
}

Result<size_t> RedisSource::Read(char* out, size_t size) {
  if (!received_.empty()) {
    const size_t n = received_.copy(out, size);
    received_.erase(0, n);
    return n;
  }
  while (true) {
    KIWI_ASSIGN_OR_RETURN(const std::optional<size_t> n, client_->ReadSome(out, size));
    if (n) return *n;
    pollfd ready = {fd(), POLLIN, 0};
    if (poll(&ready, 1, is_kiwi() ? kKiwiSilenceMs : kSilenceMs) == 0) {
      return Status(StatusCode::kNetwork, "the source has stopped sending");
    }
  }
}

Status RedisSource::EndFile(uint64_t file_bytes, std::string_view rest) {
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
  if (mark != end_mark_) return {StatusCode::kCorruption, "something else follows the data"};
  commands_.Feed(std::exchange(received_, {}));
  return {};
}

Result<bool> RedisSource::NextCommand(std::vector<std::string>* args) {
  while (true) {
    KIWI_ASSIGN_OR_RETURN(const bool complete, commands_.Next(args));
    if (complete) return true;
    std::string bytes(kReadBytes, '\0');
    KIWI_ASSIGN_OR_RETURN(const std::optional<size_t> n,
                          client_->ReadSome(bytes.data(), bytes.size()));
    if (!n) return false;
    if (*n == 0) return Status(StatusCode::kNetwork, "the source closed the connection");
    commands_.Feed(std::string_view(bytes).substr(0, *n));
  }
}

Status RedisSource::Resume() {
  begin_ = offset();
  commands_ = {};
  KIWI_RETURN_IF_ERROR(ConnectAsReplica());
  KIWI_ASSIGN_OR_RETURN(const std::string line,
                        AskToSynchronize(replication_id_, std::to_string(begin_ + 1)));
  const std::vector<std::string> words = Words(line);
  if (words[0] != "+CONTINUE") {
    return {StatusCode::kAborted,
            "the source no longer has the changes since the connection broke (repl-backlog-size): "
            "start "
            "the import again, with --flush"};
  }
  if (words.size() > 1) replication_id_ = words[1];
  commands_.Feed(std::exchange(received_, {}));
  return {};
}

Status RedisSource::Write(std::string_view bytes) { return client_->Write(bytes); }

// What cannot be written shows when we read.
void RedisSource::Acknowledge(uint64_t offset) {
  if (!acknowledges_) return;
  std::string ack;
  AppendCommand({"REPLCONF", "ACK", std::to_string(offset)}, &ack);
  (void)Write(ack);
}

// A master that sends only data closes the connection behind them. What we wrote then would reset it, and the data
// that we have not read yet would be lost.
void RedisSource::SendNewline() {
  if (client_ != nullptr && !only_data_) (void)Write("\n");
}

Result<std::string> RedisSource::RecognizeKiwi() {
  KIWI_ASSIGN_OR_RETURN(const Value status, RaftStatus());
  members_ = std::max<size_t>(status["members"].items.size(), 1);
  source_.identity = KiwiIdentity(status);
  return ClusterFingerprint(status);
}

Result<Value> RedisSource::RaftStatus() {
  KIWI_ASSIGN_OR_RETURN(Value status, Ask(0, {"RAFT.STATUS"}));
  if (status.error) return Refused("RAFT.STATUS", status.text);
  return status;
}

Result<Replies> RedisSource::AskAll(uint64_t db, const std::vector<Command>& commands) {
  constexpr int kAttempts = 20;  // Before each refusal, a node of Kiwi waits for a leader.
  for (int attempt = 1;; ++attempt) {
    KIWI_ASSIGN_OR_RETURN(Replies replies, AskOnce(db, commands));
    const auto refused = std::ranges::find_if(replies, [](const Value& reply) {
      return reply.error && (reply.text.starts_with("LOADING") || reply.text.starts_with("BUSY "));
    });
    if (refused == replies.end()) return replies;
    if (attempt == kAttempts) {
      return Status(StatusCode::kUnavailable, "the source does not serve: " + refused->text);
    }
    std::this_thread::sleep_for(std::chrono::milliseconds(200));
  }
}

Result<Replies> RedisSource::AskOnce(uint64_t db, const std::vector<Command>& commands) {
  if (asking_ == nullptr) {
    std::unique_ptr<Client> client;
    KIWI_RETURN_IF_ERROR(Connect(&client));
    asking_ = std::move(client);
    asking_db_ = 0;
  }
  Result<Replies> replies = AskInDatabase(asking_.get(), &asking_db_, db, commands);
  if (!replies.ok()) asking_ = nullptr;
  return replies;
}

// The connection keeps its consistency, so the comparison does not read stale data either.
Status RedisSource::AwaitCluster() {
  KIWI_ASSIGN_OR_RETURN(const Replies replies,
                        AskAll(0, {{"CLIENT", "CONSISTENCY", "LINEARIZABLE"}, {"DBSIZE"}}));
  const auto refused = std::ranges::find_if(replies, &Value::error);
  if (refused == replies.end()) return {};
  return {StatusCode::kUnavailable, "the source refuses a linearizable read: " + refused->text};
}

Result<uint64_t> RedisSource::MasterOffset() {
  if (!acknowledges_) {
    return Status(StatusCode::kInvalidArgument,
                  "this version of Redis reports no replication offset");
  }
  if (is_kiwi()) KIWI_RETURN_IF_ERROR(AwaitCluster());
  KIWI_ASSIGN_OR_RETURN(const Value info, Ask(0, {"INFO", "replication"}));
  uint64_t offset = 0;
  if (!ParseUint64(InfoField(info.text, "master_repl_offset"), &offset)) {
    return Status(StatusCode::kInvalidArgument,
                  "cannot read the replication offset of the source: " + info.text.substr(0, 100));
  }
  return offset;
}

}  // namespace kiwi::ctl
