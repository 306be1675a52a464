// What DEBUG does to this server (commands/views/debug_view.h).
#pragma once

#include <atomic>

#include "commands/views/debug_view.h"
#include "server/server.h"

namespace kiwi::server {

// Thread-safe.
class DebugHooks final : public commands::DebugView {
 public:
  // Both outlive it; the view is to read the keyspace.
  DebugHooks(Server* server, commands::ServerView* view) : server_(*server), view_(*view) {}

  void SetActiveExpire(bool on) override { server_.SetActiveExpire(on); }
  void PauseCron(bool on) override { server_.PauseCron(on); }
  Status Reload() override;
  void SleepUs(int64_t us) override;
  void HoldStripes(keyspace::StripeSet stripes, int64_t us) override;
  int StripeHolders() const override { return stripe_holders_.load(); }
  void ReleaseStripes() override { stripe_releases_.fetch_add(1); }
  void BeforeDeferredReply() override;
  void PauseReads(bool on) override { reads_pause_.store(on); }
  int PausedReads() const override { return paused_reads_.load(); }

 private:
  Server& server_;
  commands::ServerView& view_;
  std::atomic<bool> reads_pause_{false};
  std::atomic<int> paused_reads_{0};
  std::atomic<int> stripe_holders_{0};
  std::atomic<uint64_t> stripe_releases_{0};
};

}  // namespace kiwi::server
