// The servers from which an import reads: the one that was named, or all masters of its cluster.
#pragma once

#include <cstdint>
#include <deque>
#include <string>
#include <vector>

#include "ctl/import/redis_source.h"
#include "shard/core/slots.h"

namespace kiwi::ctl {

// A line of CLUSTER NODES.
struct ListedNode {
  std::string id;
  std::string endpoint;  // It reads ip:port[@bus-port[,host name[,...]]].
  std::string master;
  bool myself = false;
  bool connected = false;
  bool migrating = false;
  shard::SlotSet slots;

  Member AsMember(bool tls) const;
};

// Parses a reply to CLUSTER NODES. Returns kInvalidArgument for malformed slots.
Result<std::vector<ListedNode>> ParseClusterNodes(const std::string& text);

// Commands without keys go to the first server. One thread.
class SourceCluster final : public Queryable {
 public:
  explicit SourceCluster(const SourceAddress& named) { servers_.emplace_back(named); }

  // Replaces the named server by the masters that have slots, unless it has all keys itself. Call this once,
  // for a server in cluster mode.
  Status FindMasters(bool is_kiwi);
  // Fails if a slot is migrating, is not served, or has another master than at first. The streams of two masters have no
  // common order, so a key that has moved may be missing.
  Status CheckUnchanged();

  std::deque<RedisSource>& servers() { return servers_; }
  RedisSource& first() { return servers_.front(); }
  bool several() const { return servers_.size() > 1; }

  Result<Replies> AskAll(uint64_t db, const std::vector<Command>& commands) override;
  Status ForEachPart(const PartVisitor& visit) override;

 private:
  std::deque<RedisSource> servers_;
  std::vector<shard::SlotSet> slots_;  // After FindMasters, it has the slots of each server.
  bool is_kiwi_ = false;
};

}  // namespace kiwi::ctl
