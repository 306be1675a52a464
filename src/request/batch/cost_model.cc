#include "request/batch/cost_model.h"

#include <algorithm>
#include <string_view>

#include "base/hash.h"

namespace kiwi::request {
namespace {

// Identifies a script by its SHA-1, its name, or the length and the end of its text.
uint64_t HashOfScript(commands::Args args) {
  constexpr size_t kHashedBytesMax = 256;
  const std::string_view name = args.size() > 1 ? args[1] : "";
  return Hash64(name.substr(name.size() - std::min(name.size(), kHashedBytesMax)), name.size());
}

// A moving average. One call raises it at most fourfold, because a thread that has lost its
// processor measures milliseconds for any command.
void Average(std::atomic<int64_t>& mean, int64_t ns) {
  constexpr int64_t kWeight = 8;
  const int64_t old = mean.load(std::memory_order_relaxed);
  const int64_t next = old == 0 ? ns : old + (std::min(ns, 3 * kWeight * old) - old) / kWeight;
  mean.store(std::max<int64_t>(next, 1), std::memory_order_relaxed);
}

}  // namespace

int64_t CostModel::EstimateScript(commands::Args args) const {
  const uint64_t hash = HashOfScript(args);
  const ScriptCost& cost = scripts_[hash % scripts_.size()];
  return cost.hash.load(std::memory_order_relaxed) == hash ? cost.ns.load(std::memory_order_relaxed)
                                                           : scheduler::kSliceNs;
}

void CostModel::Update(const commands::Command& command, commands::Args args, uint64_t ns) {
  if (!command.Is(commands::kScript))
    return Average(commands_[static_cast<size_t>(command.id)], static_cast<int64_t>(ns));
  const uint64_t hash = HashOfScript(args);
  ScriptCost& cost = scripts_[hash % scripts_.size()];
  if (cost.hash.load(std::memory_order_relaxed) != hash) {
    cost.hash.store(hash, std::memory_order_relaxed);
    cost.ns.store(0, std::memory_order_relaxed);
  }
  Average(cost.ns, static_cast<int64_t>(ns));
}

}  // namespace kiwi::request
