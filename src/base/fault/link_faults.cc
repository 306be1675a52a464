#include "base/fault/link_faults.h"

#include <algorithm>
#include <array>

namespace kiwi::fault {
namespace {

constexpr std::array<std::string_view, 5> kNames = {"delay", "drop", "partition", "duplicate",
                                                    "reorder"};

}  // namespace

bool ParseLinkFaultKind(std::string_view name, LinkFaultKind* kind) {
  const auto it = std::find(kNames.begin(), kNames.end(), name);
  if (it == kNames.end()) return false;
  *kind = static_cast<LinkFaultKind>(it - kNames.begin());
  return true;
}

uint64_t LinkFaults::Inject(const LinkFaultRule& rule) {
  MutexLock lock(mu_);
  const uint64_t id = next_id_++;
  rules_.push_back({id, rule, 0});
  rules_active_.store(rules_.size(), std::memory_order_relaxed);
  version_.fetch_add(1, std::memory_order_release);
  return id;
}

uint64_t LinkFaults::HitsOf(uint64_t id) const {
  MutexLock lock(mu_);
  const auto entry = std::ranges::find(rules_, id, &LinkFaultEntry::id);
  return entry != rules_.end() ? entry->hits : 0;
}

bool LinkFaults::Clear(uint64_t id) {
  MutexLock lock(mu_);
  const auto it = std::find_if(rules_.begin(), rules_.end(),
                               [id](const LinkFaultEntry& entry) { return entry.id == id; });
  if (it == rules_.end()) return false;
  if (it->rule.kind == LinkFaultKind::kDelay || it->rule.kind == LinkFaultKind::kReorder)
    ++delays_cleared_;
  rules_.erase(it);
  rules_active_.store(rules_.size(), std::memory_order_relaxed);
  version_.fetch_add(1, std::memory_order_release);
  return true;
}

void LinkFaults::Delay(int64_t delay_ms, LinkVerdict* verdict) const {
  verdict->delay_ms += std::max<int64_t>(0, delay_ms);
  verdict->cleared = &delays_cleared_;
  verdict->cleared_before = delays_cleared_;
}

bool LinkFaults::Hits(const LinkFaultRule& rule, uint64_t from, uint64_t to) {
  if ((rule.from != 0 && rule.from != from) || (rule.to != 0 && rule.to != to)) return false;
  if (rule.kind == LinkFaultKind::kPartition || rule.probability >= 1) return true;
  constexpr uint64_t kScale = 1'000'000'000;
  return static_cast<double>(random_.Below(kScale)) < rule.probability * kScale;
}

LinkVerdict LinkFaults::Evaluate(uint64_t from, uint64_t to) {
  LinkVerdict verdict;
  if (!active()) return verdict;
  MutexLock lock(mu_);
  for (LinkFaultEntry& entry : rules_) {
    const LinkFaultRule& rule = entry.rule;
    if (!Hits(rule, from, to)) continue;
    ++entry.hits;
    switch (rule.kind) {
      case LinkFaultKind::kPartition:
      case LinkFaultKind::kDrop:
        verdict.drop = true;
        break;
      case LinkFaultKind::kDelay:
        Delay(rule.delay_ms, &verdict);
        break;
      case LinkFaultKind::kDuplicate:
        verdict.duplicate = true;
        break;
      case LinkFaultKind::kReorder:
        verdict.reorder = true;
        Delay(1 + static_cast<int64_t>(
                      random_.Below(static_cast<uint64_t>(std::max<int64_t>(1, rule.delay_ms)))),
              &verdict);
        break;
    }
    if (verdict.drop) break;
  }
  return verdict;
}

bool LinkFaults::Partitioned(uint64_t from, uint64_t to) const {
  if (!active()) return false;
  MutexLock lock(mu_);
  return std::any_of(rules_.begin(), rules_.end(), [&](const LinkFaultEntry& entry) {
    const LinkFaultRule& rule = entry.rule;
    return rule.kind == LinkFaultKind::kPartition && (rule.from == 0 || rule.from == from) &&
           (rule.to == 0 || rule.to == to);
  });
}

LinkVerdict LinkFaults::EvaluateService(uint64_t from, uint64_t to) {
  LinkVerdict verdict;
  if (!active()) return verdict;
  MutexLock lock(mu_);
  for (LinkFaultEntry& entry : rules_) {
    if (entry.rule.kind != LinkFaultKind::kDelay || !Hits(entry.rule, from, to)) continue;
    ++entry.hits;
    Delay(entry.rule.delay_ms, &verdict);
  }
  return verdict;
}

}  // namespace kiwi::fault
