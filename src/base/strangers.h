// The two rules by which all ports treat peers that have not logged in: how long the answer to a login
// waits, and which connection gives way when there are too many (docs/decisions/079-strangers.md).
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <span>

#include "base/mutex.h"

namespace kiwi {

// Identifies the origin of a connection: an IPv4 address, or the /64 network of an IPv6 address.
using PeerSource = uint64_t;

// Returns the source of a connected socket. Unix sockets and broken connections share one source.
PeerSource SourceOf(int fd);

// Slows down the guessing of passwords. A source may fail ten times at once, and then ten times a
// second. Beyond that, the answers to its logins wait. Right logins wait as long as wrong ones, or a
// guesser would take silence for a refusal. No login is refused, and none waits longer than
// kDelayMsMax, so nobody can lock others out. The class is thread-safe and has a fixed size.
class LoginThrottle {
 public:
  static constexpr int64_t kFailureMs = 100;
  static constexpr int64_t kFreeFailures = 10;
  static constexpr int64_t kDelayMsMax = 1000;

  LoginThrottle();

  // Counts a login at the monotonic time `now_ms`. Returns the milliseconds for which the caller must
  // hold back its answer, and all further requests of its connection.
  int64_t Count(PeerSource source, bool accepted, int64_t now_ms) KIWI_EXCLUDES(mu_);

 private:
  const uint64_t seed_;
  Mutex mu_;
  // The time at which a source's failures are paid off. Sources with the same hash share an element.
  std::array<int64_t, 4096> paid_off_ms_ KIWI_GUARDED_BY(mu_) = {};
};

// A connection that may be evicted for a new one.
struct Evictable {
  enum class Stage : uint8_t { kSilent, kTalking, kLoggedIn };

  // Returns kSilent if no byte has arrived on the TCP socket, whether read or not, or else kTalking.
  static Stage StageOf(int fd);

  PeerSource source = 0;
  Stage stage = Stage::kSilent;
};

// Returns the index of the connection that gives way. `connections` is not empty, and begins with the
// oldest. Silent connections go first, and those that have logged in go last. Within a stage, the
// source with the most connections loses its oldest.
size_t ChooseEvicted(std::span<const Evictable> connections);

}  // namespace kiwi
