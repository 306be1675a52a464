// Implements the rules in src/raft/identity on a running node. The service answers the requests
// defined in raft/identity/protocol.h, sends Hello to disconnected members, and lets an
// uninitialized node join or bootstrap a cluster. It also refuses clients while this node's data
// must not be served, for example while its disk is uninitialized or fenced.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "cluster/membership/local_node.h"
#include "commands/acl/audit_log.h"
#include "raft/identity/admission.h"
#include "raft/identity/protocol.h"
#include "raft/transport/calls.h"
#include "storage/crypt/keyring.h"

namespace kiwi::membership {

// The peers and encryption keys that this node would read from its configuration if it restarted
// now.
struct NextStart {
  identity::Peers peers;
  std::shared_ptr<const storage::Keyring> keys;
};

// The carrier of the identity methods (base/rpc). Thread-safe. Every node has this service, even
// without a raft.port.
class IdentityService final : public rpc::Server, private raft::Callee, private identity::Nodes {
 public:
  // `calls` is null without a raft.port. The pointers must outlive the service. Create the service
  // before the transport starts, and destroy it after the transport has stopped.
  IdentityService(const LocalNode& local, raft::Calls* calls, const raft::Member& self,
                  identity::Peers peers, acl::AuditLog* audit);

  // Call the setters before Start. `view` supplies the value of NodeView::shard, and must not
  // block. Its argument is true if the disk is intact.
  void SetShardView(std::function<std::string(bool)> view) { shard_view_ = std::move(view); }
  // `read` loads the configuration as a restart would, and fails if that configuration would keep
  // the server from starting. `read` may block.
  void SetNextStart(std::function<Result<NextStart>()> read) { next_start_ = std::move(read); }
  // `note` receives the nodes of each Introduce request.
  void SetIntroductionHandler(std::function<void(std::span<const identity::Whereabouts>)> note) {
    note_whereabouts_ = std::move(note);
  }
  // `restart` requests a clean restart of the process.
  void SetRestartHandler(std::function<void()> restart) { restart_ = std::move(restart); }
  // Returns the service for handlers that may block. Without a raft.port, there is none.
  runtime::Service* admin() const;
  // Serves a step of a recovery on admin(), and records `action` in the audit log for each call.
  template <typename Request, typename Response, typename Handler>
  void ServeAudited(const rpc::Method<Request, Response>& method, std::string_view action,
                    Handler handler) {
    const auto audited = [this, action, handler]([[maybe_unused]] const Request& request) {
      Audit(action);
      if constexpr (std::is_same_v<Request, rpc::Nothing>) {
        return handler();
      } else {
        return handler(request);
      }
    };
    Serve(method, audited, admin());
  }
  // Call this after starting the Raft node, and before starting the transport. Clients may already
  // be using the service, because a sole voter accepts them during its replay.
  void Start();
  // Returns true if this node is a sole voter that must call Listen before its Raft node resumes.
  bool MustListen() const;
  // Blocks for half a second, in which a cluster that has outgrown this disk can call
  // (raft/identity/sole_voter.h). Call this after starting the transport, and before any Maintain.
  void Listen();
  // Returns true while new clients should stay in the listen backlog, because a restart would soon
  // disconnect them. This lasts at most a few seconds.
  bool ExpectsRestart() const;
  // Re-evaluates whether to refuse clients, and contacts other nodes. Call this ten times a second,
  // on one thread. Never blocks.
  void Maintain();

  // Records that a node of a cluster to which this node does not belong has contacted it, expecting
  // it to be a member of `shard`. Never blocks.
  void NoteCalledAs(uint32_t shard) KIWI_EXCLUDES(mu_);
  // Describes the other cluster that has recently called this member as one of its own. Returns an
  // empty string if there is none.
  std::string DescribeForeignCaller() const KIWI_EXCLUDES(mu_);

  // While `note` is not empty and the node refuses clients, it gives `note` as the reason, and no
  // other advice. Never blocks.
  void NoteJob(std::string note) KIWI_EXCLUDES(mu_);

  const raft::Member& self() const { return self_; }
  // Returns this node's description of itself, as sent to other nodes and to kiwi-ctl. Never waits
  // for the disk.
  identity::NodeView View() const;
  // Returns the interface for calling other nodes. Calls to this node's own address are served
  // locally.
  identity::Nodes& nodes() { return *this; }

  // The following methods block on the disk and on other nodes. Their errors are those that the
  // corresponding RAFT commands report.

  // Bootstraps a new cluster that consists of this uninitialized node and `others`.
  Status Create(std::vector<Address> others);
  // Joins this uninitialized node to the cluster that `contacts` belong to. Keeps trying for up to
  // 20 s.
  Status Join(const std::vector<Address>& contacts);
  // Replaces member `id` with the node at `address`, and fences the member's old disk. If no node
  // answers at that address, the member becomes a learner without a disk. If the port in `address`
  // is 0, the member's current address is used.
  Status Replace(raft::NodeId id, Address address);

 private:
  void OnCall(std::string_view method, std::string request, Reply reply) override;
  void Send(const Address& to, const rpc::Spec& method, std::string request,
            rpc::Done<std::string> done) override;
  void Audit(std::string_view action);
  Result<identity::NodeView> OnHello(const identity::Hello& hello) KIWI_EXCLUDES(mu_);

  identity::Peers CurrentPeers() const;
  // Like View, but does not fill in NodeView::shard.
  identity::NodeView OwnView() const KIWI_EXCLUDES(mu_);
  void UpdateGate(const identity::NodeView& self) KIWI_EXCLUDES(mu_);
  void Greet(const identity::NodeView& self);
  void CheckRollback(const identity::NodeView& self, const identity::NodeView& other);
  void Meet(const identity::NodeView& other) KIWI_EXCLUDES(mu_);
  Status NoteIntroduction(const identity::Introduce& introduction);
  Status Enter(const identity::NodeView& self) KIWI_EXCLUDES(mu_);
  Status TakeRecordOf(const Address& initial_member);
  Status AskForToken(identity::NodeView self, const Address& leader);
  Status Bootstrap(const identity::NodeView& self, std::span<const identity::Surveyed> others,
                   bool automatic);
  Result<NextStart> ReadNextStart() const;
  Result<identity::Peers> CheckRestart(bool needs_keys) const;
  Status Take(const identity::JoinToken& token) KIWI_EXCLUDES(disk_mu_, mu_);
  Status Fence(const raft::Membership& successor) KIWI_EXCLUDES(disk_mu_);
  void FenceFork() KIWI_EXCLUDES(disk_mu_);
  Result<identity::JoinToken> Admit(const identity::NodeView& node);
  Status Commit(identity::JoinToken& token);
  Result<std::string> ReadStaged(uint64_t offset) KIWI_EXCLUDES(disk_mu_);
  // Changes the staged file with `write`, and returns its name.
  Result<std::string> Stage(FunctionRef<Status()> write) KIWI_EXCLUDES(disk_mu_);

  const LocalNode local_;
  const raft::Member self_;
  const identity::Peers peers_;
  acl::AuditLog* const audit_;
  raft::Calls* const calls_;  // Null without a raft.port.
  std::function<std::string(bool)> shard_view_;
  std::function<Result<NextStart>()> next_start_;
  std::function<void(std::span<const identity::Whereabouts>)> note_whereabouts_;
  std::function<void()> restart_;
  std::atomic<int64_t> started_ns_{0};
  // The node started uninitialized, and can become a member without an operator.
  std::atomic<bool> seeks_token_{false};
  int64_t next_greeting_ns_ = 0;
  std::atomic<bool> entering_{false};
  std::atomic<int64_t> staging_until_ns_{0};
  // The node has accepted a join token, and becomes a member when it restarts.
  std::atomic<bool> restarting_{false};
  // Set from requesting a join token until accepting it, because a second request could make the
  // leader admit this node again, which would invalidate the first token.
  std::atomic<bool> asking_{false};

  Mutex disk_mu_;  // Serializes changes to the identity file and the staged file.
  mutable Mutex mu_;
  Address caller_ KIWI_GUARDED_BY(mu_);
  int64_t caller_until_ns_ KIWI_GUARDED_BY(mu_) = 0;
  Address foreign_caller_ KIWI_GUARDED_BY(mu_);
  int64_t foreign_caller_until_ns_ KIWI_GUARDED_BY(mu_) = 0;
  uint32_t called_as_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t called_until_ns_ KIWI_GUARDED_BY(mu_) = 0;
  identity::Condition uninitialized_ KIWI_GUARDED_BY(mu_) = {identity::State::kUninitialized,
                                                             "this node has no data"};
  std::string job_note_ KIWI_GUARDED_BY(mu_);
  identity::Condition logged_ KIWI_GUARDED_BY(mu_);
  int64_t logged_ns_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::membership
