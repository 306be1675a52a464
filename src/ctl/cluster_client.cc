#include "ctl/cluster_client.h"

#include <algorithm>
#include <chrono>
#include <cstdio>
#include <thread>
#include <utility>

#include "ctl/member.h"

namespace kiwi::ctl {
namespace {

constexpr int64_t kBackoffMinMs = 50;
constexpr int64_t kBackoffMaxMs = 1000;
constexpr int64_t kAskMs = 2000;
constexpr int64_t kTellFromMs = 800;  // of the pauses; by then it has tried for most of a second

bool MayTryAgain(const Value& reply) {
  return reply.error && (reply.text.starts_with("NOTLEADER") ||
                         reply.text.starts_with("TRYAGAIN") || reply.text.starts_with("LOADING"));
}

// A server that is no Kiwi, or wants another password, says the same the next time.
Status Refusal(const Address& node, const Value& reply) {
  const bool passing = reply.text.starts_with("LOADING") || reply.text.starts_with("TRYAGAIN");
  return {passing ? StatusCode::kUnavailable : StatusCode::kInvalidArgument,
          node.ToString() + ": " + reply.text};
}

Status NotKnown(const Status& broken) {
  return {StatusCode::kAborted, std::string(broken.message()) +
                                    "; it is not known whether the command took effect: see "
                                    "kiwi-ctl status"};
}

// Why a node that answers names no leader.
std::string WithoutLeader(const Value& status) {
  const std::string node = "node " + status["node_id"].text;
  if (status["state"].text != "serving") return node + " is " + status["write_fault"].text;
  const std::string& leader = status["leader_id"].text;
  if (leader.empty() || leader == "0") return node + " answers, but knows no leader";
  return node + " answers, but the leader, node " + leader + ", cannot be reached from here";
}

// Returns a connection to the node, and its RAFT.STATUS as the proof.
Result<MemberConnection> ConnectForStatus(const Member& node, const client::ConnectOptions& connect,
                                          int64_t timeout_ms) {
  KIWI_ASSIGN_OR_RETURN(MemberConnection connection, ConnectToMember(node, connect, timeout_ms));
  if (connection.proof.list) return connection;
  KIWI_ASSIGN_OR_RETURN(connection.proof, connection.client->Command({"RAFT.STATUS"}));
  if (connection.proof.error) return Refusal(node.address, connection.proof);
  return connection;
}

// Appends the other members in a reply to RAFT.STATUS, unless `nodes` leads to them already.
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

Result<Value> AskNode(const Address& node, const client::ConnectOptions& connect,
                      int64_t timeout_ms, const std::vector<std::string>& command) {
  KIWI_ASSIGN_OR_RETURN(const auto client, Client::Connect(node, connect, timeout_ms));
  return client->Command(command);
}

void AddMemberAddresses(const Value& status, std::vector<Address>* nodes) {
  for (const Value& member : status["members"].items) {
    const Result<Address> address = ParseAddress(member["client_address"].text);
    if (address.ok() && std::ranges::count(*nodes, *address) == 0) nodes->push_back(*address);
  }
}

int64_t ClusterClient::LeftMs(int64_t deadline_ns) const {
  return std::max<int64_t>(0, (deadline_ns - clock_->MonotonicNs()) / 1'000'000);
}

bool ClusterClient::MayGoOn(int64_t deadline_ns, ::kiwi::Status* why) {
  const int64_t left_ms = LeftMs(deadline_ns);
  if (left_ms == 0 && why->code() == StatusCode::kNetwork && !before_.ok()) {
    // Nobody can answer in what was left of the time; the attempt before it had enough.
    *why = before_;
  }
  if (why->code() == StatusCode::kInvalidArgument || left_ms == 0) return false;
  before_ = *why;
  backoff_ms_ = std::clamp(2 * backoff_ms_, kBackoffMinMs, kBackoffMaxMs);
  if (backoff_ms_ >= kTellFromMs && !std::exchange(told_, true)) {
    std::fprintf(stderr, "kiwi-ctl: %s; trying again for %d s (--timeout)\n",
                 std::string(why->message()).c_str(), static_cast<int>((left_ms + 999) / 1000));
  }
  std::this_thread::sleep_for(std::chrono::milliseconds(std::min(backoff_ms_, left_ms)));
  return true;
}

Result<ClusterClient::Leader> ClusterClient::FindLeader(int64_t deadline_ns, Value* someone) {
  std::vector<Member> nodes;
  nodes.reserve(options_.nodes.size());
  for (const Address& named : options_.nodes) nodes.push_back({.address = named});
  ::kiwi::Status last;
  ::kiwi::Status refused;  // for a reason that does not pass, such as a wrong password
  for (size_t i = 0; i < nodes.size(); ++i) {
    const int64_t left_ms = std::max<int64_t>(1, std::min(kAskMs, LeftMs(deadline_ns)));
    Result<MemberConnection> node = ConnectForStatus(nodes[i], options_.connect, left_ms);
    if (!node.ok()) {
      last = node.status();
      if (last.code() == StatusCode::kInvalidArgument) refused = last;
      continue;
    }
    // A blank node belongs to no shard yet.
    if (const auto shard = static_cast<uint64_t>(node->proof["shard"].number());
        options_.shard != 0 && shard != 0 && shard != options_.shard) {
      last = {StatusCode::kConfig,
              "another shard answers at its address " + nodes[i].address.ToString()};
      continue;
    }
    if (node->proof["role"].text == "leader") {
      // A change may take its time.
      node->client->SetTimeout(std::max<int64_t>(kAskMs, LeftMs(deadline_ns)));
      return Leader{std::move(node->client), std::move(node->proof)};
    }
    AddOtherMembers(node->proof, &nodes);
    *someone = std::move(node->proof);
  }
  if (!refused.ok()) return refused;
  if (!someone->list) return last;
  return ::kiwi::Status(
      StatusCode::kNotLeader,
      WithoutLeader(*someone) + (last.ok() ? "" : "; " + std::string(last.message())));
}

Result<Value> ClusterClient::Status(bool any) {
  const int64_t deadline_ns = clock_->MonotonicNs() + options_.timeout_ms * 1'000'000;
  // A cluster without a majority can still be looked at; so there is no use in waiting for long.
  const int64_t patience_ns =
      clock_->MonotonicNs() + std::min<int64_t>(options_.timeout_ms, 3000) * 1'000'000;
  while (true) {
    Value someone;
    Result<Leader> leader = FindLeader(deadline_ns, &someone);
    if (leader.ok()) return std::move(leader->status);
    const int64_t now_ns = clock_->MonotonicNs();
    const bool refused = leader.status().code() == StatusCode::kInvalidArgument;
    if (any && someone.list && (refused || now_ns > patience_ns)) return someone;
    ::kiwi::Status why = leader.status();
    if (!MayGoOn(deadline_ns, &why)) return why;
  }
}

Result<Value> ClusterClient::TellLeader(const std::vector<std::string>& command) {
  const int64_t deadline_ns = clock_->MonotonicNs() + options_.timeout_ms * 1'000'000;
  while (true) {
    Value someone;
    Result<Leader> leader = FindLeader(deadline_ns, &someone);
    ::kiwi::Status why = leader.status();
    if (leader.ok()) {
      Result<Value> reply = leader->client->Command(command);
      if (!reply.ok()) {
        return NotKnown(reply.status());
      }
      if (!MayTryAgain(*reply)) return reply;
      why = ::kiwi::Status(StatusCode::kBusy, reply->text);
    }
    if (!MayGoOn(deadline_ns, &why)) return why;
  }
}

Result<std::unique_ptr<Client>> ClusterClient::ConnectToLeader() {
  const int64_t deadline_ns = clock_->MonotonicNs() + options_.timeout_ms * 1'000'000;
  while (true) {
    Value someone;
    Result<Leader> leader = FindLeader(deadline_ns, &someone);
    if (leader.ok()) return std::move(leader->client);
    ::kiwi::Status why = leader.status();
    if (!MayGoOn(deadline_ns, &why)) return why;
  }
}

Result<Value> ClusterClient::TellAny(const std::vector<std::string>& command,
                                     std::unique_ptr<Client>* answered) {
  const int64_t deadline_ns = clock_->MonotonicNs() + options_.timeout_ms * 1'000'000;
  while (true) {
    ::kiwi::Status last(StatusCode::kInvalidArgument, "no node was named");
    for (const Address& node : options_.nodes) {
      Result<std::unique_ptr<Client>> client =
          Client::Connect(node, options_.connect, std::max<int64_t>(1, LeftMs(deadline_ns)));
      if (client.ok()) {
        if (answered != nullptr) (*client)->SetTimeout(kConversationMs);
        Result<Value> reply = (*client)->Command(command);
        if (!reply.ok()) return answered != nullptr ? reply.status() : NotKnown(reply.status());
        if (!MayTryAgain(*reply)) {
          if (answered != nullptr) *answered = std::move(*client);
          return reply;
        }
        last = ::kiwi::Status(StatusCode::kBusy, reply->text);
        continue;
      }
      last = client.status();
    }
    if (!MayGoOn(deadline_ns, &last)) return last;
  }
}

}  // namespace kiwi::ctl
