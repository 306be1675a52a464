#include "pubsub/client_tracking.h"

#include <utility>
#include <vector>

#include "pubsub/subscriptions.h"

namespace kiwi::pubsub {

bool ClientTracking::Decide(const commands::Command& command) {
  const commands::TrackingOptions& options = client_->options;
  const bool given = caching_given_;
  const bool is_client = command.parent != nullptr && command.parent->spec->name == "client";
  if (!is_client) caching_given_ = false;
  if (options.broadcast) return false;
  return options.opt_in ? given : !(options.opt_out && given);
}

void ClientTracking::NoteRead(const commands::Command& command, commands::Args args) {
  std::vector<int> positions;
  if (!commands::CommandTable::KeyPositions(command, args, &positions)) return;
  for (const int position : positions) {
    if (position == commands::kUnnamedKeys) continue;
    tracking_->NoteRead(record_->id, args[static_cast<size_t>(position)]);
  }
}

void ClientTracking::Enable(commands::TrackingOptions options) {
  subscriptions_->MakeQueue();
  if (options.broadcast && options.prefixes.empty() && !on()) options.prefixes.emplace_back();
  const std::vector<std::string> added = options.prefixes;
  if (on()) {
    const std::vector<std::string>& before = client_->options.prefixes;
    options.prefixes.insert(options.prefixes.begin(), before.begin(), before.end());
  }
  auto client = std::make_shared<TrackedClient>();
  client->record = record_;
  client->options = std::move(options);
  tracking_->Add(client, added);
  client_ = std::move(client);
  Show();
}

void ClientTracking::Disable() {
  if (!on()) return;
  tracking_->Remove(*client_);
  client_.reset();
  caching_given_ = false;
  Show();
}

void ClientTracking::Show() {
  record_->SetFlag(connection::ClientRecord::kTracking, on());
  record_->SetFlag(connection::ClientRecord::kTracksPrefixes, on() && client_->options.broadcast);
  record_->SetFlag(connection::ClientRecord::kRedirectBroken, false);
  record_->tracking_redirect = on() ? static_cast<int64_t>(client_->options.redirect) : -1;
}

}  // namespace kiwi::pubsub
