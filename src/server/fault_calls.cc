#include "server/fault_calls.h"

#include <spdlog/fmt/fmt.h>

#include <tuple>
#include <utility>

#include "base/clock.h"
#include "raft/node/node.h"

namespace kiwi::server {
namespace {

struct FaultRequest {
  std::vector<std::string_view> words;
  // A node admits FAULT commands without catching up, so its copy of the user may be stale.
  std::string_view user;
  uint64_t user_digest = 0;

  static auto Fields(auto& r) { return std::tie(r.words, r.user, r.user_digest); }
};

struct FaultConfirmation {
  ActiveFault fault;
  std::vector<ActiveFault> earlier;  // The other faults of the same node.

  std::vector<ActiveFault> All() const {
    std::vector<ActiveFault> all = earlier;
    all.push_back(fault);
    return all;
  }
  static auto Fields(auto& c) { return std::tie(c.fault, c.earlier); }
};

struct FaultsToClear {
  std::optional<uint64_t> id;  // Unset for all.

  static auto Fields(auto& c) { return std::tie(c.id); }
};

constexpr rpc::Method<FaultRequest, FaultConfirmation> kPrepareFault{"faults.prepare", 2s};
// The fault may block the reply, so the caller hardly waits for it.
constexpr rpc::Method<uint64_t> kBeginFault{"faults.begin", 200ms};
constexpr rpc::Method<FaultConfirmation> kFaultConfirmed{"faults.confirmed", 1s};
constexpr rpc::Method<FaultsToClear, uint64_t> kClearFaults{"faults.clear", 2s};
constexpr rpc::Method<rpc::Nothing, std::vector<ActiveFault>> kListFaults{"faults.list", 1s};
constexpr rpc::Method<uint64_t, std::vector<FaultEvent>> kFaultEvents{"faults.log", 2s};

// Adds `consequence` to the message of a call whose outcome is unknown.
Status WithOutcome(const Status& error, std::string_view consequence) {
  if (error.code() != StatusCode::kUnknownOutcome) return error;
  return {error.code(), fmt::format("{}, so {}", error.message(), consequence)};
}

Status NoSuchFaultTarget(raft::NodeId id) {
  return {StatusCode::kNotFound,
          fmt::format("there is no node {}; RAFT.STATUS lists the members", id)};
}

}  // namespace

FaultCalls::FaultCalls(Faults* faults, peers::PeerCalls* peers, raft::Node* node,
                       const acl::AclUsers* users)
    : faults_(faults), peers_(*peers), node_(*node), users_(*users) {
  Serve();
}

void FaultCalls::Serve() {
  const auto serve = [this](const auto& method, auto handler) {
    peers_.Serve(method, std::move(handler), peers_.service());
  };
  serve(kPrepareFault, [this](const FaultRequest& request) -> Result<FaultConfirmation> {
    if (faults_ == nullptr) return FaultsDisabled();
    const acl::AclUserRef user = users_.Find(request.user);
    if (user == nullptr || user->digest != request.user_digest) {
      return Status(
          StatusCode::kFailedPrecondition,
          "it has other rules for your user than this node; one of them has yet to catch up");
    }
    KIWI_ASSIGN_OR_RETURN(const FaultOrder order, faults_->Parse(request.words));
    if (order.node != faults_->node())
      return Status(StatusCode::kInvalidArgument, "the fault is meant for another node");
    std::vector<ActiveFault> earlier = faults_->List();
    KIWI_ASSIGN_OR_RETURN(ActiveFault fault, faults_->Prepare(order));
    return FaultConfirmation{std::move(fault), std::move(earlier)};
  });
  serve(kBeginFault, [this](uint64_t id) { return faults_ ? faults_->Begin(id) : Status(); });
  serve(kFaultConfirmed, [this](const FaultConfirmation& confirmed) {
    Remember(confirmed.fault.order.node, confirmed.All());
  });
  serve(kClearFaults,
        [this](FaultsToClear which) { return faults_ ? faults_->Clear(which.id) : 0; });
  serve(kListFaults, [this] { return faults_ ? faults_->List() : std::vector<ActiveFault>(); });
  serve(kFaultEvents, [this](uint64_t count) {
    return faults_ ? faults_->Events(count) : std::vector<FaultEvent>();
  });
}

template <typename Request, typename Reply>
Result<Reply> FaultCalls::Ask(raft::NodeId target, const rpc::Method<Request, Reply>& method,
                              const std::type_identity_t<Request>& request) {
  const raft::Membership membership = node_.membership();
  if (membership.Find(target) == nullptr) return NoSuchFaultTarget(target);
  runtime::Runtime& runtime = node_.runtime();
  Result<Reply> reply =
      peers_.Call(target, method, request).Wait(runtime.Never(runtime.stopping()));
  if (reply.ok()) return reply;
  const std::string name = membership.NameOf(target);
  switch (const StatusCode code = reply.status().code()) {
    case StatusCode::kNetwork:
      return Status(code, name + " cannot be reached; it is down, or cut off from this node");
    case StatusCode::kUnknownOutcome:
    case StatusCode::kAborted:
      return Status(StatusCode::kUnknownOutcome, name + " did not answer");
    default:
      return reply.status().WithContext(name + " refuses");
  }
}

template <typename Request, typename Reply>
peers::Outcome<Reply> FaultCalls::AskOthers(const rpc::Method<Request, Reply>& method) {
  peers::Round<Reply> round = peers_.CallAll(method);
  // Every call ends within the method's timeout.
  (void)round.ended.Wait(node_.runtime().Never());
  return *round.outcome;
}

Status FaultCalls::CheckEnds(const FaultOrder& order) const {
  const raft::Membership membership = node_.membership();
  if (membership.Find(node_.id()) == nullptr) return {};
  for (const raft::NodeId end : {order.from, order.to}) {
    if (end != 0 && membership.Find(end) == nullptr) return NoSuchFaultTarget(end);
  }
  return {};
}

Result<uint64_t> FaultCalls::Inject(raft::NodeId target, std::span<const std::string_view> words,
                                    const acl::AclUser& user) {
  const Result<FaultConfirmation> confirmed =
      Ask(target, kPrepareFault, {{words.begin(), words.end()}, user.name, user.digest});
  if (!confirmed.ok()) return WithOutcome(confirmed.status(), "the fault may be active");
  Remember(target, confirmed->All());
  for (const raft::NodeId peer : peers_.connected()) {
    if (peer != target) peers_.Call(peer, kFaultConfirmed, *confirmed, [](const auto&) {});
  }
  // The wait lets the client's next command meet the fault.
  (void)Ask(target, kBeginFault, confirmed->fault.id);
  return confirmed->fault.id;
}

Result<uint64_t> FaultCalls::Clear(raft::NodeId target, std::optional<uint64_t> id) {
  const Result<uint64_t> count = Ask(target, kClearFaults, {id});
  if (!count.ok()) return WithOutcome(count.status(), "its faults may be left");
  return *count;
}

Result<std::vector<ActiveFault>> FaultCalls::List(raft::NodeId target) {
  return Ask(target, kListFaults, {});
}

Result<std::vector<FaultEvent>> FaultCalls::Events(raft::NodeId target, uint64_t count) {
  return Ask(target, kFaultEvents, count);
}

FaultCalls::Cleared FaultCalls::ClearOthers() {
  const peers::Outcome<uint64_t> outcome = AskOthers(kClearFaults);
  Cleared cleared{.silent = outcome.silent.empty() ? "" : outcome.NameSilent()};
  for (const auto& [node, count] : outcome.replies) cleared.count += count;
  return cleared;
}

FaultCalls::Listing FaultCalls::ListOthers() {
  const peers::Outcome<std::vector<ActiveFault>> outcome = AskOthers(kListFaults);
  const raft::Membership membership = node_.membership();
  Listing listing;
  for (const raft::Member& member : membership.members) {
    if (member.id == faults_->node()) continue;
    std::vector<ActiveFault> faults;
    if (const auto reply = outcome.replies.find(member.id); reply != outcome.replies.end()) {
      Remember(member.id, faults = reply->second);
    } else {
      listing.silent.push_back(member.id);
      // The round leaves out a member that is known not to be running, which has lost its faults.
      if (!outcome.silent.contains(member.id)) Remember(member.id, {});
      faults = Recall(member.id);
    }
    listing.faults.insert(listing.faults.end(), faults.begin(), faults.end());
  }
  return listing;
}

void FaultCalls::Remember(raft::NodeId member, std::vector<ActiveFault> faults) {
  const raft::Membership membership = node_.membership();
  std::erase_if(faults, [](const ActiveFault& fault) { return fault.order.kind == "crash"; });
  MutexLock lock(mu_);
  last_known_[member] = {std::move(faults), SystemClock().MonotonicNs()};
  std::erase_if(last_known_,
                [&](const auto& known) { return membership.Find(known.first) == nullptr; });
}

std::vector<ActiveFault> FaultCalls::Recall(raft::NodeId member) {
  MutexLock lock(mu_);
  const LastKnown& known = last_known_[member];
  const int64_t age_ms = (SystemClock().MonotonicNs() - known.at_ns) / 1'000'000;
  std::vector<ActiveFault> faults;
  for (ActiveFault fault : known.faults) {
    if (fault.left_ms >= 0) {
      fault.left_ms -= age_ms;
      if (fault.left_ms <= 0) continue;
    }
    faults.push_back(std::move(fault));
  }
  return faults;
}

}  // namespace kiwi::server
