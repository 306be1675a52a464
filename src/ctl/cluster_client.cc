#include "ctl/cluster_client.h"

#include <spdlog/fmt/fmt.h>
#include <sys/socket.h>

#include <algorithm>
#include <chrono>
#include <future>
#include <utility>

#include "base/mutex.h"
#include "base/process.h"
#include "config/command_line.h"
#include "config/secret.h"
#include "ctl/member.h"
#include "ctl/output.h"

namespace kiwi::ctl {

// --- credentials ---

Result<std::string> FindPassword(const std::string& given, const std::string& file) {
  // ReadSecretVariable also hides the variable from the process list, so always read both
  // variables, even if neither is needed.
  const std::string own = ReadSecretVariable("KIWI_CTL_PASSWORD");
  const std::string of_redis_cli = ReadSecretVariable("REDISCLI_AUTH");
  if (!given.empty()) return given;
  if (file.empty()) return own.empty() ? of_redis_cli : own;
  return ReadPasswordFile(file);
}

Result<std::string> ReadPasswordFile(const std::string& file) {
  return config::ReadSingleSecret(file);
}

void FollowPasswordFile(const std::string& file, client::ConnectOptions* connect) {
  connect->read_passwords = [file, mu = std::make_shared<Mutex>(),
                             known = std::make_shared<std::vector<std::string>>(
                                 1, connect->password)]() -> Result<std::vector<std::string>> {
    MutexLock lock(*mu);
    KIWI_ASSIGN_OR_RETURN(const std::string password, ReadPasswordFile(file));
    if (password != known->front()) *known = {password, known->front()};
    return *known;
  };
}

tls::ContextOptions ContextOptionsOf(const TlsFlags& flags) {
  const tls::KeyPair own = {.cert_file = flags.cert,
                            .key_file = flags.key.empty() ? flags.cert : flags.key,
                            .key_password = ReadSecretVariable("KIWI_CTL_KEY_PASS")};
  return {.client = own, .ca_cert_file = flags.cacert, .verify_server = !flags.insecure};
}

Status EnableTls(const TlsFlags& flags, client::ConnectOptions* connect) {
  KIWI_ASSIGN_OR_RETURN(connect->tls, tls::Context::Load(ContextOptionsOf(flags)));
  connect->server_name = flags.sni;
  return {};
}

std::vector<std::string> MaskPasswords(std::vector<std::string> args) {
  bool follows_option = false;
  for (std::string& arg : args) {
    const size_t equals = arg.find('=');
    const std::string name = arg.substr(0, equals);
    const bool secret = name == "-a" || name == "--password" || name == "--key-command";
    const size_t scheme_end = arg.find("://");
    const size_t at = arg.rfind('@');
    if (follows_option) {
      arg = kMaskedArgument;
    } else if (arg.starts_with("-a") && arg != "-a") {  // The value may follow without a space.
      arg.replace(2, arg.size(), kMaskedArgument);
    } else if (secret && equals != std::string::npos) {
      arg.replace(equals + 1, arg.size(), kMaskedArgument);
    } else if (at != std::string::npos && scheme_end < at) {
      arg.replace(scheme_end + 3, at - scheme_end - 3, kMaskedArgument);
    }
    follows_option = !follows_option && secret && equals == std::string::npos;
  }
  return args;
}

// --- finding a node ---

namespace {

constexpr int64_t kAskMs = 2000;
// Once the backoff has grown this long, after most of a second, the reason for retrying is printed.
constexpr int64_t kExplainAtBackoffMs = 800;

bool IsRetryable(const Value& reply) {
  const std::string_view code = reply.error_code();
  return code == "NOTLEADER" || code == "TRYAGAIN" || code == "LOADING";
}

Status OutcomeUnknown(const Status& broken) {
  if (broken.code() != StatusCode::kNetwork) return broken;  // The server has read no command.
  return {StatusCode::kUnknownOutcome, std::string(broken.message()) +
                                           "; it is not known whether the command took effect: see "
                                           "kiwi-ctl status"};
}

std::string ExplainMissingLeader(const Value& status) {
  const std::string node = "node " + MemberLabel(status, status["node_id"]);
  if (status["state"].text != "serving") return node + " is " + status["write_fault"].text;
  const std::string& leader = status["leader_id"].text;
  if (leader.empty() || leader == "0") return node + " answers, but knows no leader";
  return node + " answers, but the leader, node " + MemberLabel(status, status["leader_id"]) +
         ", cannot be reached from here";
}

// Returns a connection to the node, with its RAFT.STATUS in `proof`.
Result<MemberConnection> ConnectForStatus(const Member& node, const client::ConnectOptions& connect,
                                          int64_t timeout_ms) {
  KIWI_ASSIGN_OR_RETURN(MemberConnection connection, ConnectToMember(node, connect, timeout_ms));
  if (connection.proof.list) return connection;
  KIWI_ASSIGN_OR_RETURN(connection.proof, connection.client->Command({"RAFT.STATUS"}));
  if (connection.proof.error_code() == "NOAUTH")
    connection.proof.text += " Pass --password-file, or set KIWI_CTL_PASSWORD.";
  if (connection.proof.error) return RefusalBy(node.address, connection.proof);
  return connection;
}

// Appends to *nodes the members that a RAFT.STATUS reply lists, skipping the reply's sender and
// duplicates.
void AddOtherMembers(const Value& status, std::vector<Member>* nodes) {
  for (Member& member : OtherMembers(status)) {
    const auto covers = [&member](const Member& node) {
      return node.address == member.address &&
             (node.identity == ServerIdentity() || node.identity == member.identity);
    };
    if (member.address.port != 0 && std::ranges::none_of(*nodes, covers)) {
      nodes->push_back(std::move(member));
    }
  }
}

}  // namespace

std::string CtlCommand(const ClusterClientOptions& options, const std::vector<Address>& nodes) {
  std::vector<std::string> words = options.login_flags;
  words.insert(words.begin(), "kiwi-ctl");
  for (const Address& node : nodes) words.insert(words.end(), {"--node", node.ToString()});
  return ShellCommand(words);
}

std::string NameCluster(const Value& status) {
  const std::string& leader = status["leader_address"].text;
  return "cluster " + status["cluster_id"].text + (leader.empty() ? "" : " at " + leader);
}

Status ErrorOf(const Value& reply) {
  return {
      reply.error_code() == "UNKNOWN" ? StatusCode::kUnknownOutcome : StatusCode::kInvalidArgument,
      reply.text};
}

Result<Value> AskNode(const Address& node, const client::ConnectOptions& connect,
                      int64_t timeout_ms, const std::vector<std::string>& command) {
  KIWI_ASSIGN_OR_RETURN(const auto client, Client::Connect(node, connect, timeout_ms));
  return client->Command(command);
}

Result<Value> SendSlowCommand(Client* client, const std::vector<std::string>& command,
                              FunctionRef<Result<Value>()> ask_status) {
  client->SetTimeout(0);  // no limit
  std::future<Result<Value>> pending =
      std::async(std::launch::async, [&] { return client->Command(command); });
  const auto arrives_in = [&pending](int64_t ms) {
    return pending.wait_for(std::chrono::milliseconds(ms)) == std::future_status::ready;
  };
  while (!arrives_in(kSlowReplyMs)) {
    const Result<Value> status = ask_status();
    if ((status.ok() && (*status)["checkpoint_running"].text == "yes") || arrives_in(kAskMs))
      continue;
    shutdown(client->fd(), SHUT_RDWR);  // Ends the pending command.
    return Status(StatusCode::kNetwork, "the node neither replies nor writes a checkpoint");
  }
  client->SetTimeout(kSlowReplyMs);
  return pending.get();
}

void AddMemberAddresses(const Value& status, std::vector<Address>* nodes) {
  for (const Value& member : status["members"].items) {
    const Result<Address> address = ParseAddress(member["client_address"].text);
    if (address.ok() && std::ranges::count(*nodes, *address) == 0) nodes->push_back(*address);
  }
}

void ClusterClient::Pin(const Value& status) {
  cluster_id_ = status["cluster_id"].text;
  options_.shard = static_cast<uint64_t>(status["shard"].number());
  if (answered_) options_.nodes = {*answered_};
}

int64_t ClusterClient::LeftMs(int64_t deadline_ns) const {
  return std::max<int64_t>(0, (deadline_ns - clock_->MonotonicNs()) / 1'000'000);
}

bool ClusterClient::BackOff(int64_t deadline_ns, ::kiwi::Status* why) {
  const int64_t left_ms = LeftMs(deadline_ns);
  if (left_ms == 0 && why->code() == StatusCode::kNetwork && !previous_error_.ok()) {
    // The last attempt may have timed out only because the deadline was near, so the previous error
    // is more informative.
    *why = previous_error_;
  }
  if (why->code() == StatusCode::kInvalidArgument || left_ms == 0) return false;
  previous_error_ = *why;
  const int64_t pause_ms = backoff_.NextMs();
  if (pause_ms >= kExplainAtBackoffMs && !std::exchange(explained_, true)) {
    PrintNote(fmt::format("{}; trying again for {} s (--timeout)", why->message(),
                          (left_ms + 999) / 1000));
  }
  runtime::Pause(std::min(pause_ms, left_ms) * 1ms);
  return true;
}

Result<ClusterClient::Leader> ClusterClient::FindLeader(int64_t deadline_ns, Value* follower) {
  std::vector<Member> nodes;
  nodes.reserve(options_.nodes.size());
  for (const Address& named : options_.nodes) nodes.push_back({.address = named});
  ::kiwi::Status last;
  ::kiwi::Status refused;  // A permanent error, such as a wrong password.
  for (size_t i = 0; i < nodes.size(); ++i) {
    const int64_t left_ms = std::max<int64_t>(1, std::min(kAskMs, LeftMs(deadline_ns)));
    Result<MemberConnection> node = ConnectForStatus(nodes[i], options_.connect, left_ms);
    if (!node.ok()) {
      last = node.status();
      if (last.code() == StatusCode::kInvalidArgument) refused = last;
      continue;
    }
    if (!cluster_id_.empty() && node->proof["cluster_id"].text != cluster_id_) {
      last = {StatusCode::kMismatch, "another cluster answers at " + nodes[i].address.ToString()};
      continue;
    }
    // Skip the nodes of other shards. A node that has not joined a shard yet reports shard 0.
    if (const auto shard = static_cast<uint64_t>(node->proof["shard"].number());
        options_.shard != 0 && shard != 0 && shard != options_.shard) {
      last = {StatusCode::kMismatch,
              "another shard answers at its address " + nodes[i].address.ToString()};
      continue;
    }
    if (node->proof["role"].text == "leader") {
      // Give the caller's command all the remaining time, because a membership change may need it.
      node->client->SetTimeout(std::max<int64_t>(kAskMs, LeftMs(deadline_ns)));
      return Leader{std::move(node->client), std::move(node->proof)};
    }
    AddOtherMembers(node->proof, &nodes);
    *follower = std::move(node->proof);
  }
  if (!refused.ok()) return refused;
  if (!follower->list) return last;
  return ::kiwi::Status(
      StatusCode::kNotLeader,
      ExplainMissingLeader(*follower) + (last.ok() ? "" : "; " + std::string(last.message())));
}

Result<Value> ClusterClient::Status(bool any) {
  const int64_t deadline_ns = clock_->MonotonicNs() + options_.timeout_ms * 1'000'000;
  // With `any`, wait only briefly for a leader: a cluster without a quorum may never elect one, and
  // a follower's status is still useful.
  const int64_t patience_ns =
      clock_->MonotonicNs() + std::min<int64_t>(options_.timeout_ms, 3000) * 1'000'000;
  Value follower;  // Kept across attempts, because the last one may have no time left.
  while (true) {
    Result<Leader> leader = FindLeader(deadline_ns, &follower);
    if (leader.ok()) return std::move(leader->status);
    const bool has_fallback = any && follower.list;
    ::kiwi::Status why = leader.status();
    if ((has_fallback && LeftMs(patience_ns) == 0) || !BackOff(deadline_ns, &why))
      return has_fallback ? Result<Value>(follower) : why;
  }
}

Result<Value> ClusterClient::SendToLeader(const std::vector<std::string>& command) {
  const int64_t deadline_ns = clock_->MonotonicNs() + options_.timeout_ms * 1'000'000;
  while (true) {
    Value follower;
    Result<Leader> leader = FindLeader(deadline_ns, &follower);
    ::kiwi::Status why = leader.status();
    if (leader.ok()) {
      Result<Value> reply = leader->client->Command(command);
      if (!reply.ok()) {
        return OutcomeUnknown(reply.status());
      }
      if (!IsRetryable(*reply)) return reply;
      why = ::kiwi::Status(StatusCode::kBusy, reply->text);
    }
    if (!BackOff(deadline_ns, &why)) return why;
  }
}

Result<std::unique_ptr<Client>> ClusterClient::ConnectToLeader() {
  const int64_t deadline_ns = clock_->MonotonicNs() + options_.timeout_ms * 1'000'000;
  while (true) {
    Value follower;
    Result<Leader> leader = FindLeader(deadline_ns, &follower);
    if (leader.ok()) return std::move(leader->client);
    ::kiwi::Status why = leader.status();
    if (!BackOff(deadline_ns, &why)) return why;
  }
}

Result<Value> ClusterClient::SendToAny(const std::vector<std::string>& command,
                                       std::unique_ptr<Client>* connection) {
  const int64_t deadline_ns = clock_->MonotonicNs() + options_.timeout_ms * 1'000'000;
  while (true) {
    ::kiwi::Status last(StatusCode::kInvalidArgument, "no node was named");
    for (const Address& node : options_.nodes) {
      Result<std::unique_ptr<Client>> client =
          Client::Connect(node, options_.connect, std::max<int64_t>(1, LeftMs(deadline_ns)));
      if (client.ok()) {
        const auto ask_status = [&] {
          return AskNode(node, options_.connect, options_.timeout_ms, {"RAFT.STATUS"});
        };
        Result<Value> reply = connection != nullptr
                                  ? SendSlowCommand(client->get(), command, ask_status)
                                  : (*client)->Command(command);
        if (!reply.ok())
          return connection != nullptr ? reply.status() : OutcomeUnknown(reply.status());
        if (!IsRetryable(*reply)) {
          if (connection != nullptr) *connection = std::move(*client);
          answered_ = node;
          return reply;
        }
        last = ::kiwi::Status(StatusCode::kBusy, reply->text);
        continue;
      }
      last = client.status();
    }
    if (!BackOff(deadline_ns, &last)) return last;
  }
}

}  // namespace kiwi::ctl
