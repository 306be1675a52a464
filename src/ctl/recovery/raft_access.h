// Connects to nodes on their raft ports.
//
// A connection to a raft port authenticates with the raft secret instead of a password. A node
// without a raft port accepts the same requests on its client port.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "ctl/cluster_client.h"
#include "ctl/subcommand.h"
#include "raft/identity/protocol.h"

namespace kiwi::ctl {

struct RaftAccessOptions {
  // The raft addresses. If empty, they are fetched from a node of `cluster`.
  std::vector<std::string> addresses;
  ClusterClientOptions cluster;
  std::string secret_file;
  TlsFlags tls;  // With a certificate, the raft ports use TLS, unless `plain` is set.
  bool plain = false;
};

struct RaftAccess {
  std::unique_ptr<identity::Nodes> nodes;
  std::vector<Address> addresses;  // Not empty.
};

// `options` must outlive the result, because each login reads the password from `options`.
Result<RaftAccess> OpenRaftAccess(const RaftAccessOptions& options);

// Repeats `attempt` while it returns kBusy, for at most `timeout_ms`. Returns its last result.
Status RetryWhileBusy(int64_t timeout_ms, FunctionRef<Status()> attempt);

// Returns a subcommand that connects to raft ports, with the flags for that. `run` gets the options
// that result from them, and returns the exit code.
Subcommand OnRaftPorts(const char* name, const char* description,
                       std::function<int(const RaftAccessOptions&, const Globals&)> run);

}  // namespace kiwi::ctl
