#include "commands/core/key_events.h"

#include <algorithm>

namespace kiwi::commands {
namespace {

constexpr char kGeneric = 'g';

// Returns true for RENAME, MOVE, COPY and RESTORE, which put a whole value at their target.
bool PlacesValue(const KeyEvents& events) {
  return events.event_class == kGeneric &&
         (events.rule == EventRule::kMoves || events.rule == EventRule::kStores);
}

void RaiseIfReplaced(const ChangedKey& change, FunctionRef<void(KeyEvent)> raise) {
  if (!change.exists || !change.old_type) return;
  raise({'o', "overwritten"});
  if (change.old_type != change.type) raise({'c', "type_changed"});
}

void RaiseByRule(const KeyEvents& events, const ChangedKey& change, bool is_first,
                 FunctionRef<void(KeyEvent)> raise) {
  const EventRule rule = events.rule;
  if (!change.exists) {
    if (rule == EventRule::kSets || rule == EventRule::kExpires) return raise({'x', "expired"});
    if (rule == EventRule::kStores) return raise({kGeneric, "del"});
  }
  const bool is_target = rule == EventRule::kMoves && !is_first;
  const std::string_view own = is_target ? events.target_event : events.event;
  const bool places = PlacesValue(events);
  if (!places && (rule == EventRule::kSets || rule == EventRule::kStores))
    RaiseIfReplaced(change, raise);
  if (!own.empty()) raise({events.event_class, own});
  for (const KeyEvent event : change.reported) raise(event);
  if (places) {
    RaiseIfReplaced(change, raise);
  } else if (!change.exists && rule != EventRule::kRemoves) {
    raise({kGeneric, "del"});
  }
}

}  // namespace

void AddChange(const keyspace::KeyChange& change, std::vector<ChangedKey>* changes) {
  // One command can change a key several times, by converting or replacing its value. Merge such
  // changes into one ChangedKey.
  if (changes->empty() || changes->back().db != change.db || changes->back().key != change.key) {
    changes->push_back({.db = change.db,
                        .key = std::string(change.key),
                        .created = change.created,
                        .old_type = change.old_type});
  }
  ChangedKey& changed = changes->back();
  changed.exists = change.object != nullptr;
  if (changed.exists) changed.type = change.object->type();
  for (const KeyEvent event : change.cause->reported) {
    const bool repeated = !changed.reported.empty() && changed.reported.back().name == event.name;
    if (!event.name.empty() && !repeated) changed.reported.push_back(event);
  }
}

bool IsKeyEvent(std::string_view name) {
  // The events that handlers report or that are derived, unless a CommandSpec names them too.
  constexpr std::string_view kUnlisted[] = {
      "new",      "overwritten", "type_changed", "expired", "expire", "persist",
      "set",      "incrby",      "incrbyfloat",  "hdel",    "hset",   "hexpire",
      "hexpired", "hpersist",    "lpop",         "lpush",   "rpop",   "rpush",
      "sadd",     "srem",        "xadd",         "xdel",    "xtrim",  "xgroup-createconsumer",
      "zadd",     "zincr",       "zpopmax",      "zpopmin"};
  const auto raises = [name](const Command& command) {
    return command.spec->events.event == name || command.spec->events.target_event == name;
  };
  const auto family_raises = [&](const Command& command) {
    return raises(command) || std::ranges::any_of(command.subcommands, raises);
  };
  return !name.empty() && (std::ranges::count(kUnlisted, name) != 0 ||
                           std::ranges::any_of(CommandTable::Get().commands(), family_raises));
}

void ForEachKeyEvent(std::span<const ChangedKey> changes, const keyspace::Cause& cause,
                     FunctionRef<void(const ChangedKey& change, KeyEvent event)> raise) {
  if (changes.empty()) return;
  const Command* const command = CommandTable::Get().FindByName(cause.command);
  const KeyEvents events = command != nullptr ? command->spec->events : KeyEvents();

  // RENAME, MOVE, COPY and RESTORE raise "new" for their target first, even if they overwrite an
  // existing key.
  const bool places = PlacesValue(events);
  if (places && changes.back().exists) raise(changes.back(), {'n', "new"});
  for (const ChangedKey& change : changes) {
    if (!places && change.created && change.exists) raise(change, {'n', "new"});
    if (events.event_class == 0) continue;
    RaiseByRule(events, change, &change == &changes.front(),
                [&](KeyEvent event) { raise(change, event); });
  }
}

}  // namespace kiwi::commands
