// Sends the commands of an import to the shards that own their slots, through a Pipeline for each shard.
//
// All unanswered requests of a slot are in one pipeline, which keeps their order. A slot is therefore assigned
// to another pipeline only while its own one reconnects, and its requests go with it.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "ctl/import/pipeline.h"
#include "ctl/shards/topology.h"

namespace kiwi::ctl {

// The methods without a comment are those of Pipeline, for all shards together. A cluster without shards has
// one pipeline. Commands without keys go to the first shard. One thread.
class Dispatcher final : public Queryable {
 public:
  Dispatcher(Pipeline::Options options, Clock* clock);

  // Asks a cluster in cluster mode for its shards. Call this before the first request.
  Status FindShards();
  bool sharded() const { return !owners_.empty(); }

  void SetRepeatable(bool repeatable);
  void SetPassword(const std::string& password);
  Status CheckDatabase(uint64_t db) { return first().CheckDatabase(db); }
  Status Send(Pipeline::Request request);
  Status Pump(int64_t wait_ms, int other_fd = -1);
  Status Flush();
  void Abandon();
  Result<Replies> AskAll(uint64_t db, const std::vector<Command>& commands) override;
  // Visits all shards again if slots have migrated meanwhile, because their keys may have been missed.
  Status ForEachPart(const PartVisitor& visit) override;

  bool full() const;
  bool idle() const;
  // It has no meaning with shards, whose replies overtake each other.
  uint64_t position() const { return first().position(); }

 private:
  // Says which slots each shard owns, by its own account.
  struct Ownership {
    std::map<shard::ShardId, shard::SlotSet> slots;
    int64_t versions = 0;  // This sum of the directories' versions rises if slots leave and return.

    bool complete() const;
    bool operator==(const Ownership&) const = default;
  };

  Pipeline& first() const { return *pipelines_.begin()->second; }
  Pipeline& PipelineOf(int slot) const;
  Result<Topology> Parse(const Result<Value>& status) const;
  void AddPipelines(const Topology& topology);
  // Asks the leader of `shard` where its slots are now, and passes on the requests of those that have left.
  void Reroute(shard::ShardId shard, Client* leader, std::vector<Pipeline::Request>* requests);
  Result<Ownership> ReadOwnership();

  Pipeline::Options options_;
  Clock* const clock_;
  bool repeatable_ = true;
  std::map<shard::ShardId, std::unique_ptr<Pipeline>> pipelines_;
  std::vector<shard::ShardId> owners_;  // It has an element for each slot, or none without shards.
};

}  // namespace kiwi::ctl
