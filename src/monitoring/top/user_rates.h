// Turns the counters of this node's ACL users into the rates of the report.
#pragma once

#include <cstdint>
#include <map>
#include <string>

#include "clients/connection/client_registry.h"
#include "commands/acl/users.h"
#include "monitoring/top/report.h"
#include "request/batch/user_accounts.h"

namespace kiwi::monitoring {

// Not thread-safe.
class UserRates {
 public:
  // The objects must outlive this one.
  struct Sources {
    const acl::AclUsers* users;
    request::UserAccounts* accounts;
    const connection::ClientRegistry* clients;
  };

  explicit UserRates(const Sources& sources) : sources_(sources) {}

  // Fills in the users, in whose rates older seconds count less and less. The first call after
  // construction or End has no rates yet. Call it about once a second.
  void Describe(int64_t now_ns, TopReport* report);
  void End() { *this = UserRates(sources_); }

 private:
  struct History {
    request::UserAccountRef account;  // Changes if the user is deleted and created again.
    request::UserUsage seen;
    UserRow recent;  // The decayed counts, multiplied by kRateSeconds.
  };

  void Advance();

  Sources sources_;
  int64_t described_ns_ = 0;
  double seconds_ = 0;  // The decayed time that the counts cover.
  std::map<std::string, History> histories_;
};

}  // namespace kiwi::monitoring
