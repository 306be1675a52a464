// A cluster of nodes on real threads, over memory logs and a network that the test can cut.
#pragma once

#include <gtest/gtest.h>

#include <atomic>
#include <chrono>
#include <deque>
#include <functional>
#include <memory>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "raft/node/entry_codec.h"
#include "raft/node/node.h"
#include "testing/start_node.h"
#include "testing/wait.h"
#include "unit/raft/node/memory_log.h"

namespace kiwi::raft {

using testing::WaitUntil;

class Write final : public Proposal {
 public:
  explicit Write(std::string name) {
    AppendCommand(0, std::vector<std::string_view>{name}, &records_);
  }
  std::string_view records() const override { return records_; }
  scheduler::Priority priority() const override { return scheduler::Priority::kNormal; }
  bool slow() const override { return false; }
  void Failed(ProposalError error) override {
    error_ = error;
    ++answers;
    failed = true;  // Last, because the write may be destroyed afterwards.
  }
  void Applied() {
    ++answers;
    applied = true;
  }
  bool WantsRetry() const override { return wants_retry; }
  std::atomic<bool> wants_retry{true};
  std::atomic<int> answers{0};
  std::atomic<bool> applied{false};
  std::atomic<bool> failed{false};
  bool done() const { return applied || failed; }
  LogTimes* log_times() override { return &times; }
  LogTimes times;
  ProposalError error() const { return error_; }

 private:
  std::string records_;
  std::atomic<ProposalError> error_{};
};

class Read final : public ReadWaiter {
 public:
  void ReadReady(ReadProof) override {
    ++answers;
    ready = true;
  }
  void ReadRefused() override {
    ++answers;
    refused = true;
  }
  std::atomic<int> answers{0};
  std::atomic<bool> ready{false};
  std::atomic<bool> refused{false};
};

// Records the names of applied commands, and answers its own node's writes.
class Names final : public StateMachine {
 public:
  explicit Names(NodeId id) : id_(id) {}
  void SetForwarded(ForwardedProposals* forwarded) { forwarded_ = forwarded; }

  Status Apply(const Entry& entry, std::span<Proposal* const> local, MayBlock) override {
    std::string_view in = entry.bytes();
    Envelope envelope;
    KIWI_RETURN_IF_ERROR(ReadEnvelope(&in, &envelope));
    if (local.empty()) return Note(in, true);
    for (Proposal* proposal : local) {
      KIWI_RETURN_IF_ERROR(Note(proposal->records(), false));
      if (proposal->remote()) {
        proposal->Release();
      } else {
        static_cast<Write*>(proposal)->Applied();
      }
    }
    return {};
  }
  bool BeginCheckpoint(const SnapshotMeta&, MayBlock) override { return true; }
  Status RunCheckpoint(const CheckpointPace&) override { return {}; }
  Status CheckForwarded(const RecordReader& record, uint64_t /*feature_level*/) const override {
    if (record.command().args[0] != "unfit") return {};
    return {StatusCode::kInvalidArgument, "the test's machine does not know it"};
  }

  std::vector<std::string> names() {
    MutexLock lock(mu_);
    return names_;
  }

 private:
  Status Note(std::string_view in, bool ours_possible) {
    RecordReader reader;
    while (reader.Next(&in)) {
      if (reader.kind() == RecordKind::kOrigin) {
        const Origin origin = reader.origin();
        if (!ours_possible || origin.node != id_) continue;
        Proposal* own = forwarded_->TakeForwarded(origin.run_id, origin.sequence);
        if (own == nullptr) continue;
        KIWI_RETURN_IF_ERROR(Note(in.substr(0, origin.length), false));
        in.remove_prefix(origin.length);
        static_cast<Write*>(own)->Applied();
        continue;
      }
      MutexLock lock(mu_);
      names_.emplace_back(reader.command().args[0]);
    }
    return reader.status();
  }

  const NodeId id_;
  ForwardedProposals* forwarded_ = nullptr;
  Mutex mu_;
  std::vector<std::string> names_ KIWI_GUARDED_BY(mu_);
};

// A memory log whose disk can be full, or slow.
class SmallLog final : public MemoryLog {
 public:
  std::atomic<bool> full{false};
  std::function<void()> before_write;  // set before the node starts
  Status Room() const {
    return full ? Status(StatusCode::kNoSpace, "the test's disk is full") : Status::Ok();
  }

  std::atomic<bool> hangs{false};
  Status Write(const LogBatch& batch) override {
    while (hangs) std::this_thread::sleep_for(std::chrono::milliseconds(1));
    if (before_write) before_write();
    KIWI_RETURN_IF_ERROR(Room());
    return memory_.Write(batch);
  }
  std::atomic<bool> sync_hangs{false};
  std::atomic<bool> sync_is_hung{false};
  Status Sync() override {
    while ((sync_is_hung = sync_hangs.load()))
      std::this_thread::sleep_for(std::chrono::milliseconds(1));
    return Room();
  }
};

class TestCluster;

// A node with its log and state machine. Incoming messages pass through a queue and a thread, like
// a transport's.
class Host final : public Peers {
 public:
  Host(TestCluster* group, NodeId id, int64_t leader_wait_ms, FsyncMode fsync);
  ~Host() override { Stop(); }

  void Start() {
    ASSERT_TRUE(testing::StartNode(node_).ok());
    thread_ = std::thread([this] { Run(); });
  }
  void Stop() {
    if (stopped_.exchange(true)) return;
    node_.Stop();
    {
      MutexLock lock(mu_);
      wake_.NotifyAll();
    }
    if (thread_.joinable()) thread_.join();
  }
  Node& node() { return node_; }
  Names& machine() { return machine_; }
  void Post(std::function<void(Node&)> event) {
    MutexLock lock(mu_);
    events_.push_back(std::move(event));
    wake_.NotifyAll();
  }

  void Send(const Message& message) override;
  void SendSnapshot(Message message) override {
    const NodeId to = message.to;
    Post([to](Node& node) {
      node.driver().Update([to](Core& core) { core.ReportSnapshot(to, false); });
    });
  }
  Status Forward(NodeId leader, std::string proposals) override;
  void AnswerForward(NodeId origin, std::string answer) override;
  void MembersChanged(const Membership&) override {}
  LogIndex WantedLogEnd() const override { return wanted_log_end; }

  SmallLog& log() { return log_; }

  // While set, forwarded messages are held until DeliverHeldForwards, as on a slow or broken
  // connection.
  std::atomic<bool> holds_forwards{false};
  size_t held_forwards() {
    MutexLock lock(mu_);
    return held_.size();
  }
  void DeliverHeldForwards();

  std::atomic<bool> loses_handovers{false};
  std::atomic<int> lost_handovers{0};
  std::atomic<LogIndex> wanted_log_end{kNoLimit};  // of a peer that is being sent a snapshot

 private:
  static NodeOptions Options(NodeId id, int64_t leader_wait_ms, FsyncMode fsync) {
    NodeOptions options;
    options.core.id = id;
    options.core.random_seed = id * 7919;
    // Long enough to avoid spurious elections on a busy machine.
    options.core.election_ticks = 50;
    options.core.heartbeat_ticks = 5;
    options.core.clock_drift_percent = 15;
    options.core.tick_ms = 10;
    options.leader_wait_ms = leader_wait_ms;
    options.fsync = fsync;
    options.storage_retry_ms = 10;
    return options;
  }
  void Run() {
    for (;;) {
      std::deque<std::function<void(Node&)>> events;
      {
        MutexLock lock(mu_);
        while (events_.empty() && !stopped_) wake_.Wait(mu_);
        if (stopped_) return;
        events.swap(events_);
      }
      for (auto& event : events) event(node_);
    }
  }

  TestCluster* const group_;
  const NodeId id_;
  SmallLog log_;
  Names machine_;
  Node node_;
  std::atomic<bool> stopped_{false};
  Mutex mu_;
  CondVar wake_;
  std::deque<std::function<void(Node&)>> events_ KIWI_GUARDED_BY(mu_);
  std::vector<std::pair<NodeId, std::string>> held_ KIWI_GUARDED_BY(mu_);
  std::thread thread_;
};

class TestCluster {
 public:
  explicit TestCluster(NodeId size, const std::function<void(NodeId)>& before_write = {},
                       int64_t leader_wait_ms = 10'000, FsyncMode fsync = FsyncMode::kAlways) {
    for (NodeId id = 1; id <= size; ++id)
      hosts_.push_back(std::make_unique<Host>(this, id, leader_wait_ms, fsync));
    for (NodeId id = 1; id <= size && before_write; ++id) {
      host(id).log().before_write = [before_write, id] { before_write(id); };
    }
    for (auto& host : hosts_) host->Start();
  }
  ~TestCluster() {
    for (auto& host : hosts_) host->Stop();
  }
  Host& host(NodeId id) { return *hosts_[id - 1]; }
  Node& node(NodeId id) { return host(id).node(); }
  NodeId size() const { return hosts_.size(); }
  bool Reaches(NodeId from, NodeId to) const { return cut_ != from && cut_ != to; }
  void Isolate(NodeId id) { cut_ = id; }
  void Heal() { cut_ = kNoNode; }
  void Deliver(NodeId from, NodeId to, std::function<void(Node&)> event) {
    if (Reaches(from, to)) host(to).Post(std::move(event));
  }

  // Waits for a leader other than `except`.
  NodeId WaitForLeader(NodeId except = kNoNode) {
    NodeId leader = kNoNode;
    WaitUntil(
        [&] {
          for (NodeId id = 1; id <= size(); ++id) {
            if (id != except && node(id).is_leader() && node(id).ReadAllowed()) leader = id;
          }
          return leader != kNoNode;
        },
        "somebody leads");
    return leader;
  }
  NodeId Follower(NodeId leader) const { return leader % hosts_.size() + 1; }

 private:
  std::vector<std::unique_ptr<Host>> hosts_;
  std::atomic<NodeId> cut_{kNoNode};
};

inline Membership Voters(NodeId size) {
  Membership conf;
  for (NodeId id = 1; id <= size; ++id) conf.voters.push_back(id);
  return conf;
}

inline Host::Host(TestCluster* group, NodeId id, int64_t leader_wait_ms, FsyncMode fsync)
    : group_(group),
      id_(id),
      machine_(id),
      node_(
          Options(id, leader_wait_ms, fsync), &log_, [this] { return log_.Room(); },
          [] { return Status::Ok(); }, &machine_, &SystemClock()) {
  // Further nodes have joined, and wait for a snapshot.
  if (id <= 3) {
    EXPECT_TRUE(log_.SetMembership(Voters(3)).ok());
  }
  machine_.SetForwarded(&node_.proposer());
  node_.SetPeers(this);
  node_.SetScheduler(
      [this](bool) { Post([](Node& node) { node.ApplyCommitted(MayBlock::kYes); }); });
}

inline void Receive(Node& node, Message message) {
  node.driver().Step(std::move(message));
  node.driver().ProcessSteps();
}

inline void Host::Send(const Message& message) {
  if (message.type == MessageType::kTimeoutNow && loses_handovers) {
    ++lost_handovers;
    return;
  }
  const NodeId to = message.to;
  auto shared = std::make_shared<Message>(message);
  group_->Deliver(id_, to, [shared](Node& node) { Receive(node, std::move(*shared)); });
}

inline Status Host::Forward(NodeId leader, std::string proposals) {
  if (!group_->Reaches(id_, leader)) return {StatusCode::kNetwork, "cut"};
  if (holds_forwards) {
    MutexLock lock(mu_);
    held_.emplace_back(leader, std::move(proposals));
    return {};
  }
  group_->Deliver(id_, leader, [from = id_, proposals = std::move(proposals)](Node& node) {
    node.proposer().OnForward(from, proposals);
    node.WakeLog();
  });
  return {};
}

inline void Host::DeliverHeldForwards() {
  holds_forwards = false;
  std::vector<std::pair<NodeId, std::string>> held;
  {
    MutexLock lock(mu_);
    held.swap(held_);
  }
  for (auto& [leader, proposals] : held) EXPECT_TRUE(Forward(leader, std::move(proposals)).ok());
}

inline void Host::AnswerForward(NodeId origin, std::string answer) {
  group_->Deliver(id_, origin, [answer = std::move(answer)](Node& node) {
    node.proposer().OnForwardAnswer(answer);
  });
}

inline void Propose(Node& node, Write& write) {
  node.Propose(&write);
  node.Kick(MayBlock::kYes);
}

}  // namespace kiwi::raft
