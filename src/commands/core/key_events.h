// Derives keyspace notifications (notify-keyspace-events) from the changes that a write has made.
//
// Events have three sources. CommandSpec::events names the event that every call of a command
// raises. The handler reports any events that depend on the arguments. The events "new",
// "overwritten", "type_changed", "del" and "expired" are derived from the state of the key.
#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "commands/core/command.h"
#include "keyspace/change.h"

namespace kiwi::commands {

using keyspace::KeyEvent;

// The combined changes that one command has made to a key.
struct ChangedKey {
  int db = 0;
  std::string key;
  bool created = false;
  bool exists = false;
  std::vector<KeyEvent> reported = {};
  std::optional<keyspace::Type> old_type = {};  // Absent if the key did not exist.
  keyspace::Type type = {};                     // Valid only if the key exists after the change.
};

// Reports events for the next key that the handler changes. They are raised after the event in
// CommandSpec::events.
inline void ReportEvents(const Context& ctx, KeyEvent first, KeyEvent second = {}) {
  if (const keyspace::Cause* cause = ctx.db.access().cause) cause->reported = {first, second};
}

// Reports that the handler changes only the consumer group `name`, so that the clients which are
// blocked on other groups need not be visited. `name` must point into the call's arguments.
inline void ReportGroup(const Context& ctx, std::string_view name) {
  if (const keyspace::Cause* cause = ctx.db.access().cause) cause->group = name;
}

// Reports which hash fields the handler changes, for field-level notifications (kSubkeyChannels).
// Uses every `step`-th element of `fields`. The views in `fields` must point into the call's
// arguments.
inline void ReportFields(const Context& ctx, Args fields, size_t step = 1) {
  const keyspace::Cause* const cause = ctx.db.access().cause;
  const int64_t wanted = ctx.keyspace.options().notify_keyspace_events;
  if (cause == nullptr || (wanted & keyspace::kSubkeyChannels) == 0) return;
  for (size_t i = 0; i < fields.size(); i += step) cause->fields.push_back(fields[i]);
}

// Merges `change` into `changes`, the earlier changes of the same command. `change.cause` must not
// be null.
void AddChange(const keyspace::KeyChange& change, std::vector<ChangedKey>* changes);

// Returns true if some write can raise an event of this name.
bool IsKeyEvent(std::string_view name);

// Calls `raise` for each event of one command's changes, in Redis's order.
void ForEachKeyEvent(std::span<const ChangedKey> changes, const keyspace::Cause& cause,
                     FunctionRef<void(const ChangedKey& change, KeyEvent event)> raise);

}  // namespace kiwi::commands
