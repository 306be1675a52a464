// Sends the commands of an import to Kiwi, thousands at a time, and retries them after a failover
// where that is safe.
#pragma once

#include <poll.h>

#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "ctl/cluster_client.h"
#include "ctl/queries.h"
#include "ctl/shards/topology.h"

namespace kiwi::ctl {

inline constexpr int kWithoutSlot = -1;  // The command has no keys, or Kiwi does not know it.
inline constexpr int kSeveralSlots = -2;

// Returns the slot of the command's keys, kWithoutSlot or kSeveralSlots.
int SlotOf(const Command& command);

// Sends each command to server_of(SlotOf(command)). Returns the replies in the order of `commands`.
Result<Replies> AskBySlot(uint64_t db, const std::vector<Command>& commands,
                          FunctionRef<Queryable*(int slot)> server_of);

using client::AppendCommand;

// A pipelined connection to the leader of one cluster or shard. After an error, call Abandon before
// any other method. Not thread-safe.
class Pipeline final : public Queryable {
 public:
  // One command, or a whole transaction.
  struct Request {
    std::string bytes;
    int commands = 1;
    uint64_t db = 0;
    uint64_t db_after = 0;    // The database that is selected after the commands have run.
    int slot = kWithoutSlot;  // Needed only with shards.
    bool is_key = false;      // A RESTORE of the initial copy.
  };
  struct Options {
    ClusterClientOptions cluster;
    // Receives each answered request and the first error among its replies. Must not use the
    // pipeline.
    std::function<Status(const Request&, const std::string& error)> on_answer;
    // Called about once a second while the pipeline sends or waits.
    std::function<void()> on_second;
    // Sent first on each connection. Their replies are ignored.
    std::vector<Command> greeting = {};
    // Set only if the cluster has shards. Called after each connect with the unanswered requests,
    // in order. Removes the requests whose slots now belong to another shard.
    std::function<void(Client* leader, std::vector<Request>*)> reroute = nullptr;
  };

  Pipeline(Options options, Clock* clock);

  // Declares whether later requests may be executed twice and in any order. Repeatable requests are
  // always resent after a failover. Others are resent only if none can have been executed;
  // otherwise the pipeline fails with kUnknownOutcome. Call this only while idle().
  void SetRepeatable(bool repeatable) { repeatable_ = repeatable; }
  // Returns kInvalidArgument if the server has no database `db`. Call this before pushing a request
  // that uses that database.
  Status CheckDatabase(uint64_t db);

  // Queues a request. Its database must have passed CheckDatabase. Afterwards, the caller must call
  // Pump until full() is false.
  void Push(Request request);
  // Returns true once enough requests are queued that calling Pump is worthwhile. Waiting for this
  // lets small commands share one socket write.
  bool has_batch() const { return new_bytes_ >= kBatchBytesMin; }
  // Returns the events that Pump waits for. The descriptor is negative if Pump has to connect
  // first.
  pollfd Interest() const;
  // Sends without blocking, waits up to wait_ms for the socket or for input on other_fd, and reads
  // replies.
  Status Pump(int64_t wait_ms, int other_fd = -1);
  // Waits for all replies.
  Status Flush();
  // Waits for all queued requests, then sends `commands` and returns their replies. On a shard, a
  // MOVED reply runs `reroute` and returns kBusy.
  Result<Replies> AskAll(uint64_t db, const std::vector<Command>& commands) override;
  // Waits briefly for the requests in flight, and drops the unsent ones. Keeps the connection if
  // possible, because a new login could fail if the password has changed.
  void Abandon();
  // Sets the password for later connections.
  void SetPassword(const std::string& password) { options_.cluster.connect.password = password; }

  bool full() const { return requests_.size() >= kRequestsMax || bytes_ >= kBytesMax; }
  bool idle() const { return requests_.empty() && retries_.empty(); }

 private:
  static constexpr size_t kRequestsMax = 10'000;
  static constexpr size_t kBatchBytesMin = size_t{64} << 10;
  static constexpr size_t kBytesMax = size_t{16} << 20;

  struct Pending {
    Request request;
    bool selects = false;  // A SELECT that the pipeline added.
    int replies = 0;
    std::string error;  // The first error among the replies.
  };

  void Tick();
  Status Write();
  Status Read();
  Status Settle(Pending pending);
  // Returns true if a request that must precede this one is waiting for a retry.
  bool HasOvertaken(const Request& request) const;
  // Reconnects and requeues the unanswered requests. Fails if a request may already have been
  // executed and is not safe to repeat.
  Status Recover(const Status& why);

  Options options_;
  Clock* const clock_;
  std::unique_ptr<Client> client_;
  bool repeatable_ = true;
  std::set<uint64_t> databases_;  // The databases known to exist.
  std::deque<Pending> requests_;  // In order; the first written_ are in flight.
  size_t written_ = 0;
  size_t written_bytes_ = 0;      // Bytes of requests_[written_] already sent.
  size_t bytes_ = 0;              // Total size of requests_.
  size_t new_bytes_ = 0;          // Bytes pushed since the last Pump.
  uint64_t db_ = 0;               // The selected database after all of requests_.
  std::vector<Request> retries_;  // Requests to resend. No new request is sent before them.
  std::set<int> retry_slots_;
  std::string retry_error_;
  int64_t failing_since_ns_ = 0;  // 0 if the last request succeeded.
  int64_t recovered_ns_ = 0;
  int64_t second_ns_ = 0;
};

// Returns the request for a command on one key.
Pipeline::Request RequestOf(uint64_t db, std::string_view key,
                            const std::vector<std::string_view>& command);

// Routes requests by slot to one Pipeline for each shard. Methods without a comment apply the
// Pipeline method of the same name to all shards. Commands without keys go to the first shard.
//
// To preserve their order, all unanswered requests for a slot stay in one pipeline. A slot is
// therefore reassigned only while its current pipeline is reconnecting, and its unanswered requests
// move with it. Not thread-safe.
class ShardedPipeline final : public Queryable {
 public:
  ShardedPipeline(Pipeline::Options options, Clock* clock);

  // Asks a cluster in cluster mode for its shards. Call this before the first request.
  Status FindShards();
  bool sharded() const { return !owners_.empty(); }

  void SetRepeatable(bool repeatable);
  bool repeatable() const { return repeatable_; }
  void SetPassword(const std::string& password);
  Status CheckDatabase(uint64_t db) { return first().CheckDatabase(db); }
  // Queues a request, and blocks while any pipeline is full.
  Status Send(Pipeline::Request request);
  Status Pump(int64_t wait_ms, int other_fd = -1);
  Status Flush();
  void Abandon();
  Result<Replies> AskAll(uint64_t db, const std::vector<Command>& commands) override;
  // Calls `visit` for each shard. The keys of a slot that migrates meanwhile may be missed.
  Status ForEachPart(const PartVisitor& visit) override;

  bool full() const;
  bool idle() const;

 private:
  Pipeline& first() const { return *pipelines_.begin()->second; }
  Pipeline& PipelineOf(int slot) const;
  Result<Topology> Parse(const Result<Value>& status) const;
  void AddPipelines(const Topology& topology);
  // Asks the leader of `shard` for the current slot owners, and moves each request whose slot has
  // migrated to the new owner's pipeline.
  void Reroute(shards::ShardId shard, Client* leader, std::vector<Pipeline::Request>* requests);

  Pipeline::Options options_;
  Clock* const clock_;
  bool repeatable_ = true;
  std::map<shards::ShardId, std::unique_ptr<Pipeline>> pipelines_;
  std::vector<shards::ShardId> owners_;  // The owner of each slot; empty without shards.
};

}  // namespace kiwi::ctl
