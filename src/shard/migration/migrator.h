// The source's side of migrations, which runs while this node leads its shard.
#pragma once

#include <atomic>
#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "commands/views/migration_view.h"
#include "shard/migration/channel.h"
#include "shard/migration/export.h"

namespace kiwi::shard {

// Copies on one background thread, and tells the targets the outcomes on another, so that a long
// copy does not delay them. One thread calls Start and Stop.
class Migrator final : public commands::MigrationView {
 public:
  // Create before the node starts.
  explicit Migrator(const LocalShard& local);

  Status Start();
  void Stop();
  commands::MigrationStats stats() const;

  Status Begin(ShardId target, const SlotSet& slots) override;
  Status Cancel() override;
  Status Hold(uint64_t id, int64_t duration_ms) override;
  std::shared_ptr<const ShardState> state() const override { return local_.store->state(); }
  std::string LeaderName(ShardId id) const override;
  void Pause(std::optional<Phase> phase) override {
    controls_.pause = phase.value_or(Phase::kQueued);
  }

 private:
  void RunCurrentExport();
  void FinishDecided();
  Status Finish(const Migration& migration);
  Status TellTarget(const Step& step);

  const LocalShard local_;
  const Channel channel_{local_};
  ExportControls controls_;
  std::atomic<uint64_t> committed_{0};
  std::atomic<uint64_t> aborted_{0};
  std::atomic<int64_t> last_wait_us_{0};
  // Monotonic time of the next attempt to tell each silent target of an abort.
  std::map<ShardId, int64_t> retry_ms_;
  ServiceThread exporter_;
  ServiceThread finisher_;
};

}  // namespace kiwi::shard
