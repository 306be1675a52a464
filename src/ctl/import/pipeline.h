// Sends commands to the leader of a cluster, thousands at a time, and reads their replies meanwhile.
#pragma once

#include <poll.h>

#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "ctl/cluster_client.h"
#include "ctl/import/slot_routing.h"
#include "ctl/queries.h"

namespace kiwi::ctl {

using client::AppendCommand;

// One thread. After an error, call Abandon before anything else.
class Pipeline final : public Queryable {
 public:
  // Commands that stand together: one, or a whole transaction.
  struct Request {
    std::string bytes;
    int commands = 1;
    uint64_t db = 0;
    uint64_t db_after = 0;          // where the commands leave the connection
    int slot = kWithoutSlot;        // Only a cluster with shards needs it.
    bool is_key = false;            // the RESTORE of a KeyLoader
    uint64_t position = 0;          // the caller's; see position()
    std::vector<uint64_t> key_ids;  // The commands name these keys; see ImportJournal.
  };
  struct Options {
    ClusterClientOptions cluster;
    // Gets each answered request with the first error among its replies, and must not use the pipeline.
    std::function<Status(const Request&, const std::string& error)> on_answer;
    // Called about once a second while the pipeline sends or waits.
    std::function<void()> on_second;
    // It is set if the cluster is a shard. After each connection to the leader, it gets all unanswered requests in
    // their order, and removes those that belong to another shard.
    std::function<void(Client* leader, std::vector<Request>*)> reroute = nullptr;
  };

  Pipeline(Options options, Clock* clock);

  // For the requests to come; call it while none is unanswered. Repeatable ones may be executed twice and in any
  // order, so that they are sent again after a failover. Others are sent again only if certainly none of them was
  // executed; if that is unknown, the pipeline fails with kAborted.
  void SetRepeatable(bool repeatable) { repeatable_ = repeatable; }
  // kInvalidArgument: the server has no such database. Call this for each one before commands select it.
  Status CheckDatabase(uint64_t db);

  // Queues a request, whose database must have been checked. The caller pumps while the pipeline is full.
  void Push(Request request);
  // Returns true if enough is queued for a call of Pump. Small commands are written together.
  bool has_batch() const { return requests_.size() % 256 == 0 || bytes_ >= kBatchBytesMin; }
  // Returns the events that Pump waits for. The descriptor is negative if Pump has to connect first.
  pollfd Interest() const;
  // Sends and reads what is possible, then waits until something happens, also to other_fd, or for wait_ms.
  Status Pump(int64_t wait_ms, int other_fd = -1);
  // Waits for all replies.
  Status Flush();
  // Sends the commands once all others are answered. A shard's MOVED becomes kBusy, after `reroute`.
  Result<Replies> AskAll(uint64_t db, const std::vector<Command>& commands) override;
  // Waits a little for the requests that are on their way, and drops the others. The connection stays
  // if possible, because somebody may have changed the password.
  void Abandon();
  // Sets the password for later connections.
  void SetPassword(const std::string& password) { options_.cluster.connect.password = password; }

  bool full() const { return requests_.size() >= kRequestsMax || bytes_ >= kBytesMax; }
  bool idle() const { return requests_.empty() && again_.empty(); }
  // Of the last request that was answered.
  uint64_t position() const { return position_; }

 private:
  static constexpr size_t kRequestsMax = 10'000;
  static constexpr size_t kBatchBytesMin = size_t{64} << 10;
  static constexpr size_t kBytesMax = size_t{16} << 20;

  struct Pending {
    Request request;
    bool selects = false;  // a SELECT that the pipeline added
    int replies = 0;
    std::string error;  // the first one among the replies
  };

  void Tick();
  Status Write();
  Status Read();
  Status Settle(Pending pending);
  // Returns true if a request that must precede this one is still to be sent again.
  bool HasOvertaken(const Request& request) const;
  // Connects, and sends what is unanswered again, unless it may have been executed and must not be twice.
  Status Recover(const Status& why);

  Options options_;
  Clock* const clock_;
  std::unique_ptr<Client> client_;
  bool repeatable_ = true;
  std::set<uint64_t> databases_;  // that exist
  std::deque<Pending> requests_;  // in order; the first written_ are on their way
  size_t written_ = 0;
  size_t written_bytes_ = 0;    // of the next one
  size_t bytes_ = 0;            // of all
  uint64_t db_ = 0;             // that the connection will have selected behind them
  std::vector<Request> again_;  // failed without an effect; while there are any, no others are sent
  std::set<int> again_slots_;
  std::string why_again_;
  int64_t failing_since_ns_ = 0;  // 0: the last reply was fine
  int64_t recovered_ns_ = 0;
  int64_t second_ns_ = 0;
  uint64_t position_ = 0;
};

}  // namespace kiwi::ctl
