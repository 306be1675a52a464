// Brings the ACL users of this node's configuration into the log, as ClusterSettings does for settings. A
// node without peers applies them at every start. A new cluster takes those of its first leader; from then
// on the cluster's users count, and a node reports each user in which its configuration differs. Applying
// the files instead would revive a revoked user whenever a member starts with an old one. A node whose
// configuration sets a password while its cluster has none demands that password, as a restarted Redis
// would, until the cluster gets a password or a client of this node removes it again.
#pragma once

#include <atomic>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "acl/users.h"
#include "base/mutex.h"
#include "base/status.h"
#include "raft/node/read_queue.h"
#include "request/engine.h"

namespace kiwi::server {

class ClusterUsers final : private raft::ReadWaiter {
 public:
  // Both outlive it.
  ClusterUsers(request::Engine* engine, acl::AclUsers* users) : engine_(*engine), users_(*users) {}

  // Takes the users that the configuration names, and its requirepass. `complete`: it is meant to name
  // all users, and does not merely set a password. Call this before the node starts.
  void Configure(acl::AclUserTable configured, std::string password, bool complete)
      KIWI_EXCLUDES(mu_);

  // Lets clients log in by the newest users in this node's log, or else by those of its
  // configuration, until the node has caught up. A node under repair uses the users that it had
  // before. Call this before the node starts.
  Status PresumeNewest();
  // Once the node has started, before clients are served. May wait.
  void ApplyFileIfAlone();
  // A few times a second, one thread. Never waits.
  void Maintain();

  // Returns the users in which the configuration differed from the cluster at this start, and still
  // does. Later changes by ACL SETUSER do not add to them. Any thread.
  std::vector<std::string> Unapplied() KIWI_EXCLUDES(mu_);
  // Notes that the users were loaded from this node's files, or saved to them. That does not
  // apply `password`, the node's present requirepass. Any thread.
  void NoteFilesInForce(std::string password) KIWI_EXCLUDES(mu_);

 private:
  enum class Step : uint8_t { kAsk, kWait, kCompare, kHold, kDone };

  void ReadReady(raft::ReadProof /*proof*/) override {
    users_.NoteCaughtUp();
    step_ = Step::kCompare;
  }
  void ReadRefused() override { step_ = Step::kAsk; }
  bool DemandsPassword() const;
  void ProposeFirst();
  void Compare();
  // The caller holds a stripe, or no client is served yet.
  void ReportDifferences() KIWI_EXCLUDES(mu_);
  // Says how the cluster differs from the configuration in this user, or returns an empty text.
  std::string_view Difference(const std::string& name) const KIWI_REQUIRES(mu_);
  bool IgnoresPassword() const KIWI_REQUIRES(mu_);

  request::Engine& engine_;
  acl::AclUsers& users_;
  acl::AclUserTable configured_;
  bool complete_ = false;
  std::atomic<Step> step_{Step::kAsk};
  Mutex mu_;
  std::string password_ KIWI_GUARDED_BY(mu_);
  std::vector<std::string> unapplied_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::server
