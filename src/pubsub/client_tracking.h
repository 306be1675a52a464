// CLIENT TRACKING of one connection.
#pragma once

#include <memory>

#include "commands/core/command.h"
#include "commands/views/tracking_view.h"
#include "pubsub/tracking.h"

namespace kiwi::pubsub {

class Subscriptions;

// The CLIENT TRACKING state of one connection. It belongs to the thread that runs the client's
// batch, or else to the client's loop.
class ClientTracking final : public commands::TrackingView {
 public:
  // The arguments must outlive this object.
  ClientTracking(Tracking* tracking, Subscriptions* subscriptions,
                 const std::shared_ptr<connection::ClientRecord>* record)
      : tracking_(tracking), subscriptions_(subscriptions), record_(*record) {}
  ~ClientTracking() override { Disable(); }

  bool on() const { return client_ != nullptr; }
  // Returns true if the keys that the command or its transaction reads are tracked. Call this once
  // per command, because it consumes a preceding CLIENT CACHING.
  bool Decide(const commands::Command& command);
  // Tracks the keys that the command has read. The caller holds their stripes.
  void NoteRead(const commands::Command& command, commands::Args args);

  // --- commands::TrackingView ---
  const commands::TrackingOptions* options() const override {
    return client_ == nullptr ? nullptr : &client_->options;
  }
  bool caching_given() const override { return caching_given_; }
  bool redirect_broken() const override {
    return record_->Has(connection::ClientRecord::kRedirectBroken);
  }
  void Enable(commands::TrackingOptions options) override;
  void Disable() override;
  void GiveCaching() override { caching_given_ = true; }

 private:
  void Show();

  Tracking* const tracking_;
  Subscriptions* const subscriptions_;
  const std::shared_ptr<connection::ClientRecord>& record_;
  std::shared_ptr<const TrackedClient> client_;  // Null while tracking is off.
  bool caching_given_ = false;
};

}  // namespace kiwi::pubsub
