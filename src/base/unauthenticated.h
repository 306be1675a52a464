// Defenses against unauthenticated peers, shared by all ports: delaying login replies, and choosing
// which connection to evict when there are too many.
#pragma once

#include <sys/socket.h>

#include <array>
#include <cstddef>
#include <cstdint>
#include <span>
#include <string_view>

#include "base/mutex.h"

namespace kiwi {

// Identifies the origin of a connection: an IPv4 address, or the /64 network of an IPv6 address.
using PeerSource = uint64_t;

// Returns the PeerSource of a connected socket. All Unix sockets and broken connections map to the
// same PeerSource.
PeerSource SourceOf(int fd);
PeerSource SourceOf(const sockaddr_storage& peer);

// Slows down password guessing. A PeerSource may fail ten logins of one user name in a burst, and
// then ten per second. Beyond that, replies to such logins are delayed. Successful logins are
// delayed too; otherwise an attacker would know that a guess was wrong as soon as the reply was
// late. No login is refused, and none is delayed by more than kDelayMsMax, so an attacker cannot
// lock out other clients. Thread-safe, and uses a fixed amount of memory.
class LoginThrottle {
 public:
  static constexpr int64_t kFailureMs = 100;
  static constexpr int64_t kFreeFailures = 10;
  static constexpr int64_t kDelayMsMax = 1000;

  LoginThrottle();

  // Records a login attempt at the monotonic time `now_ms`. Returns the milliseconds for which the
  // caller must delay the reply and all further requests on that connection. `user` is the name
  // that the peer has given, whether or not such a user exists, on a port that has several.
  int64_t Count(PeerSource source, bool accepted, int64_t now_ms, std::string_view user = {})
      KIWI_EXCLUDES(mu_);

 private:
  const uint64_t seed_;
  Mutex mu_;
  // For each hash of a PeerSource and a user, the time at which its penalty ends. Each failed login
  // adds kFailureMs.
  std::array<int64_t, 8192> paid_off_ms_ KIWI_GUARDED_BY(mu_) = {};
};

// A connection that may be evicted in favor of a new one.
struct Evictable {
  enum class Stage : uint8_t { kSilent, kTalking, kLoggedIn };

  // Returns kTalking if any byte has arrived on the TCP socket, even an unread one, and kSilent
  // otherwise.
  static Stage StageOf(int fd);

  PeerSource source = 0;
  Stage stage = Stage::kSilent;
};

// Returns the index of the connection to evict. `connections` must be non-empty and ordered oldest
// first. First chooses a stage: normally connections that have sent nothing (kSilent), then those
// that have not logged in (kTalking), and logged-in ones last. Within that stage, picks the oldest
// connection from the PeerSource that has the most connections.
size_t ChooseEvicted(std::span<const Evictable> connections);

}  // namespace kiwi
