// The nodes of a scenario: real cores, a network whose messages wait until the scenario delivers
// them, and hosts that persist and apply at once unless the scenario pauses them.
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <set>
#include <stdexcept>
#include <string>
#include <utility>
#include <vector>

#include "raft/core/core.h"
#include "unit/raft/core/test_log.h"

namespace kiwi::raft {

// Thrown when an assertion of a scenario fails.
struct ScenarioFailure : std::runtime_error {
  using std::runtime_error::runtime_error;
};

class ScriptCluster {
 public:
  struct Node {
    TestLog log;
    std::unique_ptr<Core> raw;  // null: stopped
    std::deque<Ready> unpersisted;
    bool hold_persist = false;
    std::deque<Entry> unapplied;
    bool hold_apply = false;
    LogIndex applied = 0;
    std::vector<std::pair<LogIndex, std::string>> texts;  // the state machine's contents
    std::map<LogIndex, std::vector<std::pair<LogIndex, std::string>>> staged;
    std::map<std::string, uint64_t> reads;
    std::map<uint64_t, LogIndex> answers;
    std::set<uint64_t> dropped;
    uint64_t starts = 0;
  };

  CoreOptions options;

  void AddNode(NodeId id, const std::vector<NodeId>& voters);
  void Start(NodeId id);
  void Stop(NodeId id) { At(id).raw.reset(); }
  // Discards the node's memory and its unfinished writes.
  void Crash(NodeId id);
  Node& At(NodeId id);
  Core& Raw(NodeId id);
  std::vector<NodeId> Ids() const;

  // Processes a node's Readys until it has none.
  void Settle(NodeId id);
  void Persist(NodeId id, size_t count);
  void ApplyAll(NodeId id);
  // Runs all nodes and links that are not held, cut or stopped, until nothing changes.
  void Run();

  // Delivers pending messages of one type (0: all) from one node to another.
  size_t Deliver(NodeId from, NodeId to, int type, size_t most = SIZE_MAX);
  void Lose(NodeId from, NodeId to, int type);
  void Duplicate(NodeId from, NodeId to);
  std::vector<MessageType> Waiting(NodeId from, NodeId to) const;
  void Cut(NodeId a, NodeId b) { cut_.insert({a, b}); }
  void Heal() { cut_.clear(); }
  void Compact(NodeId id, LogIndex index);

 private:
  void Send(Message message);
  void Receive(Message message);

  std::map<NodeId, Node> nodes_;
  std::deque<Message> network_;
  std::set<std::pair<NodeId, NodeId>> cut_;
};

}  // namespace kiwi::raft
