// Reaches nodes on their raft ports, where the raft secret is the authority and no password is needed. A node without that
// port takes the same requests on its client port.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "ctl/cluster_client.h"
#include "ctl/credentials.h"
#include "identity/protocol.h"

namespace kiwi::ctl {

struct RaftAccessOptions {
  std::vector<std::string> addresses;  // If it is empty, a node of `cluster` names them.
  ClusterClientOptions cluster;
  std::string secret_file;
  TlsFlags tls;  // With a certificate, the raft ports use TLS, unless `plain` is set.
  bool plain = false;
};

struct RaftAccess {
  std::unique_ptr<identity::Nodes> nodes;
  std::vector<Address> addresses;  // Not empty.
};

// `options` must outlive the result, which logs in with their present password.
Result<RaftAccess> OpenRaftAccess(const RaftAccessOptions& options);

// Returns true if the node has its group's data, and follows a leader.
bool IsInService(const identity::NodeView& node);
// Repeats `attempt` while it returns kBusy, for at most `timeout_ms`. Returns its last result.
Status RetryWhileBusy(int64_t timeout_ms, FunctionRef<Status()> attempt);

}  // namespace kiwi::ctl
