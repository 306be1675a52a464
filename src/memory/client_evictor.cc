#include "memory/client_evictor.h"

#include <algorithm>

#include "base/log.h"

namespace kiwi::memory {

void ClientEvictor::SetLimit(int64_t amount, bool percent) {
  limit_ = percent ? -amount : amount;
  PublishLimit();
}

void ClientEvictor::PublishLimit() {
  // A tiny limit must leave room for the operator who corrects it.
  constexpr uint64_t kLimitBytesMin = 256 << 10;
  const int64_t limit = limit_;
  const uint64_t bytes = limit >= 0 ? static_cast<uint64_t>(limit)
                                    : memory_->limit_bytes() / 100 * static_cast<uint64_t>(-limit);
  settings_->SetClientsMemoryLimit(bytes == 0 ? 0 : std::max(bytes, kLimitBytesMin));
}

void ClientEvictor::RunCycle() {
  PublishLimit();  // maxmemory may have changed, and a percentage depends on it.
  const size_t bytes = settings_->clients_memory_limit();
  if (bytes == 0) return;
  const size_t evicted = registry_->EvictAbove(bytes);
  if (evicted == 0) return;
  stats_->Local().Add(request::Counter::kEvictedClients, evicted);
  KIWI_LOG(kWarn, "closed the largest clients: all clients exceed maxmemory-clients count={}",
           evicted);
}

}  // namespace kiwi::memory
