#include "base/health/conditions.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <functional>
#include <utility>

#include "base/log.h"

namespace kiwi::health {
namespace {

constexpr int64_t kLogAfterMs = 1000;
constexpr int64_t kPassingMsMax = 60'000;
constexpr int64_t kGapMsMax = 1000;
constexpr int64_t kSampleMsMax = 500;

const Condition* FirstOf(const std::vector<Condition>& active, const auto& matches) {
  const auto found = std::ranges::find_if(active, matches, &Condition::kind);
  return found == active.end() ? nullptr : &*found;
}

}  // namespace

std::string_view NameOf(Severity severity) {
  if (severity == Severity::kWarning) return "warning";
  return severity == Severity::kDegraded ? "degraded" : "unavailable";
}

std::string Condition::ToString() const {
  return fmt::format("{}: {}; {}", kind->name, message, remedy);
}

// --- Conditions ---

const Condition* Conditions::Find(const Kind& kind) const {
  return FirstOf(active, [&kind](const Kind* each) { return each == &kind; });
}

const Condition* Conditions::Find(Severity severity) const {
  return FirstOf(active, [severity](const Kind* each) { return each->severity == severity; });
}

const Condition* Conditions::Find(Effect effect) const {
  return FirstOf(active, [effect](const Kind* each) { return (each->effects & effect) != 0; });
}

bool Conditions::ready() const {
  const auto unready = [this](const Kind* each) {
    return (each->effects & kUnready) != 0 &&
           !(best_available && (each->effects & kSparesReads) != 0);
  };
  return FirstOf(active, unready) == nullptr;
}

std::string_view Conditions::summary() const {
  for (const Severity severity : {Severity::kUnavailable, Severity::kDegraded}) {
    if (Find(severity) != nullptr) return NameOf(severity);
  }
  return "healthy";
}

// --- ConditionList ---

void ConditionList::Begin(int64_t monotonic_ms, int64_t unix_ms, bool in_transition) {
  now_ms_ = monotonic_ms;
  if (in_transition) transition_ms_ = monotonic_ms;
  now_unix_ms_ = unix_ms;
  found_ = {};
}

bool ConditionList::Check(const Kind& kind, std::string message, const Options& options) {
  found_.kinds.push_back(&kind);
  auto fact = std::ranges::find(facts_, &kind, &Fact::kind);
  if (message.empty()) {
    if (fact == facts_.end()) return false;
    if (fact->logged) {
      KIWI_LOG(kInfo, "a condition has ended name={} duration_ms={}", kind.name,
               now_ms_ - fact->since_ms);
    }
    facts_.erase(fact);
    return false;
  }
  if (fact == facts_.end()) fact = facts_.insert(fact, {&kind, now_ms_, now_unix_ms_});
  const int64_t held_ms = now_ms_ - fact->since_ms;
  if (held_ms < options.after_ms) return false;
  const Condition& condition = found_.active.emplace_back(
      Condition{.kind = &kind,
                .message = std::move(message),
                .remedy = std::string(options.remedy.empty() ? kind.remedy : options.remedy),
                .since_unix_ms = fact->since_unix_ms});
  if (held_ms >= kLogAfterMs) Log(condition, *fact);
  return true;
}

void ConditionList::Log(const Condition& condition, Fact& fact) const {
  const Kind& kind = *fact.kind;
  const bool expected = (kind.effects & kPassing) != 0 && transition_ms_ &&
                        now_ms_ - *transition_ms_ < kLogAfterMs &&
                        now_ms_ - fact.since_ms < kPassingMsMax;
  const bool first = !std::exchange(fact.logged, true);
  if (expected ? !first : std::exchange(fact.warned, true)) return;
  if (expected) {
    KIWI_LOG(kInfo, "a condition has begun name={} severity={} message=\"{}\"", kind.name,
             NameOf(kind.severity), condition.message);
  } else {
    KIWI_LOG(kWarn, "a condition {} name={} severity={} message=\"{}\" remedy=\"{}\"",
             first ? "has begun" : "persists", kind.name, NameOf(kind.severity), condition.message,
             condition.remedy);
  }
}

Conditions ConditionList::Finish() {
  std::ranges::stable_sort(found_.active, std::greater(),
                           [](const Condition& condition) { return condition.kind->severity; });
  return std::move(found_);
}

// --- StallTimer ---

int64_t StallTimer::Observe(int64_t now_ms, bool waiting, uint64_t completed) {
  const int64_t elapsed_ms = std::min(now_ms - sampled_ms_.value_or(now_ms), kSampleMsMax);
  sampled_ms_ = now_ms;
  idle_ms_ = waiting ? 0 : idle_ms_ + elapsed_ms;
  if (std::exchange(completed_, completed) != completed || idle_ms_ > kGapMsMax) {
    stalled_ms_ = 0;
  } else if (waiting) {
    stalled_ms_ += elapsed_ms;
  }
  return stalled_ms_;
}

}  // namespace kiwi::health
