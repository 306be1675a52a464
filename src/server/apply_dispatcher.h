// Chooses the thread that applies committed log entries.
#pragma once

#include "net/loop_pool.h"
#include "raft/node/node.h"
#include "request/dispatcher.h"
#include "server/unique_task.h"

namespace kiwi::server {

// The class is thread-safe.
class ApplyDispatcher {
 public:
  // The collaborators must outlive every call.
  ApplyDispatcher(raft::Node* node, request::Dispatcher* dispatcher, net::LoopPool* loops,
                  runtime::PriorityChannel* channel);

  // Queues an apply. A net loop may run it if it is `fast` and inline execution is on. Otherwise
  // only a worker may.
  void Schedule(bool fast);

 private:
  void Apply(UniqueTask& task);

  raft::Node* const node_;
  request::Dispatcher* const dispatcher_;
  net::LoopPool* const loops_;
  UniqueTask inline_task_;
  UniqueTask worker_task_;
};

}  // namespace kiwi::server
