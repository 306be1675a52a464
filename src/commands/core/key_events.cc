#include "commands/core/key_events.h"

#include <algorithm>

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/set_options.h"

namespace kiwi::commands {
namespace {

using Raise = FunctionRef<void(char event_class, std::string_view event)>;

constexpr char kGeneric = 'g';

bool HasOption(Args args, size_t first, std::string_view option) {
  for (size_t i = first; i < args.size(); ++i) {
    if (EqualsIgnoreCase(args[i], option)) return true;
  }
  return false;
}

// LMPOP, ZMPOP and their blocking forms: the end stands behind the keys.
std::string_view PopEvent(const keyspace::Cause& cause, char event_class) {
  const Args args = cause.args;
  const size_t at = cause.command.front() == 'b' ? 2 : 1;
  int64_t keys = 0;
  if (args.size() <= at || !ParseInt64(args[at], &keys)) return {};
  const size_t side = at + 1 + static_cast<size_t>(keys);
  if (side >= args.size()) return {};
  if (event_class == 'z') return EqualsIgnoreCase(args[side], "min") ? "zpopmin" : "zpopmax";
  return EqualsIgnoreCase(args[side], "left") ? "lpop" : "rpop";
}

// The source loses an element at one end, and the target gets it. They may be one list.
void RaisePushed(const ChangedKey& change, Args args, Raise raise) {
  const bool sides_named = args.size() >= 5;
  const bool pops_left = sides_named && EqualsIgnoreCase(args[3], "left");
  const bool pushes_left = !sides_named || EqualsIgnoreCase(args[4], "left");
  if (change.key == args[2]) raise('l', pushes_left ? "lpush" : "rpush");
  if (change.key == args[1]) raise('l', pops_left ? "lpop" : "rpop");
}

// Returns true for RENAME, MOVE, COPY and RESTORE, which put a whole value at their target.
bool PlacesValue(const KeyEvents& events) {
  return events.event_class == kGeneric &&
         (events.rule == EventRule::kMoves || events.rule == EventRule::kStores);
}

// Returns true for commands that remove a key only by giving it a time that has passed.
bool SetsTime(EventRule rule) {
  return rule == EventRule::kExpires || rule == EventRule::kSets || rule == EventRule::kGetEx;
}

void RaiseByRule(const KeyEvents& events, const ChangedKey& change, const keyspace::Cause& cause,
                 Raise raise) {
  const Args args = cause.args;
  const bool exists = change.exists;
  const auto raise_own = [&](std::string_view event) {
    if (!event.empty()) raise(events.event_class, event);
  };
  if (!exists && SetsTime(events.rule)) return raise('x', "expired");
  switch (events.rule) {
    case EventRule::kChanges:
      raise_own(events.event);
      break;
    case EventRule::kStores:
    case EventRule::kExpires:
      if (exists) raise_own(events.event);
      break;
    case EventRule::kSets:
      raise_own(events.event);
      if (change.expires && !HasSetOption(args, {"keepttl"})) {
        raise(kGeneric, "expire");
      }
      break;
    case EventRule::kGetEx:
      raise_own(change.expires ? "expire" : "persist");
      break;
    case EventRule::kMoves:
      // MOVE has one name in two databases.
      if (exists && (change.key != args[1] || cause.command == "move"))
        return raise_own(events.other);
      raise_own(events.event);
      if (events.event_class == kGeneric) return;  // the key went as a whole
      break;
    case EventRule::kPushes:
      RaisePushed(change, args, raise);
      break;
    case EventRule::kPopsSide:
      raise_own(PopEvent(cause, events.event_class));
      break;
    case EventRule::kZadd:
      raise_own(HasOption(args, 2, "incr") ? "zincr" : "zadd");
      break;
    case EventRule::kEvicts:
      return raise_own(events.event);
    case EventRule::kVaries:
      if (change.also.empty()) raise_own(events.event);
      break;
  }
  for (std::string_view rest = change.also; !rest.empty();) {
    const std::string_view event = rest.substr(0, rest.find(' '));
    raise_own(event);
    rest.remove_prefix(std::min(event.size() + 1, rest.size()));
  }
  if (!exists) raise(kGeneric, "del");
}

}  // namespace

void ForEachKeyEvent(
    std::span<const ChangedKey> changes, const keyspace::Cause& cause,
    FunctionRef<void(const ChangedKey& change, char event_class, std::string_view event)> raise) {
  if (changes.empty()) return;
  if (cause.command.starts_with("rename") && cause.args[1] == cause.args[2]) return;
  const Command* const command = CommandTable::Get().FindByName(cause.command);
  const KeyEvents events = command != nullptr ? command->spec->events : KeyEvents();

  // A placed value is announced first, and is new even if it replaces another one.
  const bool places = PlacesValue(events);
  if (places && changes.back().exists) raise(changes.back(), 'n', "new");
  for (const ChangedKey& change : changes) {
    if (!places && change.created && change.exists) raise(change, 'n', "new");
    if (events.event_class == 0) continue;
    RaiseByRule(events, change, cause, [&](char event_class, std::string_view event) {
      raise(change, event_class, event);
    });
  }
}

}  // namespace kiwi::commands
