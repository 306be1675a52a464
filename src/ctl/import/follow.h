// Forwards the changes of a running source to a cluster.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <utility>

#include "base/clock.h"
#include "ctl/import/pipeline.h"
#include "ctl/import/redis_source.h"
#include "ctl/import/replayer.h"

namespace kiwi::ctl {

// After an error, the cluster may differ from the source. One thread.
class Follower {
 public:
  struct Options {
    bool until_stopped = false;  // Waits for a source that is away, however long.
    // It is empty for an only source. Other followers share the pipeline otherwise, and it begins each line.
    std::string label;
    std::string when_close = {};  // The line that reports this state ends with this advice.
    const std::atomic<bool>* stop = nullptr;
    std::function<Status()> on_second;  // This may use the source and the pipeline.
  };
  Follower(RedisSource* source, ShardedPipeline* pipeline, Replayer* replayer, Options options,
           Clock* clock)
      : source_(source),
        pipeline_(pipeline),
        replayer_(replayer),
        options_(std::move(options)),
        clock_(clock) {}

  // Forwards what has arrived, and then waits up to wait_ms for more.
  Status Step(int64_t wait_ms);
  // Returns true if the cluster is less than a second behind, as far as the source lets us know.
  bool close() const { return master_offset_ ? close_ : pipeline_->idle(); }
  // Forwards all that the source has now, and waits until the cluster has executed it.
  Status CatchUp();
  // Returns true if the source has ended, and the cluster has all that it is known to have sent.
  bool source_ended() const { return source_ended_; }

 private:
  // Forwards what has arrived, as far as the pipeline takes it.
  Status ForwardAll();
  // Tells the source how far the cluster is, and people what is left.
  void Report();
  // Connects to a source that has gone, or finds that it has ended.
  Status Reconnect(const Status& why);
  Status OnSourceEnded(bool within_command);
  Result<uint64_t> AskOffset();
  bool Stopping() const { return options_.stop->load(std::memory_order_relaxed); }
  // Returns how far the cluster is, as the source counts.
  uint64_t Position();
  // Returns true if the pipeline's position tells how far this source's commands are executed.
  bool InOrder() const { return options_.label.empty() && !pipeline_->sharded(); }

  RedisSource* const source_;
  ShardedPipeline* const pipeline_;
  Replayer* const replayer_;
  const Options options_;
  Clock* const clock_;
  std::optional<uint64_t> master_offset_;  // The source has last named this offset.
  bool close_ = false;                     // The cluster is less than a second behind.
  bool source_ended_ = false;
  uint64_t settled_ = 0;  // The pipeline was last idle at this offset.
  int64_t reported_ns_ = 0;
  int64_t second_ns_ = 0;
};

}  // namespace kiwi::ctl
