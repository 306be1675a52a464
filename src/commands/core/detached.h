// A detached call runs on a worker of the client's node, after the connection's earlier writes and
// without any stripe lock. It suits commands that work or wait for long, such as FT.SEARCH. The
// handler locks stripes through ServerView::keyspace, proposes its writes there too, and may
// suspend the call to wait without a thread.
//
// A command asks for this with CommandSpec::detached. Its flags still decide how it is admitted,
// and how it runs inside a transaction, a script or ONCE, where Context::detached is null.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>

#include "base/runtime/future.h"
#include "base/scheduler/priority.h"

namespace kiwi::commands {

// Lives from the first run of the handler until the call is answered.
struct DetachedCall {
  int64_t since_ns = 0;  // The monotonic time at which the call arrived.
  scheduler::Priority priority = scheduler::Priority::kNormal;  // For work that it hands on.
  // A larger reply would make the server close the connection.
  size_t reply_bytes_max = 0;
  // Returns true if the call only reads, and its client has gone. Any thread may call it.
  std::function<bool()> abandoned = {};
  // Whatever the handler keeps between its runs. It may be destroyed on a net loop.
  std::shared_ptr<void> state = {};
  // To suspend the call, the handler sets this and returns without a reply. It must complete within
  // a bounded time, also at a shutdown. The request is then admitted again, and the handler runs
  // again.
  std::optional<runtime::Future<Status>> awaited = {};
};

}  // namespace kiwi::commands
