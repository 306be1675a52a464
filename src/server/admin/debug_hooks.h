// Implements commands::DebugView for a running server.
#pragma once

#include <atomic>

#include "commands/views/debug_view.h"
#include "commands/views/keyspace_view.h"
#include "membership/local_node.h"
#include "server/cron/cron.h"
#include "server/cron/reclaimer.h"

namespace kiwi::server {

// Thread-safe.
class DebugHooks final : public commands::DebugView {
 public:
  // The collaborators must outlive every call.
  DebugHooks(const membership::LocalNode& own, commands::KeyspaceView* keyspace, Cron* cron,
             Reclaimer* reclaimer)
      : own_(own), keyspace_(keyspace), cron_(cron), reclaimer_(reclaimer) {}

  void SetActiveExpire(bool on) override { reclaimer_->SetActiveExpire(on); }
  void PauseCron(bool on) override { cron_->PauseHousekeeping(on); }
  void PlantDivergence() override;
  Status Reload() override;
  void SleepUs(int64_t us) override;
  void HoldStripes(keyspace::StripeSet stripes, int64_t us) override;
  int StripeHolders() const override { return stripe_holders_.load(); }
  void ReleaseStripes() override { stripe_releases_.fetch_add(1); }
  void BeforeDeferredReply() override;
  void PauseReads(bool on) override { reads_pause_.store(on); }
  int PausedReads() const override { return paused_reads_.load(); }

 private:
  const membership::LocalNode own_;
  commands::KeyspaceView* const keyspace_;
  Cron* const cron_;
  Reclaimer* const reclaimer_;
  std::atomic<bool> reads_pause_{false};
  std::atomic<int> paused_reads_{0};
  std::atomic<int> stripe_holders_{0};
  std::atomic<uint64_t> stripe_releases_{0};
};

}  // namespace kiwi::server
