// Counts what each ACL user takes of this node, for INFO userstats, the metrics and UserShares.
//
// A user's account has one cell of counters for each thread that has served the user, so counting
// takes no lock and shares no cache line. Readers sum the cells.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "base/metrics/report.h"
#include "base/mutex.h"
#include "commands/acl/users.h"

namespace kiwi::request {

struct UserUsage {
  uint64_t requests = 0;
  uint64_t processor_ns = 0;  // The time of commands, including writes through other nodes.
  uint64_t bytes_in = 0;
  uint64_t bytes_out = 0;
  uint64_t refused = 0;
  // The cost of the requests that can step back, with estimates for the network and the log.
  uint64_t load_ns = 0;
  uint64_t log_ns = 0;  // The part of load_ns for the log and the applier, which are serial.

  void Add(const UserUsage& other);
};

// Thread-safe.
class UserAccount {
 public:
  // Only one thread at a time may write a cell, with metrics::Bump. See UserUsage for the fields.
  struct alignas(64) Cell {
    std::atomic<uint64_t> requests{0};
    std::atomic<uint64_t> processor_ns{0};
    std::atomic<uint64_t> bytes_in{0};
    std::atomic<uint64_t> bytes_out{0};
    std::atomic<uint64_t> load_ns{0};
    std::atomic<uint64_t> log_ns{0};
  };

  UserAccount(std::string_view user, bool has_label) : name(user), labelled(has_label) {}

  // Returns the cell of a writer, which lives as long as the account. `writer` is any address that
  // identifies it, and there must be few of them.
  Cell& CellOf(const void* writer) KIWI_EXCLUDES(mu_);
  // Counts a request or a login that was refused because of a limit or a missing permission.
  void CountRefusal() { refused_.fetch_add(1, std::memory_order_relaxed); }
  UserUsage Sum() const KIWI_EXCLUDES(mu_);

  const std::string name;
  const bool labelled;               // The user has metrics of its own.
  std::atomic<bool> deleted{false};  // Written by UserAccounts.
  // UserShares writes these flags.
  std::atomic<bool> steps_back{false};
  std::atomic<bool> has_other_priority{false};  // The user's rules say High or Low.
  std::atomic<bool> noticed{false};  // A request has been reported since the last sample.

 private:
  std::atomic<uint64_t> refused_{0};
  mutable Mutex mu_;
  std::map<const void*, Cell> cells_ KIWI_GUARDED_BY(mu_);
};
using UserAccountRef = std::shared_ptr<UserAccount>;

// The accounts of the users that have used this node. Thread-safe.
class UserAccounts {
 public:
  // Further users share the label kOtherUsers, which is no valid name of a user.
  static constexpr size_t kLabelsMax = 100;
  static constexpr std::string_view kOtherUsers = "other users";

  explicit UserAccounts(const acl::AclUsers* users) : users_(*users) {}  // Must outlive this.

  // Returns the account of an existing user, and creates it at the first call.
  UserAccountRef Of(std::string_view user) KIWI_EXCLUDES(mu_);
  void CountRefusal(std::string_view user) { Of(user)->CountRefusal(); }
  // Returns all accounts, sorted by name, and drops those of deleted users.
  std::vector<UserAccountRef> All() KIWI_EXCLUDES(mu_);
  // `connections_of` returns the number of a user's connections on this node.
  void AddStats(FunctionRef<size_t(const std::string&)> connections_of, metrics::Report& out)
      KIWI_EXCLUDES(mu_);

 private:
  void DropDeleted() KIWI_REQUIRES(mu_);

  const acl::AclUsers& users_;
  Mutex mu_;
  std::map<std::string, UserAccountRef, std::less<>> accounts_ KIWI_GUARDED_BY(mu_);
  uint64_t checked_version_ KIWI_GUARDED_BY(mu_) = 0;  // AclUsers::version() at DropDeleted.
  size_t labels_ KIWI_GUARDED_BY(mu_) = 0;
  // Deleted users without a label. They keep the counters of kOtherUsers from falling.
  UserUsage deleted_others_ KIWI_GUARDED_BY(mu_);
};

// Caches one writer's cell in one account. Not thread-safe.
class UserMeter {
 public:
  // `account` may be null. See UserAccount::CellOf for `writer`.
  void Follow(const UserAccountRef& account, const void* writer) {
    if (account == account_ && writer == writer_) [[likely]]
      return;
    account_ = account;
    writer_ = writer;
    cell_ = account == nullptr ? nullptr : &account->CellOf(writer);
  }
  // Both are null without an account.
  const UserAccountRef& account() const { return account_; }
  UserAccount::Cell* cell() const { return cell_; }

 private:
  UserAccountRef account_;
  const void* writer_ = nullptr;
  UserAccount::Cell* cell_ = nullptr;
};

}  // namespace kiwi::request
