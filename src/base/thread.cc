#include "base/thread.h"

#include <sched.h>

#include <algorithm>
#include <atomic>
#include <utility>
#include <vector>

#include "base/cgroup.h"

namespace kiwi {

unsigned CoreCount() {
  cpu_set_t allowed{};
  const unsigned cores = sched_getaffinity(0, sizeof(allowed), &allowed) == 0
                             ? static_cast<unsigned>(CPU_COUNT(&allowed))
                             : std::thread::hardware_concurrency();
  return std::max(1U, std::min(cores, CgroupQuotaCores().value_or(cores)));
}

Status RunInParallel(const std::string& name, size_t threads, size_t count,
                     FunctionRef<Status(size_t)> task) {
  std::atomic<size_t> next{0};
  std::atomic<bool> failed{false};
  Status first_error;  // Written only by the thread that sets `failed`.
  const auto work = [&] {
    for (size_t i = next++; i < count && !failed; i = next++) {
      if (Status status = task(i); !status.ok() && !failed.exchange(true))
        first_error = std::move(status);
    }
  };
  std::vector<std::thread> helpers;
  for (size_t i = 1; i < std::min(threads, count); ++i) {
    std::thread helper;
    if (!StartThread(name, &helper, work).ok()) break;
    helpers.push_back(std::move(helper));
  }
  work();
  for (std::thread& helper : helpers) helper.join();
  return first_error;
}

}  // namespace kiwi
