// Carries the FAULT commands to the other members of this node's cluster, over the peer links.
//
// A fault such as a partition or a crash would block its own confirmation. So an injection takes
// two calls: the target accepts the fault and replies, and only the second call begins it. If that
// call is lost, the target begins the fault after a second, so a confirmed fault always happens.
//
// A node that is cut off cannot list its faults. So its confirmation includes all of them, and the
// caller passes them on to the other members, which list them while that node does not answer.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/mutex.h"
#include "base/status.h"
#include "clients/peers/peer_calls.h"
#include "commands/acl/users.h"
#include "server/faults.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::server {

// Thread-safe. The methods wait for other nodes, so they must not run on a net loop. `target` is
// the id of another member. Errors name it, and are meant for the client.
class FaultCalls {
 public:
  // `faults` is null unless fault.enabled is set, and this node then refuses faults. The arguments
  // must outlive the object.
  FaultCalls(Faults* faults, peers::PeerCalls* peers, raft::Node* node, const acl::AclUsers* users);

  // Returns kNotFound if an end of the fault's link is no member. A node that is no member itself
  // cannot tell, and accepts all ids.
  Status CheckEnds(const FaultOrder& order) const;
  // Returns the id of the fault that `words` describe (Faults::Parse). After kUnknownOutcome the
  // fault may be active, and after any other error it is not.
  Result<uint64_t> Inject(raft::NodeId target, std::span<const std::string_view> words,
                          const acl::AclUser& user);
  // These three work like the methods of Faults.
  Result<uint64_t> Clear(raft::NodeId target, std::optional<uint64_t> id);
  Result<std::vector<ActiveFault>> List(raft::NodeId target);
  Result<std::vector<FaultEvent>> Events(raft::NodeId target, uint64_t count);

  struct Cleared {
    uint64_t count = 0;
    std::string silent;  // Names the running members that did not answer. Empty if there are none.
  };
  // Ends all faults of the other members.
  Cleared ClearOthers();

  struct Listing {
    // For a silent member, those that it had when it last answered or confirmed a fault.
    std::vector<ActiveFault> faults;
    std::vector<raft::NodeId> silent;  // Unreachable, or not running.
  };
  // Lists the faults of the other members, by node and id.
  Listing ListOthers() KIWI_EXCLUDES(mu_);

 private:
  struct LastKnown {
    std::vector<ActiveFault> faults;
    int64_t at_ns = 0;
  };

  void Serve();
  template <typename Request, typename Reply>
  Result<Reply> Ask(raft::NodeId target, const rpc::Method<Request, Reply>& method,
                    const std::type_identity_t<Request>& request);
  template <typename Request, typename Reply>
  peers::Outcome<Reply> AskOthers(const rpc::Method<Request, Reply>& method);
  void Remember(raft::NodeId member, std::vector<ActiveFault> faults) KIWI_EXCLUDES(mu_);
  // Returns the remembered faults that have not expired since.
  std::vector<ActiveFault> Recall(raft::NodeId member) KIWI_EXCLUDES(mu_);

  Faults* const faults_;
  peers::PeerCalls& peers_;
  raft::Node& node_;
  const acl::AclUsers& users_;

  Mutex mu_;
  std::map<raft::NodeId, LastKnown> last_known_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::server
