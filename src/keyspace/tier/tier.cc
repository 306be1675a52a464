#include "keyspace/tier/tier.h"

#include <unistd.h>

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/log.h"
#include "base/mutex.h"

namespace kiwi::keyspace {

Result<Tier::Handle> Tier::Open(TierOptions options) {
  KIWI_CHECK(Get() == nullptr, "a process has one tier");
  // Rows are written in order and cached as values, so the engine needs little memory.
  options.store.write_buffer_bytes =
      std::clamp<uint64_t>(options.memory_bytes / 16, 2 << 20, 96 << 20);
  options.store.block_cache_bytes = 1 << 20;
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<ColdStore> store, ColdStore::Open(options.store));
  // A closed tier stays allocated, because a keyspace may be freeing stubs while the process exits.
  static Tier* last = nullptr;
  delete std::exchange(last, new Tier(std::move(options), std::move(store)));
  current_ = last;
  return Handle(last);
}

void Tier::Closer::operator()(Tier* tier) const {
  current_ = nullptr;
  tier->store().Close();
}

void Tier::Abandon(const Status& why) const {
  static Mutex first;  // Other threads that meet the fault wait here for the end.
  MutexLock lock(first);
  KIWI_LOG(kError, "the cold store is unreadable dir={} error=\"{}\"", options_.store.path,
           why.ToString());
  if (options_.restart) options_.restart();
  FlushLog();
  _exit(1);
}

}  // namespace kiwi::keyspace
