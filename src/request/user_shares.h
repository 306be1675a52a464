// Lets heavy users step back. It charges each user for its requests, feeds scheduler::ShareRule
// with those loads and the node's utilisation, and publishes the verdicts in the users' accounts.
//
// Each node decides for its own clients. It learns of the other nodes' writers from the log. Their
// readers are invisible to it, so a node at which a user steps back tells the others, if that user
// writes through them.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "base/mutex.h"
#include "base/scheduler/share_rule.h"
#include "clients/peers/peer_calls.h"
#include "commands/acl/users.h"
#include "engine/applier.h"
#include "net/loop_pool.h"
#include "raft/node/node.h"
#include "request/batch/batch.h"
#include "request/batch/breaker.h"
#include "request/batch/dispatcher.h"
#include "request/batch/user_accounts.h"

namespace kiwi::request {

// Thread-safe. Times are monotonic.
class UserShares {
 public:
  // The collaborators must outlive every call.
  struct Parts {
    UserAccounts& accounts;
    const acl::AclUsers& users;
    const raft::Node& node;
    peers::PeerCalls& peers;
    Breaker& breaker;
    const Dispatcher& dispatcher;
  };
  explicit UserShares(const Parts& parts);

  // --- for the session of `batch`; `meter` must have an account ---
  // Counts the requests of a new batch. Call this before it is submitted.
  void OnParsed(const UserMeter& meter, const Batch& batch, int64_t now_ns);
  // Counts the time of a pass that has returned.
  void OnPassEnded(const UserMeter& meter, const Batch& batch, int64_t now_ns);
  // Notes that a batch in flight still waits for the log or a worker. Its loop may call this,
  // because it reads only what was parsed.
  void OnWaiting(const UserMeter& meter, const Batch& batch, int64_t now_ns);

  // Counts the writes of another node's client. Only the applying thread may call this.
  void OnReplayed(const engine::Applier::UserWrites& writes);
  // Samples the loads, and decides. Call this ten times a second. With `enabled` false, nobody
  // steps back.
  void Tick(const net::LoopPool& loops, bool enabled, int64_t now_ns) KIWI_EXCLUDES(mu_);

 private:
  struct Share {
    UserAccountRef account;
    scheduler::ShareRule::User user;
    UserUsage sampled;
    uint64_t replayed_ns = 0;       // The replayed part of sampled.load_ns.
    int64_t replayed_until_ns = 0;  // Until then, the user counts as a writer of other nodes.
    int64_t told_until_ns = 0;      // Until then, another node wants the user to step back.
    bool logged = false;            // The server's log says that the user has stepped back.
  };

  Share& ShareOf(const UserAccountRef& account) KIWI_REQUIRES(mu_);
  void NoteRequest(const UserAccountRef& account, int64_t now_ns, bool waits = false)
      KIWI_EXCLUDES(mu_);
  void OnTold(const std::vector<std::string>& names) KIWI_EXCLUDES(mu_);
  // Charges the users for the time since the last sample, and returns their total.
  UserUsage Charge(int64_t now_ns) KIWI_REQUIRES(mu_);
  // Returns the busy time of the busiest loop since the last call.
  int64_t SampleLoops(const net::LoopPool& loops);
  // Returns true if this node's own verdict holds for longer than a rare request makes it.
  bool StaysBack(const Share& share, int64_t now_ns) const KIWI_REQUIRES(mu_);
  void Publish(int64_t now_ns) KIWI_REQUIRES(mu_);

  const Parts parts_;
  const unsigned cores_;
  UserMeter replayed_;                                // The apply lock guards it.
  std::map<const net::Loop*, int64_t> loop_busy_ns_;  // Only Tick uses it.
  Mutex mu_;
  scheduler::ShareRule rule_ KIWI_GUARDED_BY(mu_);
  std::map<const UserAccount*, Share> shares_ KIWI_GUARDED_BY(mu_);
  int64_t sampled_ns_ KIWI_GUARDED_BY(mu_) = 0;
  uint64_t users_version_ KIWI_GUARDED_BY(mu_) = 0;
  bool enabled_ KIWI_GUARDED_BY(mu_) = true;
};

}  // namespace kiwi::request
