#include "server/cron/active_evictor.h"

#include <array>
#include <memory>
#include <string>
#include <string_view>

#include "request/execute/internal_write.h"

namespace kiwi::server {

ActiveEvictor::ActiveEvictor(raft::Node* node, request::Executor* executor,
                             runtime::PriorityChannel* channel)
    : node_(node),
      executor_(executor),
      task_(channel, runtime::Priority::kHigh, runtime::Affinity::kWorkerOnly,
            [this](UniqueTask& task) { Evict(task); }) {}

void ActiveEvictor::RunCycle() {
  if (!executor_->evictor().enabled() || !node_->ReadAllowed() || node_->storage_failed()) return;
  if (executor_->memory().Missing(executor_->max_memory(), 0) == 0) return;
  task_.Schedule();  // If the channel is full, the next cycle tries again.
}

void ActiveEvictor::Evict(UniqueTask& task) {
  request::Executor& executor = *executor_;
  const request::Evictor::Victims victims = executor.evictor().Choose(0);
  // The bytes count as freed when the last removal has been applied or has failed.
  const std::shared_ptr<void> freeing(
      nullptr, [&executor, bytes = victims.bytes](void*) { executor.memory().Freed(bytes); });
  std::array<std::string_view, 3> storage;
  for (const request::Removal& removal : victims.keys) {
    const commands::Args args = removal.Args(&storage);
    request::InternalWrite::Propose(*node_, runtime::Priority::kHigh, removal.db,
                                    {args.begin(), args.end()},
                                    [&executor, freeing](const std::string& reply) {
                                      if (reply == ":1\r\n")
                                        executor.CountRemoved(/*evicted=*/true);
                                    });
  }
  task.Rearm();
  node_->Kick(MayBlock::kYes);
}

}  // namespace kiwi::server
