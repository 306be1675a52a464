#include "clients/pubsub/keyspace_events.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <string>
#include <utility>

#include "base/hash.h"
#include "keyspace/settings.h"
#include "keyspace/types/hash_value.h"

namespace kiwi::pubsub {

using keyspace::EventClass;

namespace {

// Returns the fields that the subkey events of an expired hash name. The hash is removed in one
// step whatever its size, so the limit keeps that step short. The event `del` tells of the other
// fields.
std::vector<std::string_view> FieldsToName(const keyspace::Object& hash) {
  constexpr size_t kFieldsMax = 16'384;
  const keyspace::HashReader reader(hash);
  std::vector<std::string_view> fields(std::min(reader.size(), kFieldsMax));
  for (size_t i = 0; i < fields.size(); ++i) fields[i] = reader.At(i).field;
  return fields;
}

}  // namespace

void KeyspaceEvents::OnKeyChanged(const keyspace::KeyChange& change) {
  next_.OnKeyChanged(change);
  if (change.cause == nullptr || !(Wanted(~int64_t{0}) || feed_.any())) [[likely]]
    return;
  change.cause->at_end = this;
  commands::AddChange(change, &changed_);
}

void KeyspaceEvents::OnCommandDone(const keyspace::Db& db) {
  const std::vector<commands::ChangedKey> changed = std::exchange(changed_, {});
  if (feed_.any()) feed_.NoteCommand(db, changed);
  if (!Wanted(~int64_t{0})) return;
  commands::ForEachKeyEvent(changed, *db.access().cause,
                            [&](const commands::ChangedKey& change, keyspace::KeyEvent event) {
                              Publish(event.event_class, event.name, change.db, change.key);
                              if (event.event_class != 'h') return;
                              PublishFields('h', event.name, change.db, change.key,
                                            db.access().cause->fields);
                            });
}

void KeyspaceEvents::OnKeyExpired(int db, std::string_view key) {
  next_.OnKeyExpired(db, key);
  if (feed_.any()) feed_.NoteExpired(db, key);
  if (Wanted(EventClass('x'))) Publish('x', "expired", db, key);
}

// The event belongs to the class x in Valkey, and to h in Redis. Either class selects it.
char KeyspaceEvents::ClassOfExpiredFields() const {
  if (Wanted(EventClass('x'))) return 'x';
  return Wanted(EventClass('h')) ? 'h' : '\0';
}

void KeyspaceEvents::OnHashExpired(int db, std::string_view key, const keyspace::Object& hash) {
  next_.OnKeyExpired(db, key);
  if (feed_.any()) feed_.NoteExpired(db, key);
  if (const char event_class = ClassOfExpiredFields(); event_class != 0) {
    Publish(event_class, "hexpired", db, key);
    if (Wanted(keyspace::kSubkeyChannels))
      PublishFields(event_class, "hexpired", db, key, FieldsToName(hash));
  }
  if (Wanted(EventClass('g'))) Publish('g', "del", db, key);
}

void KeyspaceEvents::OnFieldsExpired(int db, std::string_view key,
                                     const keyspace::ExpiredFields& fields) {
  if (fields.followed && feed_.any()) feed_.NoteExpiredFields(db, key, fields);
  const char event_class = fields.overwritten ? 'h' : ClassOfExpiredFields();
  if (event_class == 0 || !Wanted(EventClass(event_class))) return;
  Publish(event_class, "hexpired", db, key);
  PublishFields(event_class, "hexpired", db, key,
                std::vector<std::string_view>(fields.names.begin(), fields.names.end()));
}

uint64_t KeyspaceEvents::OnPublished(bool sharded, std::string_view channel,
                                     std::string_view message, bool counts) {
  const auto kind = sharded ? SubscriptionKind::kShardChannel : SubscriptionKind::kChannel;
  Stage({.kind = kind, .channel = std::string(channel), .text = std::string(message)});
  return counts && pubsub_.own_records() ? pubsub_.Receivers(kind, channel) : 0;
}

void KeyspaceEvents::OnRecordApplied() {
  feed_.EndRecord();
  if (!staged_.empty()) DeliverStaged();
}

void KeyspaceEvents::Stage(Staged message) {
  constexpr size_t kStagedBytesMax = 16 << 20;
  staged_bytes_ += sizeof(message) + message.channel.size() + message.text.size();
  staged_.push_back(std::move(message));
  if (staged_bytes_ > kStagedBytesMax) DeliverStaged();
}

void KeyspaceEvents::DeliverStaged() {
  if (staged_.empty()) return;
  for (const Staged& message : std::exchange(staged_, {})) {
    if (message.event) {
      channels_.Deliver(message.kind, message.channel, message.text);
    } else {
      pubsub_.PublishLogged(message.kind, message.channel, message.text);
    }
  }
  staged_bytes_ = 0;
}

void KeyspaceEvents::OnSlotsChanged(const keyspace::SlotStates::Table& before) {
  bool left = false;
  bool arrived = false;
  for (uint16_t slot = 0; slot < kSlotCount; ++slot) {
    const bool hidden = keyspace_.slots().hides(slot);
    if (hidden != keyspace::IsHidden(before[slot])) (hidden ? left : arrived) = true;
  }
  if (left || arrived) feed_.CloseAll();
  if (left) next_.OnDatabaseChanged(0);  // A sharded cluster has only database 0.
}

void KeyspaceEvents::OnKeysMissed(const std::vector<keyspace::MissedKey>& missed) {
  for (const keyspace::MissedKey& key : missed) Publish('m', "keymiss", key.db, key.key);
}

void KeyspaceEvents::Publish(char event_class, std::string_view event, int db,
                             std::string_view key) {
  const int64_t wanted = classes();
  if ((wanted & EventClass(event_class)) == 0) return;
  const std::string suffix = "@" + std::to_string(db) + "__:";
  if ((wanted & EventClass('K')) != 0)
    Deliver(event_class, "__keyspace" + suffix + std::string(key), event);
  if ((wanted & EventClass('E')) != 0)
    Deliver(event_class, "__keyevent" + suffix + std::string(event), key);
}

// Publishes an event for hash fields, with the channels and payloads of Redis 8.8's subkey
// notifications.
void KeyspaceEvents::PublishFields(char event_class, std::string_view event, int db,
                                   std::string_view key, std::span<const std::string_view> fields) {
  const int64_t wanted = classes();
  if (fields.empty() || (wanted & EventClass(event_class)) == 0) return;
  std::string list;
  for (const std::string_view field : fields) {
    list += fmt::format("{}{}:{}", list.empty() ? "" : ",", field.size(), field);
  }
  if ((wanted & EventClass('S')) != 0) {
    Deliver(event_class, fmt::format("__subkeyspace@{}__:{}", db, key),
            fmt::format("{}|{}", event, list));
  }
  if ((wanted & EventClass('T')) != 0) {
    Deliver(event_class, fmt::format("__subkeyevent@{}__:{}", db, event),
            fmt::format("{}:{}|{}", key.size(), key, list));
  }
  // Skip the per-field channels if the key is long or contains a line break. Each channel name
  // repeats the key, so a long key would multiply the command's work, and a line break would make
  // the name ambiguous.
  constexpr size_t kItemKeyBytesMax = 1024;
  if ((wanted & EventClass('I')) != 0 && key.size() <= kItemKeyBytesMax &&
      key.find('\n') == std::string_view::npos) {
    for (const std::string_view field : fields) {
      Deliver(event_class, fmt::format("__subkeyspaceitem@{}__:{}\n{}", db, key, field), event);
    }
  }
  if ((wanted & EventClass('V')) != 0) {
    Deliver(event_class, fmt::format("__subkeyspaceevent@{}__:{}|{}", db, event, key), list);
  }
}

void KeyspaceEvents::Deliver(char event_class, std::string channel, std::string_view text) {
  // Deliver keymiss events directly, because they come from any thread and only the applier may use
  // staged_.
  if (event_class == 'm' || staged_.empty()) {
    channels_.Deliver(SubscriptionKind::kChannel, channel, text);
    if (event_class == 'm') pubsub_.PublishElsewhere(channel, text);
  } else {
    Stage({.channel = std::move(channel), .text = std::string(text), .event = true});
  }
}

}  // namespace kiwi::pubsub
