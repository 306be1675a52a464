#include "server/cron/active_evictor.h"

#include <array>
#include <memory>
#include <string>
#include <string_view>

#include "request/execute/internal_write.h"

namespace kiwi::server {

ActiveEvictor::ActiveEvictor(raft::Node* node, request::MemoryLimiter* memory,
                             request::Stats* stats, runtime::PriorityChannel* channel)
    : node_(node),
      memory_(memory),
      stats_(stats),
      task_(channel, runtime::Priority::kHigh, runtime::Affinity::kWorkerOnly,
            [this](UniqueTask& task) { Evict(task); }) {}

void ActiveEvictor::RunCycle() {
  if (!memory_->evictor().enabled() || !node_->ReadAllowed() || node_->storage_failed()) return;
  if (memory_->budget().Missing(memory_->limit_bytes(), 0) == 0) return;
  task_.Schedule();
}

bool ActiveEvictor::MakeRoom(uint64_t bytes) {
  if (!memory_->evictor().enabled()) return false;
  const request::Evictor::Victims victims = memory_->evictor().Choose(bytes);
  Propose(victims);
  node_->WakeLog();
  return !victims.keys.empty();
}

void ActiveEvictor::Evict(UniqueTask& task) {
  Propose(memory_->evictor().Choose(0));
  task.Rearm();
  node_->Kick(MayBlock::kYes);
}

void ActiveEvictor::Propose(const request::Evictor::Victims& victims) {
  request::MemoryLimiter& memory = *memory_;
  // The bytes count as freed when the last removal has been applied or has failed.
  const std::shared_ptr<void> freeing(
      nullptr, [&memory, bytes = victims.bytes](void*) { memory.budget().Freed(bytes); });
  std::array<std::string_view, 3> storage;
  for (const request::Removal& removal : victims.keys) {
    const commands::Args args = removal.Args(&storage);
    request::InternalWrite::Propose(*node_, runtime::Priority::kHigh, removal.db,
                                    {args.begin(), args.end()},
                                    [stats = stats_, freeing](const std::string& reply) {
                                      if (reply == ":1\r\n")
                                        stats->Local().Add(request::Counter::kEvictedKeys);
                                    });
  }
}

}  // namespace kiwi::server
