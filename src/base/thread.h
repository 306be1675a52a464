// Starts threads, and says whether one may block. Background work belongs in a runtime::Service.
#pragma once

#include <pthread.h>

#include <algorithm>
#include <cstddef>
#include <string>
#include <system_error>
#include <thread>
#include <utility>

#include "base/function_ref.h"
#include "base/status.h"

namespace kiwi {

// Starts `run` on *thread. The name is truncated to the kernel's limit of 15 bytes. Returns
// kUnavailable instead of throwing if the system is out of threads or memory, since clients can
// cause that.
template <typename Run>
[[nodiscard]] Status StartThread(const std::string& name, std::thread* thread, Run run) {
  try {
    *thread = std::thread(std::move(run));
  } catch (const std::system_error& e) {
    return {StatusCode::kUnavailable,
            "cannot start the thread " + name + ": " + e.what() + " (see ulimit -u)"};
  }
  pthread_setname_np(thread->native_handle(), name.substr(0, 15).c_str());
  return {};
}

// Works like StartThread, for a thread that may be stuck when the process exits. `run` must own
// everything that it uses.
template <typename Run>
[[nodiscard]] Status StartDetachedThread(const std::string& name, Run run) {
  std::thread thread;
  KIWI_RETURN_IF_ERROR(StartThread(name, &thread, std::move(run)));
  thread.detach();
  return {};
}

// Returns the number of cores that this process may use, by its affinity mask and its container's
// processor quota. The result is at least 1. Reads several files of the kernel.
unsigned CoreCount();

// Runs task(0) to task(count - 1) on up to `threads` threads, including the caller's, and on fewer
// if the system cannot start that many. Tasks begin in order. Returns the first error, after which
// no further task begins.
Status RunInParallel(const std::string& name, size_t threads, size_t count,
                     FunctionRef<Status(size_t)> task);

// Tells a function whether its thread may block on a contended lock, on the disk, or on long work.
// Net loops must not block, nor may a thread that holds stripe locks (see ThreadMayBlock).
//
// MayBlock describes the thread, not the work. Slow work is marked by the channel to which a task
// is submitted, and by raft::Proposal::slow for a write.
enum class MayBlock : bool { kNo, kYes };

}  // namespace kiwi
