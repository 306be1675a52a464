#include "upkeep/client_evictor.h"

#include <algorithm>

#include "base/log.h"

namespace kiwi::upkeep {
namespace {

void ToClientLimit(const config::Value& value, int64_t* limit) {
  *limit = value.text.ends_with('%') ? -value.number : value.number;
}

}  // namespace

void ClientEvictor::SetLimit(int64_t limit) {
  limit_ = limit;
  PublishLimit();
}

void ClientEvictor::PublishLimit() {
  // Raise a tiny limit, so that an operator can still connect and correct it.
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

config::Rows ClientEvictorRows(int64_t& limit) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Row(OptionType::kBytesOrPercent, "network.maxmemory-clients", Via<ToClientLimit>(&limit), "0",
          kRedis | kMutable,
          "Close the largest clients while all clients together hold more memory than this size or "
          "percentage of maxmemory; 0: no limit. Replicas and clients with CLIENT NO-EVICT are "
          "exempt."),
  };
}

config::Rows AccountRows(uint64_t& capacity_max) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Bytes("runtime.memory-account-max", &capacity_max, "0", 0, kUnbounded, kMutable | kTestOnly,
            "Act as if the node had at most this much free memory for requests; 0: no limit."),
  };
}

}  // namespace kiwi::upkeep
