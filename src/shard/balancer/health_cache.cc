#include "shard/balancer/health_cache.h"

#include <string>
#include <utility>

#include "base/fields.h"
#include "base/status.h"

namespace kiwi::shard {
namespace {

constexpr int64_t kHealthQuestionMs = 1000;
constexpr int64_t kHealthValidNs = 6'000'000'000;

}  // namespace

std::vector<commands::NodeHealth> HealthCache::Read() {
  const int64_t now_ns = local_.clock->MonotonicNs();
  std::vector<commands::NodeHealth> nodes;
  {
    MutexLock lock(mu_);
    if (now_ns < valid_until_ns_) nodes = nodes_;
    if (now_ns < next_question_ns_) return nodes;
    next_question_ns_ = now_ns + kHealthQuestionMs * 1'000'000;
  }
  Ask();
  return nodes;
}

void HealthCache::Ask() {
  auto on_reply = [this](const Result<std::string>& reply) {
    auto answer = DecodeMessage<commands::BalancerAnswer>(reply);
    if (!answer.ok()) return;
    MutexLock lock(mu_);
    nodes_ = std::move(answer->nodes);
    valid_until_ns_ = local_.clock->MonotonicNs() + kHealthValidNs;
  };
  local_.router->CallLeader(kFirstShard, Method::kBalancerRequest,
                            Encode(commands::BalancerQuestion::kHealth), kHealthQuestionMs,
                            std::move(on_reply));
}

}  // namespace kiwi::shard
