// Carries the calls between the nodes of a Simulation in memory, and can lose one message.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/address.h"
#include "base/fields.h"
#include "base/runtime/runtime.h"
#include "raft/transport/calls.h"
#include "raft/transport/transport.h"
#include "testing/simulation.h"

namespace kiwi::testing {

// Names the message that a network loses.
struct Loss {
  enum Message : uint8_t { kNothing, kRequest, kReply };

  Message message = kNothing;
  size_t call = 0;  // Counted from 0, in the order of delivery.
};

// Not thread-safe. A message takes no simulated time, but arrives only by DeliverOne.
class MemoryNetwork {
 public:
  // The calls from and to one address.
  class Endpoint final : public raft::Calls {
   public:
    Endpoint(MemoryNetwork* network, Address address)
        : network_(*network), address_(std::move(address)) {
      network_.endpoints_[address_] = this;
    }
    // Drops the endpoint's open calls without completing them, as a crash does.
    ~Endpoint() override {
      network_.endpoints_.erase(address_);
      std::erase_if(network_.open_, [this](const auto& call) { return call.second.from == this; });
    }

    void SetCallee(raft::CallService service, raft::Callee* callee) override {
      callees_[service] = callee;
    }
    void Call(raft::CallRequest request, Done done) override {
      network_.Begin(this, std::move(request), std::move(done));
    }

   private:
    friend class MemoryNetwork;

    MemoryNetwork& network_;
    const Address address_;
    std::map<raft::CallService, raft::Callee*> callees_;
  };

  // `simulation` must outlive the network.
  explicit MemoryNetwork(Simulation* simulation) : timers_(simulation->clock()) {
    simulation->Add(&timers_);
  }

  // Restarts the count of calls, and plans the loss.
  void Lose(Loss loss) {
    loss_ = loss;
    methods_.clear();
  }
  // Returns the method of each call since Lose.
  const std::vector<std::string>& methods() const { return methods_; }
  // Returns true once the network has lost this message of a call of `method`.
  bool HasLost(Loss::Message message, std::string_view method) const {
    return loss_.message == message && loss_.call < methods_.size() &&
           methods_[loss_.call] == method;
  }

  // Delivers the oldest message. Returns false if there is none.
  bool DeliverOne() {
    if (under_way_.empty()) return false;
    const std::function<void()> arrive = std::move(under_way_.front());
    under_way_.pop_front();
    arrive();
    return true;
  }

  // Runs before each request is delivered or lost.
  std::function<void()> on_request = [] {};

 private:
  struct OpenCall {
    const Endpoint* from = nullptr;
    raft::Calls::Done done;
  };

  // The head of an identity call is the method's name, and that of a bus call begins with it.
  static std::string MethodOf(const raft::CallRequest& request) {
    if (request.service == raft::CallService::kIdentity) return request.head;
    const std::string fields = Decode<std::string>(request.head).value();
    std::string_view in = fields;
    std::string name;
    return Get(&in, &name) ? name : "";
  }

  void Begin(const Endpoint* from, raft::CallRequest request, raft::Calls::Done done) {
    const uint64_t id = ++last_id_;
    open_[id] = {from, std::move(done)};
    GiveUpIn(request.timeout, id);
    under_way_.emplace_back([this, id, request = std::move(request)] { Arrive(id, request); });
  }

  void Arrive(uint64_t id, const raft::CallRequest& request) {
    const auto to = endpoints_.find({request.host, request.port});
    if (to == endpoints_.end()) return Finish(id, {Status(StatusCode::kNetwork, "nobody listens")});
    on_request();
    const Loss::Message lost = methods_.size() == loss_.call ? loss_.message : Loss::kNothing;
    methods_.push_back(MethodOf(request));
    // The transport closes a connection that makes no progress, which also ends a longer call.
    if (lost != Loss::kNothing) GiveUpIn(raft::TransportOptions().link_timeout_ms * 1ms, id);
    if (lost == Loss::kRequest) return;
    const auto reply = [this, id, lost](const raft::CallReply& message) {
      if (lost != Loss::kReply) under_way_.emplace_back([=, this] { Finish(id, message); });
    };
    to->second->callees_.at(request.service)->OnCall(request.head, *request.body, reply);
  }

  void GiveUpIn(runtime::Duration delay, uint64_t id) {
    timers_.In(delay, [this, id] {
      Finish(id, {Status(StatusCode::kUnknownOutcome, "the node did not answer in time")});
    });
  }

  // Does nothing if the call has ended.
  void Finish(uint64_t id, raft::CallReply reply) {
    if (const auto call = open_.extract(id)) call.mapped().done(std::move(reply));
  }

  runtime::Runtime timers_;
  std::map<Address, Endpoint*> endpoints_;
  std::map<uint64_t, OpenCall> open_;
  uint64_t last_id_ = 0;
  std::deque<std::function<void()>> under_way_;
  Loss loss_;
  std::vector<std::string> methods_;
};

}  // namespace kiwi::testing
