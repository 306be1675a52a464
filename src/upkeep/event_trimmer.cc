#include "upkeep/event_trimmer.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <map>
#include <memory>
#include <utility>

#include "base/memory_usage.h"
#include "base/metrics/report.h"
#include "base/text.h"
#include "commands/shared_state.h"
#include "commands/types/stream_args.h"
#include "engine/engine.h"
#include "engine/internal_write.h"
#include "keyspace/event_rules.h"
#include "keyspace/slot_states.h"
#include "keyspace/types/stream.h"

namespace kiwi::upkeep {

EventTrimmer::EventTrimmer(engine::Engine* engine, scheduler::PriorityChannel* channel)
    : engine_(*engine),
      task_(channel, scheduler::Priority::kNormal, [this](scheduler::UniqueTask&) { Run(); }) {}

void EventTrimmer::Tick() {
  if (!engine_.keyspace().event_rules().stripes().empty() || !DescribeBacklog().empty())
    task_.Schedule();
}

std::string EventTrimmer::DescribeBacklog() const {
  MutexLock lock(mu_);
  return backlog_;
}

uint64_t EventTrimmer::ShareBytes() const {
  static const uint64_t container = memory::LimitBytes();
  const auto maxmemory =
      static_cast<uint64_t>(engine_.keyspace().Get(&keyspace::KeyspaceOptions::maxmemory));
  return (maxmemory == 0 ? container : std::min(maxmemory, container)) / 4;
}

std::vector<EventTrimmer::Trim> EventTrimmer::Inspect() {
  keyspace::Keyspace& keys = engine_.keyspace();
  uint64_t bytes_left = ShareBytes();
  const keyspace::AccessContext access{.now_ms = engine_.node().ReadTime().now_ms};
  const keyspace::StripeSet stripes = keys.event_rules().stripes();
  const keyspace::StripeLock stripe_lock(keys, stripes, keyspace::LockMode::kShared);
  std::multimap<uint64_t, const keyspace::EventRule*> by_bytes;
  if (!stripes.empty() && stripes.bits() == keys.event_rules().stripes().bits()) {
    for (const keyspace::EventRule& rule : *keys.event_rules().list()) {
      // A trim does not free the memory of consumer groups, so only the entries count.
      const keyspace::StreamEntries* const entries = rule.FindStream(keys, access);
      if (entries != nullptr && entries->size() != 0 && keys.slots().serves(KeySlot(rule.stream)))
        by_bytes.emplace(entries->memory_bytes(), &rule);
    }
  }

  // The streams get equal parts, and the larger ones also get what the smaller ones leave.
  std::vector<Trim> trims;
  std::string backlog;
  size_t streams_left = by_bytes.size();
  for (const auto& [bytes, rule] : by_bytes) {
    const keyspace::Stream& stream = *rule->FindStream(keys, access);
    const uint64_t allowed = bytes_left / streams_left--;
    const uint64_t kept = std::min(bytes, allowed);
    bytes_left -= kept;
    const uint64_t retained = rule->RetainedLength(stream);
    if (kept < bytes || retained < stream.size()) {
      trims.push_back({static_cast<int>(rule->db),
                       {std::string(commands::kTrimEventsCommand), rule->stream,
                        commands::StreamIdText(stream.LastIdToFree(bytes - kept))}});
    }
    const uint64_t waiting = keyspace::EstimateUnacknowledged(stream);
    if (retained <= rule->length_max && bytes / stream.size() * waiting <= allowed / 2) continue;
    backlog += fmt::format(
        "{}the stream {} of database {} has {} unacknowledged events, and takes {} of at most {}",
        backlog.empty() ? "" : "; ", Printable(rule->stream, 64), rule->db, waiting,
        metrics::HumanBytes(bytes), metrics::HumanBytes(allowed));
  }
  MutexLock lock(mu_);
  backlog_ = std::move(backlog);
  return trims;
}

void EventTrimmer::Run() {
  // The task may run again once all its trims have ended.
  const std::shared_ptr<scheduler::UniqueTask> running(
      &task_, [](scheduler::UniqueTask* task) { task->Rearm(); });
  const std::vector<Trim> trims = Inspect();
  raft::Node& node = engine_.node();
  if (trims.empty() || !node.is_leader() || node.storage_failed() ||
      engine_.keyspace().import_id() != 0)
    return;
  for (const Trim& trim : trims) {
    engine::InternalWrite::Propose(node, scheduler::Priority::kHigh, trim.db, trim.args,
                                   [running](const engine::WriteResult&) {});
  }
  node.Kick(MayBlock::kYes);
}

}  // namespace kiwi::upkeep
