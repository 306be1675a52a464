// Finds a reachable node, or the leader, from a few addresses of a cluster.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "base/clock.h"
#include "client/client.h"

namespace kiwi::ctl {

using client::Client;
using client::Value;

// A reply may take this long if the node writes a checkpoint first.
inline constexpr int64_t kConversationMs = 600'000;

struct ClusterClientOptions {
  std::vector<Address> nodes;  // at least one
  client::ConnectOptions connect;
  int64_t timeout_ms = 30'000;  // for all that a call tries
  uint64_t shard =
      0;  // If not 0, a node of another shard is passed over in the search for the leader.
};

// Sends one command over a new connection. A server's error is a reply.
Result<Value> AskNode(const Address& node, const client::ConnectOptions& connect,
                      int64_t timeout_ms, const std::vector<std::string>& command);
// Appends the client addresses of the members in a reply to RAFT.STATUS, unless `nodes` has them.
void AddMemberAddresses(const Value& status, std::vector<Address>* nodes);

class ClusterClient {
 public:
  ClusterClient(const ClusterClientOptions& options, Clock* clock)
      : options_(options), clock_(clock) {}

  // RAFT.STATUS of the leader; if `any`, of a node that answers where no leader is found soon.
  Result<Value> Status(bool any);
  // Says the command to the leader, wherever that is. What surely had no effect is tried again.
  Result<Value> TellLeader(const std::vector<std::string>& command);
  // A connection to the leader, for commands that the caller sends by itself.
  Result<std::unique_ptr<Client>> ConnectToLeader();
  // To the first of the nodes that answers. Nothing is said twice; while none can be reached it goes
  // round them again. answered: gets the connection, to go on with; its replies may take long.
  Result<Value> TellAny(const std::vector<std::string>& command,
                        std::unique_ptr<Client>* answered = nullptr);

 private:
  struct Leader {
    std::unique_ptr<Client> client;
    Value status;
  };

  int64_t LeftMs(int64_t deadline_ns) const;
  // Sleeps, longer from time to time; tells once why, on standard error, so that nobody stares at a
  // silent tool. False: the time is over, and `why` is the last reason that says something.
  bool MayGoOn(int64_t deadline_ns, ::kiwi::Status* why);
  // Once around: the nodes given, and those that they name.
  Result<Leader> FindLeader(int64_t deadline_ns, Value* someone);

  const ClusterClientOptions options_;
  Clock* const clock_;
  int64_t backoff_ms_ = 0;
  bool told_ = false;
  ::kiwi::Status before_;  // why the attempt before this one came to nothing
};

}  // namespace kiwi::ctl
