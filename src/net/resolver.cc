#include "net/resolver.h"

#include <netdb.h>

#include <cstring>
#include <map>
#include <utility>

#include "base/mutex.h"
#include "base/thread.h"

namespace kiwi::net {
namespace {

// Host names come from other nodes, so the cache and the number of lookup threads need limits.
constexpr size_t kCachedNamesMax = 4096;
constexpr size_t kLookupsMax = 64;

}  // namespace

Result<HostAddresses> LookUpHost(const std::string& host) {
  const addrinfo hints{.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM};
  addrinfo* list = nullptr;
  if (const int error = getaddrinfo(host.c_str(), nullptr, &hints, &list); error != 0) {
    return Status(StatusCode::kNetwork, gai_strerror(error));
  }
  HostAddresses addresses;
  for (const addrinfo* entry = list; entry != nullptr; entry = entry->ai_next) {
    char text[NI_MAXHOST];
    if (getnameinfo(entry->ai_addr, entry->ai_addrlen, text, sizeof text, nullptr, 0,
                    NI_NUMERICHOST) == 0) {
      addresses.emplace_back(text);
    }
  }
  freeaddrinfo(list);
  if (addresses.empty()) return Status(StatusCode::kNetwork, "the name has no address");
  return addresses;
}

std::optional<SocketAddress> ParseSocketAddress(const std::string& host, int port) {
  const addrinfo hints{.ai_flags = AI_NUMERICHOST | AI_NUMERICSERV,
                       .ai_family = AF_UNSPEC,
                       .ai_socktype = SOCK_STREAM};
  addrinfo* list = nullptr;
  if (getaddrinfo(host.c_str(), std::to_string(port).c_str(), &hints, &list) != 0)
    return std::nullopt;
  SocketAddress address{.length = list->ai_addrlen};
  std::memcpy(&address.storage, list->ai_addr, list->ai_addrlen);
  freeaddrinfo(list);
  return address;
}

// Shared between the resolver and its threads.
struct Resolver::State {
  explicit State(Lookup function) : lookup(std::move(function)) {}

  // The callbacks run under the lock, so that the resolver's destructor waits for them.
  void Finish(const std::string& host, const Result<HostAddresses>& result) KIWI_REQUIRES(mu) {
    if (result.ok()) {
      if (cache.size() >= kCachedNamesMax) cache.clear();
      cache[host] = *result;
    }
    const auto finished = lookups.extract(host);
    if (finished.empty()) return;
    for (const Callback& done : finished.mapped()) done(result);
  }

  const Lookup lookup;
  Mutex mu;
  std::map<std::string, HostAddresses> cache KIWI_GUARDED_BY(mu);
  // The lookups in progress, by host name, each with the callbacks that are waiting for its result.
  std::map<std::string, std::vector<Callback>> lookups KIWI_GUARDED_BY(mu);
};

Resolver::Resolver(Lookup lookup) : state_(std::make_shared<State>(std::move(lookup))) {}

Resolver::~Resolver() {
  MutexLock lock(state_->mu);
  state_->lookups.clear();
}

void Resolver::Resolve(const std::string& host, Callback done) {
  if (ParseSocketAddress(host, 0)) return done(HostAddresses{host});

  MutexLock lock(state_->mu);
  const auto [running, is_new] = state_->lookups.try_emplace(host);
  if (const auto cached = state_->cache.find(host); cached != state_->cache.end()) {
    done(cached->second);
  } else {
    running->second.push_back(std::move(done));
  }
  if (!is_new) return;
  if (state_->lookups.size() > kLookupsMax) {
    return state_->Finish(host, Status(StatusCode::kBusy, "too many names are being looked up"));
  }

  const Status started = StartDetachedThread("kiwi-resolve", [state = state_, host] {
    const Result<HostAddresses> result = state->lookup(host);
    MutexLock finishing(state->mu);
    state->Finish(host, result);
  });
  if (!started.ok()) state_->Finish(host, started);
}

}  // namespace kiwi::net
