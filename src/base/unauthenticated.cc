#include "base/unauthenticated.h"

#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include <algorithm>
#include <map>
#include <string_view>

#include "base/hash.h"
#include "base/random.h"

namespace kiwi {
namespace {

std::string_view AddressBytes(const void* bytes, size_t size) {
  return {static_cast<const char*>(bytes), size};
}

// Returns the stage to evict from. Chooses kSilent only if at least a quarter of the
// unauthenticated connections are silent. Every connection starts out silent, so without this rule
// an attacker could send bytes on all of its own connections, and get each new client evicted
// before that client's first byte arrives.
Evictable::Stage StageToEvict(std::span<const Evictable> connections) {
  using Stage = Evictable::Stage;
  const auto silent = std::ranges::count(connections, Stage::kSilent, &Evictable::stage);
  const auto talking = std::ranges::count(connections, Stage::kTalking, &Evictable::stage);
  if (silent + talking == 0) return Stage::kLoggedIn;
  return 3 * silent >= talking ? Stage::kSilent : Stage::kTalking;
}

}  // namespace

PeerSource SourceOf(int fd) {
  sockaddr_storage peer{};
  socklen_t length = sizeof peer;
  if (::getpeername(fd, reinterpret_cast<sockaddr*>(&peer), &length) != 0) return 0;
  return SourceOf(peer);
}

PeerSource SourceOf(const sockaddr_storage& peer) {
  if (peer.ss_family == AF_INET) {
    return Checksum64(AddressBytes(&reinterpret_cast<const sockaddr_in&>(peer).sin_addr, 4));
  }
  if (peer.ss_family != AF_INET6) return 0;
  return Checksum64(AddressBytes(&reinterpret_cast<const sockaddr_in6&>(peer).sin6_addr, 8));
}

LoginThrottle::LoginThrottle() : seed_(EntropySeed()) {}

int64_t LoginThrottle::Count(PeerSource source, bool accepted, int64_t now_ms,
                             std::string_view user) {
  constexpr int64_t kFreeMs = (kFreeFailures - 1) * kFailureMs;
  // A peer chooses the names, so it must not reach the whole table with them.
  constexpr uint64_t kDebtsOfSource = 256;
  const uint64_t hash =
      Hash64(AddressBytes(&source, sizeof source), seed_) + Hash64(user, seed_) % kDebtsOfSource;
  MutexLock lock(mu_);
  int64_t& paid_off_ms = paid_off_ms_[hash % paid_off_ms_.size()];
  const int64_t debt_ms = std::max<int64_t>(0, paid_off_ms - now_ms);
  if (!accepted) paid_off_ms = now_ms + std::min(debt_ms + kFailureMs, kFreeMs + kDelayMsMax);
  return std::clamp<int64_t>(debt_ms - kFreeMs, 0, kDelayMsMax);
}

Evictable::Stage Evictable::StageOf(int fd) {
  tcp_info info{};
  socklen_t length = sizeof info;
  const bool known = ::getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &length) == 0;
  // Count data segments, because tcpi_bytes_received also counts a FIN.
  return known && info.tcpi_data_segs_in > 0 ? Stage::kTalking : Stage::kSilent;
}

size_t ChooseEvicted(std::span<const Evictable> connections) {
  const Evictable::Stage stage = StageToEvict(connections);
  std::map<PeerSource, size_t> counts;
  size_t chosen = 0;
  size_t most = 0;
  for (size_t i = connections.size(); i-- > 0;) {
    if (connections[i].stage != stage) continue;
    const size_t count = ++counts[connections[i].source];
    if (count < most) continue;
    most = count;
    chosen = i;
  }
  return chosen;
}

}  // namespace kiwi
