// Tracks the client connections of all net loops, so that any thread can list them (CLIENT LIST) or
// close them.
//
// Each session publishes its state in a ClientRecord, at the cost of a few relaxed stores per
// batch. Readers access the records directly, without waking any net loop.
#pragma once

#include <algorithm>
#include <array>
#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/function_ref.h"
#include "base/metrics/report.h"
#include "base/mutex.h"
#include "base/scheduler/priority.h"
#include "base/unauthenticated.h"
#include "clients/connection/connection_limits.h"
#include "commands/core/client_info.h"
#include "commands/core/pubsub_view.h"

namespace kiwi::connection {

class PushQueue;

struct ClientEndpoint {
  std::string address;
  std::string local_address;
  int fd = -1;
  bool unix_socket = false;
  bool tls = false;
  int64_t created_ms = 0;  // On the caller's clock, like all times in this file.
  PeerSource source = 0;
  uint64_t node = 0;  // Set by the registry.
  // The ACL user names in the client's TLS certificate (tls-auth-clients-user).
  std::vector<std::string> certificate_users = {};
  bool surplus = false;  // The node had maxclients connections when this one arrived.
};

class ClientRecord {
 public:
  enum Flag : uint32_t {
    kCloseAfterReply = 1u << 0,
    kCloseSoon = 1u << 1,
    kTransactionDirty = 1u << 2,
    kNoEvict = 1u << 3,
    kBlocked = 1u << 4,
    kWaits = 1u << 5,      // The client is blocked in a way that CLIENT UNBLOCK can end.
    kUnblocked = 1u << 6,  // CLIENT UNBLOCK has ended the wait.
    kUnblockedByError = 1u << 7,
    kNoTouch = 1u << 8,
    kMonitor = 1u << 9,
    kTracking = 1u << 10,
    kTracksPrefixes = 1u << 11,
    kRedirectBroken = 1u << 12,
    kReplica = 1u << 13,
    kSynchronized = 1u << 14,  // The replica has received the initial data, or is receiving it.
    // The client may receive messages, but its login has not been confirmed against the cluster's
    // current ACL users yet.
    kUnconfirmedAccess = 1u << 15,
    kFollowsRedirects = 1u << 16,
    kReadOnly = 1u << 17,     // The client has sent READONLY.
    kToldReplica = 1u << 18,  // INFO, ROLE or HELLO has called this node a replica.
    // The session closes the connection after the replies in progress, so that the client reads
    // this node's role again.
    kRoleOutdated = 1u << 19,
    kServed = 1u << 20,  // The client has got a reply while this node was serving.
    // In cluster mode, the client may take this node for its shard's leader.
    kNeedsRedirect = 1u << 21,
    kDisplaced = 1u << 26,  // The connection is closed to make room for another one.
  };

  ClientRecord(uint64_t id, ClientEndpoint endpoint);

  const uint64_t id;
  const ClientEndpoint endpoint;

  // The following fields are written by the thread that owns the session, and may be read by any
  // thread. All accesses use relaxed memory order.
  std::atomic<int64_t> active_ms;     // When the client last sent something.
  std::atomic<int> last_command{-1};  // The command's id in CommandTable.
  std::atomic<int> db{0};
  std::atomic<int> resp_version{2};
  std::atomic<int> priority{static_cast<int>(scheduler::Priority::kNormal)};
  std::atomic<int> queued_commands{-1};  // -1 outside MULTI.
  std::atomic<uint32_t> flags{0};
  std::atomic<size_t> watched_keys{0};
  std::atomic<uint64_t> acknowledged{0};       // The stream offset that a replica has acknowledged.
  std::atomic<int64_t> tracking_redirect{-1};  // The reply of CLIENT GETREDIR.
  std::atomic<uint64_t> redirect_node{0};      // The node of that client, if it is another node.
  std::array<std::atomic<size_t>, commands::kSubscriptionKinds> subscriptions{};  // By kind.
  std::atomic<size_t> subscription_bytes{0};
  std::atomic<size_t> query_bytes{0};  // Received bytes that come after the batch in flight.
  std::atomic<size_t> query_free_bytes{0};
  std::atomic<size_t> argument_bytes{0};  // The request bytes in the batch in flight.
  std::atomic<size_t> queued_bytes{0};
  std::atomic<size_t> reply_buffer_bytes{0};
  std::atomic<size_t> reply_buffer_peak{0};
  std::atomic<size_t> unsent_bytes{0};
  std::atomic<uint64_t> input_bytes{0};
  std::atomic<uint64_t> output_bytes{0};
  std::atomic<uint64_t> commands_run{0};

  // A bit mask of the other nodes whose clients redirect their invalidations to this client. Only
  // pubsub::Invalidations uses it.
  std::atomic<uint64_t> redirecting_nodes{0};

  // Adds to input_bytes, output_bytes or commands_run. No atomic addition is needed, because each
  // counter has only one writer at a time.
  static void Count(std::atomic<uint64_t>& total, uint64_t amount) {
    total.store(total.load(std::memory_order_relaxed) + amount, std::memory_order_relaxed);
  }
  size_t MemoryBytes() const;

  void SetFlag(Flag flag, bool on) {
    if (on) {
      flags.fetch_or(flag, std::memory_order_relaxed);
    } else {
      flags.fetch_and(~uint32_t{flag}, std::memory_order_relaxed);
    }
  }
  bool Has(Flag flag) const { return (flags.load(std::memory_order_relaxed) & flag) != 0; }
  // Returns true if the connection is about to be closed, for example by CLIENT KILL.
  bool killed() const { return Has(kCloseSoon); }
  bool unblocked() const { return Has(kUnblocked); }
  // Clears the flags set by CLIENT UNBLOCK. Returns true if that command had the ERROR option.
  bool TakeUnblocked() {
    const bool by_error = Has(kUnblockedByError);
    SetFlag(kUnblocked, false);
    SetFlag(kUnblockedByError, false);
    return by_error;
  }
  bool subscribed() const {
    return std::any_of(subscriptions.begin(), subscriptions.end(), [](const auto& count) {
      return count.load(std::memory_order_relaxed) != 0;
    });
  }
  // Returns true if the client passively receives data. Such a client would not notice if this node
  // stopped serving.
  bool listens() const { return subscribed() || Has(kTracking) || Has(kReplica); }

  void SetName(std::string_view name) KIWI_EXCLUDES(mu_);
  void SetUser(std::string_view user) KIWI_EXCLUDES(mu_);
  void SetLibraryName(std::string_view name) KIWI_EXCLUDES(mu_);
  void SetLibraryVersion(std::string_view version) KIWI_EXCLUDES(mu_);
  // Sets the address at which a replica serves its own clients.
  void Announce(std::string_view host, int port) KIWI_EXCLUDES(mu_);
  std::string name() const KIWI_EXCLUDES(mu_);
  // The queue through which other threads send messages to the client. Null if the client expects
  // no messages.
  void SetPushQueue(std::shared_ptr<PushQueue> queue) KIWI_EXCLUDES(mu_);
  std::shared_ptr<PushQueue> push_queue() const KIWI_EXCLUDES(mu_);

  commands::ClientInfo Describe(int64_t now_ms) const KIWI_EXCLUDES(mu_);

 private:
  mutable Mutex mu_;
  std::string name_ KIWI_GUARDED_BY(mu_);
  std::string user_ KIWI_GUARDED_BY(mu_);
  std::string library_name_ KIWI_GUARDED_BY(mu_);
  std::string library_version_ KIWI_GUARDED_BY(mu_);
  std::string announced_host_ KIWI_GUARDED_BY(mu_);
  int announced_port_ KIWI_GUARDED_BY(mu_) = 0;
  std::shared_ptr<PushQueue> push_queue_ KIWI_GUARDED_BY(mu_);
};

// The class is thread-safe.
class ClientRegistry {
 public:
  // A callback that asks the connection's net loop to close the connection. It runs under a
  // registry lock, while the record is still registered, so it must only post to the loop, and must
  // not call the registry.
  using CloseFn = std::function<void(uint64_t id)>;

  // `node` is this node's id. Client ids ascend from `first_id`.
  explicit ClientRegistry(uint64_t node = 0, uint64_t first_id = 1)
      : node_(node), first_id_(first_id), next_id_(first_id) {}
  // Returns a random first id, so that neither other nodes nor earlier runs of this node have the
  // same client ids. All ids stay below 2^53, which JavaScript and Lua represent exactly.
  static uint64_t RandomFirstId();

  // Registers a client. Its id is never reused.
  std::shared_ptr<ClientRecord> Add(ClientEndpoint endpoint, CloseFn close);
  // Unregisters a client. Its CloseFn is not called afterwards.
  void Remove(uint64_t id);

  std::shared_ptr<ClientRecord> Find(uint64_t id) const;  // Returns null if there is none.
  // Returns true if this registry has given the id to a client, which may have left since.
  bool Issued(uint64_t id) const { return id >= first_id_ && id < next_id_.load(); }

  // Returns the number of clients. As in List, clients that are being closed are omitted.
  size_t count() const { return count_.load(std::memory_order_relaxed); }
  // Returns the counts by user. The registry adds its clients there, and removes them as soon as
  // they are being closed.
  ConnectionLimits& limits() { return limits_; }
  const ConnectionLimits& limits() const { return limits_; }
  // Closes a client that limits() has removed, with the error of maxclients. Ignores the id 0.
  void CloseDisplaced(uint64_t id);
  // Returns the matching clients, sorted by id.
  std::vector<commands::ClientInfo> List(const commands::ClientFilter& filter,
                                         int64_t now_ms) const;
  // Closes the matching clients and returns their number. The calling client, `self_id`, is counted
  // but not closed here, because its session closes itself after sending the reply.
  size_t Kill(const commands::ClientFilter& filter, uint64_t self_id, int64_t now_ms);
  // Closes all connections that are logged in as this ACL user, except those for which `exempt`
  // returns true.
  void CloseUser(const std::string& user,
                 FunctionRef<bool(uint64_t id, const ClientRecord&)> exempt, int64_t now_ms);
  // Closes the connections for which `matches` returns true, and returns their number. `matches`
  // runs under a registry lock.
  size_t CloseIf(FunctionRef<bool(const ClientRecord&)> matches);
  // Closes the clients that use the most memory, until the remaining ones use at most `limit_bytes`
  // in total. Returns the number of clients closed. Replicas and clients with CLIENT NO-EVICT are
  // neither counted nor closed.
  size_t EvictAbove(uint64_t limit_bytes);
  // Marks a blocked client as unblocked (CLIENT UNBLOCK). Returns false if the client is unknown or
  // not blocked.
  bool Unblock(uint64_t id, bool by_error);
  void ForEach(const std::function<void(ClientRecord&)>& visit) const;

  // Records the role that a reply has named to the client. A client that was told "replica" and now
  // learns better need not be disconnected. Ignores an unknown id.
  void NoteToldRole(uint64_t id, bool primary);
  // Returns true if a client has got the flag kToldReplica since the last reset.
  bool any_told_replica() const { return any_told_replica_; }
  // Call this before visiting the clients with kToldReplica, so that none is missed.
  void ResetAnyToldReplica() { any_told_replica_ = false; }

  void AddStats(metrics::Report& out) KIWI_EXCLUDES(sums_mu_);

 private:
  // Totals and maxima over all clients.
  struct Sums {
    uint64_t blocked = 0;
    uint64_t tracking = 0;
    uint64_t subscribed = 0;
    uint64_t watching = 0;
    uint64_t query_bytes_max = 0;
    uint64_t output_bytes_max = 0;
    uint64_t normal_bytes = 0;
    uint64_t replica_bytes = 0;
  };
  Sums RecentSums() KIWI_EXCLUDES(sums_mu_);

  struct Entry {
    std::shared_ptr<ClientRecord> record;
    CloseFn close;
  };
  // The registry is partitioned by client id, so that net loops rarely contend for a lock when
  // clients connect.
  static constexpr size_t kStripes = 16;
  struct Stripe {
    mutable Mutex mu;
    std::unordered_map<uint64_t, Entry> entries KIWI_GUARDED_BY(mu);
  };
  void Close(uint64_t id, Entry& entry);
  Stripe& StripeOf(uint64_t id) { return stripes_[id % kStripes]; }
  const Stripe& StripeOf(uint64_t id) const { return stripes_[id % kStripes]; }

  const uint64_t node_;
  const uint64_t first_id_;
  std::atomic<uint64_t> next_id_;
  std::atomic<size_t> count_{0};
  std::atomic<bool> any_told_replica_{false};
  std::array<Stripe, kStripes> stripes_;
  ConnectionLimits limits_;  // Its lock comes after those of the stripes.

  Mutex sums_mu_;
  Sums sums_ KIWI_GUARDED_BY(sums_mu_);
  int64_t summed_ns_ KIWI_GUARDED_BY(sums_mu_) = 0;
};

}  // namespace kiwi::connection
