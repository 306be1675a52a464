#pragma once

#include <pthread.h>

#include <string>
#include <system_error>
#include <thread>
#include <utility>

#include "base/status.h"

namespace kiwi {

// Starts `run` on *thread. The kernel keeps 15 bytes of the name. Returns kUnavailable instead of
// throwing if the system is out of threads or memory, since clients can cause that.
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

}  // namespace kiwi
