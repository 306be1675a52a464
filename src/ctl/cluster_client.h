// Connects kiwi-ctl to a cluster: loads its credentials, and finds a reachable node or the leader.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/clock.h"
#include "base/function_ref.h"
#include "base/runtime/runtime.h"
#include "base/status.h"
#include "net/client/client.h"
#include "net/tls/context.h"

namespace kiwi::ctl {

// --- credentials ---

// Returns the password from the first of these sources that is set: `given`, the content of `file`,
// KIWI_CTL_PASSWORD, REDISCLI_AUTH. Fails if the file cannot be read or is empty.
Result<std::string> FindPassword(const std::string& given, const std::string& file);
Result<std::string> ReadPasswordFile(const std::string& file);  // Thread-safe.
// Makes each login read `file` again, and fall back on the previous password, because the cluster
// may adopt a changed file much later. `connect` must hold the file's present password.
void FollowPasswordFile(const std::string& file, client::ConnectOptions* connect);

// The values of --cacert, --cert, --key, --sni and --insecure.
struct TlsFlags {
  std::string cacert = {};  // Empty means the system's CAs.
  std::string cert = {};
  std::string key = {};  // Empty means that `cert` holds the key.
  std::string sni = {};
  bool insecure = false;

  bool operator==(const TlsFlags&) const = default;
  bool given() const { return *this != TlsFlags(); }
};

// Converts the flags to TLS options. The password of the private key comes from KIWI_CTL_KEY_PASS.
tls::ContextOptions ContextOptionsOf(const TlsFlags& flags);
// Loads the certificates and the key that `flags` name, and makes `connect` use TLS.
Status EnableTls(const TlsFlags& flags, client::ConnectOptions* connect);

// Returns `args` with the values of --password and --key-command, and the credentials in URLs,
// masked, so that they can be shown in the process list.
std::vector<std::string> MaskPasswords(std::vector<std::string> args);

// --- finding a node ---

using client::Client;
using client::Value;

// The timeout for commands that wait for the node's disk.
inline constexpr int64_t kSlowReplyMs = 600'000;

struct ClusterClientOptions {
  std::vector<Address> nodes;  // Not empty.
  client::ConnectOptions connect;
  int64_t timeout_ms = 30'000;  // Covers all attempts of one call.
  uint64_t shard = 0;  // If not 0, the search for the leader skips the nodes of other shards.
  // The command-line flags behind `connect`, except --password.
  std::vector<std::string> login_flags;
};

// Returns the start of a kiwi-ctl command line that connects to `nodes` with this run's login
// flags. Messages use it to suggest commands that the operator can paste.
std::string CtlCommand(const ClusterClientOptions& options, const std::vector<Address>& nodes);
// Returns a name such as "cluster 17 at 10.0.0.1:6379" from a reply to RAFT.STATUS.
std::string NameCluster(const Value& status);

// Turns an error reply into kUnknownOutcome if the command may have taken effect, and otherwise
// into kInvalidArgument.
Status ErrorOf(const Value& reply);
// Sends one command over a new connection. An error reply is returned as a value.
Result<Value> AskNode(const Address& node, const client::ConnectOptions& connect,
                      int64_t timeout_ms, const std::vector<std::string>& command);
// Sends a command whose reply waits for a checkpoint. Every kSlowReplyMs, it gives up unless the
// node is still writing one. `ask_status` must fetch the node's RAFT.STATUS over a new connection.
// Leaves the client's timeout at kSlowReplyMs.
Result<Value> SendSlowCommand(Client* client, const std::vector<std::string>& command,
                              FunctionRef<Result<Value>()> ask_status);
// Appends to *nodes the client address of each member that a RAFT.STATUS reply lists, skipping
// duplicates.
void AddMemberAddresses(const Value& status, std::vector<Address>* nodes);

// Sends commands to a cluster, and retries with backoff until the timeout. A refused login is not
// retried. Not thread-safe.
class ClusterClient {
 public:
  ClusterClient(const ClusterClientOptions& options, Clock* clock)
      : options_(options), clock_(clock) {}

  // Restricts later calls to the cluster and shard of this RAFT.STATUS reply, so that a command
  // goes to the cluster that the operator has confirmed. If SendToAny fetched the reply, later
  // calls are also restricted to the node that sent it.
  void Pin(const Value& status);
  // Returns the leader's RAFT.STATUS. If `any` is true and no leader is found within 3 s, returns
  // the last status that another node has sent in that time.
  Result<Value> Status(bool any);
  // Finds the leader and sends the command. It retries only after errors that prove that the
  // command had no effect. Returns kUnknownOutcome if the connection broke after sending.
  Result<Value> SendToLeader(const std::vector<std::string>& command);
  Result<std::unique_ptr<Client>> ConnectToLeader();
  // Like SendToLeader, but uses the first configured node that answers. If `connection` is not
  // null, it receives the open connection for further commands, SendSlowCommand sends the command,
  // and a broken connection is reported as kNetwork.
  Result<Value> SendToAny(const std::vector<std::string>& command,
                          std::unique_ptr<Client>* connection = nullptr);

 private:
  struct Leader {
    std::unique_ptr<Client> client;
    Value status;
  };

  int64_t LeftMs(int64_t deadline_ns) const;
  // Sleeps before the next attempt, and prints the reason once. Returns false if no attempt is
  // left; `why` is then the most informative error.
  bool BackOff(int64_t deadline_ns, ::kiwi::Status* why);
  // Makes one attempt to find the leader, by asking the configured nodes and the members that they
  // list. `follower` receives the RAFT.STATUS of the last non-leader that answered.
  Result<Leader> FindLeader(int64_t deadline_ns, Value* follower);

  ClusterClientOptions options_;
  Clock* const clock_;
  std::string cluster_id_;           // Empty before Pin.
  std::optional<Address> answered_;  // The node that last replied to SendToAny.
  runtime::Backoff backoff_{50ms, 1s};
  bool explained_ = false;
  ::kiwi::Status previous_error_;
};

}  // namespace kiwi::ctl
