#include "shard/balancer/balancer_service.h"

#include "shard/core/codec.h"
#include "shard/directory/own_shard.h"

namespace kiwi::shard {
namespace {

constexpr int64_t kBalancerRequestMs = 10'000;

}  // namespace

Status BalancerService::Start() {
  KIWI_RETURN_IF_ERROR(agent_.Start());
  return balancer_.Start();
}

void BalancerService::Stop() {
  balancer_.Stop();
  agent_.Stop();
}

Result<std::vector<commands::NodeHealth>> BalancerService::ListHealth() {
  return DecodeMessage<std::vector<commands::NodeHealth>>(
      Ask({BalancerRequest::Kind::kListHealth}));
}

Result<std::vector<commands::PlanStep>> BalancerService::Plan() {
  return DecodeMessage<std::vector<commands::PlanStep>>(Ask({BalancerRequest::Kind::kPlan}));
}

Result<std::vector<commands::PlanStep>> BalancerService::PlanMigrations() {
  return DecodeMessage<std::vector<commands::PlanStep>>(
      Ask({BalancerRequest::Kind::kPlanMigrations}));
}

Result<std::vector<commands::SpareStatus>> BalancerService::ListSpares() {
  return DecodeMessage<std::vector<commands::SpareStatus>>(
      Ask({BalancerRequest::Kind::kListSpares}));
}

Status BalancerService::AddSpare(const Address& address) {
  KIWI_RETURN_IF_ERROR(CheckListed(*store_.state()));
  return Ask({BalancerRequest::Kind::kAddSpare, address}).status();
}

Status BalancerService::RemoveSpare(const Address& address) {
  KIWI_RETURN_IF_ERROR(CheckListed(*store_.state()));
  return Ask({BalancerRequest::Kind::kRemoveSpare, address}).status();
}

// All requests may be repeated, so an unknown outcome is a reason to try again.
Result<std::string> BalancerService::Ask(const BalancerRequest& request) {
  if (!store_.state()->sharded()) {
    return Status(StatusCode::kInvalidArgument, "this cluster has no shards; run SHARD INIT first");
  }
  Result<std::string> reply = waiter_.CallLeader(kFirstShard, Method::kBalancerRequest,
                                                 Encode(request), kBalancerRequestMs);
  const StatusCode code = reply.status().code();
  if (code != StatusCode::kNotLeader && code != StatusCode::kNetwork &&
      code != StatusCode::kUnavailable) {
    return reply;
  }
  return Status(StatusCode::kBusy, "the first shard's leader has not answered: " +
                                       std::string(reply.status().message()));
}

}  // namespace kiwi::shard
