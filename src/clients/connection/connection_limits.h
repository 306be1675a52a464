// Counts the connections of each ACL user on this node, and enforces maxclients, its reserve for
// administrators, and the users' own limits.
//
// Behind a load balancer, only a login shows who a client is. So a connection waits, and counts
// toward no limit, until it logs in or runs its first command as the default user. It then needs
// one of the ordinary places, which are maxclients less the reserve. The acceptor bounds the
// waiting connections by closing the oldest.
//
// Without a free ordinary place, an administrator may use the reserve. By default, the application
// is an administrator too, because both are the default user, so it can fill the reserve. An
// operator's connection then keeps waiting, and runs administrative commands meanwhile. It never
// takes another's place, because client libraries and exporters send such commands too.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <unordered_map>

#include "base/mutex.h"

namespace kiwi::connection {

// Client libraries recognize this error by its whole text, so it cannot name the limit.
inline constexpr std::string_view kTooManyClientsError = "ERR max number of clients reached";
inline constexpr std::string_view kTooManyClientsReply = "-ERR max number of clients reached\r\n";

// The class is thread-safe. Connections are identified by their client ids, which ascend.
class ConnectionLimits {
 public:
  enum class Place : uint8_t { kWaiting, kReserved, kOrdinary };
  enum class Purpose : uint8_t {
    kHandshake,  // A login, or a command such as SELECT or INFO. An administrator may keep waiting.
    kWork,
    kAdministration,  // An administrator keeps waiting only if the reserve is full.
  };
  struct Claim {
    std::string_view user;
    uint64_t user_max = 0;  // The user's own limit, or 0 for none.
    bool administrator = false;
    Purpose purpose = Purpose::kWork;
  };
  enum class Refusal : uint8_t { kNone, kNodeLimit, kUserLimit };
  struct Verdict {
    Refusal refusal = Refusal::kNone;  // A refusal changes nothing.
    Place place = Place::kWaiting;
  };

  // `reserved` is part of `max`, and must be below it. Lower limits close no connection.
  void SetLimits(size_t max, size_t reserved) KIWI_EXCLUDES(mu_);

  void Add(uint64_t id) KIWI_EXCLUDES(mu_);     // The connection begins to wait.
  void Remove(uint64_t id) KIWI_EXCLUDES(mu_);  // Ignores an unknown id.
  // Counts the connection for the claim's user. It keeps an ordinary place if it changes its user.
  // A connection that has been removed is being closed, and is neither counted nor refused.
  Verdict Admit(uint64_t id, const Claim& claim) KIWI_EXCLUDES(mu_);
  void LogOut(uint64_t id) KIWI_EXCLUDES(mu_);  // The connection waits again.
  // Removes the oldest waiting connection and returns its id. Returns 0 instead if at most `keep`
  // connections wait.
  uint64_t RemoveOldestWaiting(size_t keep) KIWI_EXCLUDES(mu_);

  // A client of the Sentinel port needs an ordinary place from the start. Returns false if none is
  // free.
  [[nodiscard]] bool AddSentinelClient() KIWI_EXCLUDES(mu_);
  void RemoveSentinelClient() KIWI_EXCLUDES(mu_);

  // Returns true if all ordinary places are taken.
  bool full() const KIWI_EXCLUDES(mu_);
  // Returns the number of the user's connections. Waiting ones have no user.
  size_t ConnectionsOf(std::string_view user) const KIWI_EXCLUDES(mu_);

 private:
  using UserCounts = std::map<std::string, size_t, std::less<>>;
  struct Entry {
    Place place = Place::kWaiting;
    UserCounts::iterator user = {};  // Invalid while the connection waits.
  };

  void Move(uint64_t id, Entry& entry, Place place, std::string_view user) KIWI_REQUIRES(mu_);
  void Erase(uint64_t id) KIWI_REQUIRES(mu_);
  size_t CountOf(std::string_view user) const KIWI_REQUIRES(mu_);
  Verdict AdmitToReserve(uint64_t id, Entry& entry, const Claim& claim) KIWI_REQUIRES(mu_);

  mutable Mutex mu_;
  size_t ordinary_max_ KIWI_GUARDED_BY(mu_) = SIZE_MAX;
  size_t reserved_max_ KIWI_GUARDED_BY(mu_) = 0;
  std::unordered_map<uint64_t, Entry> entries_ KIWI_GUARDED_BY(mu_);
  std::set<uint64_t> waiting_ KIWI_GUARDED_BY(mu_);
  size_t reserved_ KIWI_GUARDED_BY(mu_) = 0;
  size_t ordinary_ KIWI_GUARDED_BY(mu_) = 0;
  UserCounts users_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::connection
