// Any bytes, sent to any method of a whole server (base/rpc), get a reply or an error with a
// message. The server neither crashes nor hangs, and can still stop.
//
// An input is a name, a newline and a request. The name is that of a method, or:
//
//   envelope   The request is a kind in one byte, and a payload for peers::PeerCalls::OnMessage.
//   bus-head   The request is the head of a call of shards::Bus, whose body is an empty struct.
//
// Any other name selects a method by its hash, so a new row needs no entry in the corpus.
#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <numeric>
#include <string>
#include <string_view>
#include <utility>

#include "base/check.h"
#include "cluster/membership/remote_nodes.h"
#include "testing/member.h"

namespace kiwi {
namespace {

// A struct without fields, which decodes to the default value of most types.
constexpr std::string_view kEmptyStruct("\0", 1);
constexpr runtime::Duration kHangsAfter = 60s;
// A valid request may fence the server or change its members, and most handlers are then out of
// reach. Such a server is replaced, but only after this many inputs, which test the new state.
constexpr int kInputsOfAChangedServer = 20;

class FuzzedServer {
 public:
  FuzzedServer() {
    // The server must not call the addresses that an input names. Its calls to itself still arrive.
    faults_.Inject({.kind = fault::LinkFaultKind::kPartition});
    member_ = testing::Member::StartShard(
        {.config = "announce-raft-port = 1\n[log]\nloglevel = nothing\n", .faults = &faults_});

    AddTargets();
  }

  void Run(std::string_view name, std::string_view request) {
    auto target = targets_.find(name);
    if (target == targets_.end()) {
      const size_t hash = std::accumulate(name.begin(), name.end(), size_t{0});
      target = std::next(targets_.begin(), static_cast<ptrdiff_t>(hash % targets_.size()));
    }
    runtime::Future<Result<std::string>> reply;
    target->second(std::string(request), reply.Completion());
    const runtime::Deadline deadline = runtime::System().After(kHangsAfter);
    const Status status = reply.Wait(deadline).status();
    KIWI_CHECK(!deadline.expired(), "a handler does not reply");
    KIWI_CHECK(status.ok() || !status.message().empty(), "an error has no message");
    if (HasChanged()) ++inputs_since_change_;
  }
  void RunEachWith(std::string_view request) {
    for (const auto& [name, target] : targets_) Run(name, request);
  }
  bool worn_out() const { return inputs_since_change_ >= kInputsOfAChangedServer; }

 private:
  using Target = std::function<void(std::string request, rpc::Done<std::string> done)>;

  // The calls of the bus and of the identity service take the transport's path to its own address.
  void AddTargets() {
    const Address self = identity::AddressOf(member_->identity().self());
    raft::Calls* const calls = &member_->cluster().transport().calls();
    peers::PeerCalls* const peers = &member_->cluster().calls();
    shards::Bus* const bus = member_->shard().bus;
    const auto patient = [](rpc::Spec method) {
      method.timeout = 2 * kHangsAfter;
      return method;
    };
    for (const rpc::Spec& method : bus->methods()) {
      targets_[method.name] =
          std::bind_front(&shards::Bus::Send, bus, shards::Target{self}, patient(method));
    }
    for (const rpc::Spec& method : member_->identity().methods()) {
      targets_[method.name] = std::bind_front(
          &membership::RemoteNodes::Send, membership::RemoteNodes(calls), self, patient(method));
    }
    for (const rpc::Spec& method : peers->methods())
      targets_[method.name] = std::bind_front(&rpc::Server::Dispatch, peers, method.name, kSender);
    targets_["envelope"] = [peers](const std::string& request, const auto& done) {
      if (!request.empty())
        peers->OnMessage(kSender, static_cast<raft::ServiceKind>(request[0]), request.substr(1));
      done(std::string());
    };
    targets_["bus-head"] = [calls, self](std::string head, auto done) {
      calls->Call({.host = self.host,
                   .port = self.port,
                   .head = std::move(head),
                   .body = std::make_shared<const std::string>(kEmptyStruct),
                   .timeout = 2 * kHangsAfter},
                  [done](raft::CallReply reply) { done(std::move(reply.body)); });
    };
  }

  bool HasChanged() {
    return member_->node().driver().retired() || !member_->shard().serves() ||
           member_->node().membership().members.size() != 1;
  }

  static constexpr raft::NodeId kSender = 2;

  fault::LinkFaults faults_;
  std::unique_ptr<testing::Member> member_;
  std::map<std::string_view, Target> targets_;
  int inputs_since_change_ = 0;
};

std::unique_ptr<FuzzedServer> StartFirstServer() {
  auto server = std::make_unique<FuzzedServer>();
  server->RunEachWith(kEmptyStruct);
  return server;
}

}  // namespace
}  // namespace kiwi

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  static std::unique_ptr<kiwi::FuzzedServer> server = kiwi::StartFirstServer();
  if (server->worn_out()) {
    server.reset();
    server = std::make_unique<kiwi::FuzzedServer>();
  }
  const std::string_view input(reinterpret_cast<const char*>(data), size);
  const std::string_view name = input.substr(0, input.find('\n'));
  server->Run(name, input.substr(std::min(name.size() + 1, size)));
  return 0;
}
