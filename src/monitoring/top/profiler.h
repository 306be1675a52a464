// Keeps a report of the whole cluster current for as long as somebody asks for it. See README.md.
#pragma once

#include <array>
#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <tuple>

#include "base/mutex.h"
#include "base/runtime/service.h"
#include "clients/peers/peer_calls.h"
#include "cluster/membership/local_node.h"
#include "cluster/shards/node/local_shard.h"
#include "monitoring/command_log.h"
#include "monitoring/top/call_sampler.h"
#include "monitoring/top/memory_scan.h"
#include "monitoring/top/report.h"
#include "monitoring/top/user_rates.h"

namespace kiwi::monitoring {

struct HotKeysRequest {
  enum class Verb : uint8_t { kGet, kStart, kStop, kReset };
  Verb verb = Verb::kGet;
  HotKeysOptions options = {};  // For kStart.

  static auto Fields(auto& r) { return std::tie(r.verb, r.options); }
};

// Thread-safe.
class Profiler {
 public:
  // Create the profiler before the transport starts, and destroy it after that has stopped. The
  // pointers must outlive it.
  Profiler(const membership::LocalNode& local, request::CommandRecorder* recorder,
           peers::PeerCalls* peers, const CommandLog* slow_log, const UserRates::Sources& users);
  // Extends the report to all shards. Call this before the transport starts.
  void JoinShards(const shards::LocalShard& shard);

  // Returns the latest report, which is empty for the first seconds. Never waits.
  std::shared_ptr<const TopReport> Latest() { return Ask(kCluster); }

  // Applies a request to the session of HOTKEYS, and returns the session as it was before. Without
  // shards, that covers all members that answer within a second. The caller must be able to wait.
  std::optional<HotKeys> RunHotKeys(const HotKeysRequest& request);

 private:
  // Each scope includes the one before.
  enum Scope : uint8_t { kNode, kShard, kCluster, kScopes };
  struct Answer {
    int64_t received_ns = 0;
    TopReport report;
  };

  std::shared_ptr<const TopReport> Ask(Scope scope) KIWI_EXCLUDES(mu_);
  std::optional<HotKeys> RunHotKeysHere(const HotKeysRequest& request);

  // Only the thread calls these methods.
  void Run();
  bool Wanted(Scope scope) const KIWI_EXCLUDES(mu_);
  // Scans keys for a moment, and returns the pause that keeps the scan's share of time small.
  runtime::Duration Scan();
  void Refresh() KIWI_EXCLUDES(mu_);
  TopReport DescribeNode();
  void AddMembers(TopReport* report);
  void AddShards(TopReport* report);
  // Returns the callback that keeps the answer of a member or a shard.
  rpc::Done<TopReport> Keep(std::string name) KIWI_EXCLUDES(mu_);
  // Adds the kept answer to `report` if it is recent, and otherwise lists `name` as missing.
  void AddAnswer(const std::string& name, void (TopReport::*add)(const TopReport&),
                 TopReport* report) KIWI_EXCLUDES(mu_);
  std::string NameOf(raft::NodeId node) const;

  const membership::LocalNode local_;
  peers::PeerCalls& peers_;
  const CommandLog& slow_log_;
  std::optional<shards::LocalShard> shard_;  // Constant once the transport runs.
  CallSampler calls_;

  // Only the thread uses these fields.
  UserRates users_;
  std::optional<MemoryScan> scan_;
  std::optional<MemoryScan> finished_scan_;
  int64_t next_scan_ns_ = 0;

  mutable Mutex mu_;
  std::array<int64_t, kScopes> wanted_until_ns_ KIWI_GUARDED_BY(mu_) = {};
  std::array<std::shared_ptr<const TopReport>, kScopes> latest_ KIWI_GUARDED_BY(mu_);
  std::map<std::string, Answer> answers_ KIWI_GUARDED_BY(mu_);  // By the name of their sender.

  runtime::Service thread_{"kiwi-top", local_.runtime(), runtime::Phase::kBeforeDrain};
};

}  // namespace kiwi::monitoring
