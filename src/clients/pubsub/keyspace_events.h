// Publishes keyspace notifications to this node's subscribers, as configured by
// notify-keyspace-events, and passes key changes to the replication feed. Each node generates the
// events itself from the entries that it applies, so only keymiss events, which come from reads,
// are sent between nodes.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "clients/pubsub/pubsub.h"
#include "clients/replicas/feed.h"
#include "commands/core/key_events.h"
#include "keyspace/change.h"
#include "keyspace/keyspace.h"
#include "keyspace/slot_states.h"

namespace kiwi::pubsub {

// Only the applier calls the methods that report changes. Any thread that runs a read may call
// OnKeysMissed.
class KeyspaceEvents final : public keyspace::ChangeListener {
 public:
  // Each change is passed to the listener `next` before it is handled here. The arguments must
  // outlive this object.
  KeyspaceEvents(const keyspace::Keyspace* keyspace, Pubsub* pubsub,
                 replicas::ReplicationFeed* feed, keyspace::ChangeListener* next)
      : keyspace_(*keyspace),
        pubsub_(*pubsub),
        channels_(pubsub->channels()),
        feed_(*feed),
        next_(*next) {}

  // --- keyspace::ChangeListener ---
  void OnKeyChanged(const keyspace::KeyChange& change) override;
  void OnKeyExpired(int db, std::string_view key) override;
  void OnHashExpired(int db, std::string_view key, const keyspace::Object& hash) override;
  void OnFieldsExpired(int db, std::string_view key,
                       const keyspace::ExpiredFields& fields) override;
  void OnCommandDone(const keyspace::Db& db) override;
  size_t EffectBytesMax() const override { return feed_.record_bytes_max(); }
  void OnRecordApplied() override;
  // The snapshot has skipped entries, and a listener gets all of them or loses its connection.
  void OnContentsReplaced() override {
    feed_.CloseAll();
    channels_.CloseAll();
  }
  void OnDatabaseChanged(int db) override { next_.OnDatabaseChanged(db); }
  uint64_t OnPublished(bool sharded, std::string_view channel, std::string_view message,
                       bool counts) override;
  void OnEntryApplied() override {
    DeliverStaged();
    feed_.EndEntry();
    next_.OnEntryApplied();
  }

  // Forces Redis replicas into a full sync if this shard has gained or lost slots. If it has lost
  // slots, also calls OnDatabaseChanged on the next listener. The applier calls this after each
  // change to the slot states.
  void OnSlotsChanged(const keyspace::SlotStates::Table& before);

  // Returns true if a subscriber may want keymiss events.
  bool wants_misses() const {
    return (classes() & keyspace::EventClass('m')) != 0 && pubsub_.AnySubscribers();
  }
  void OnKeysMissed(const std::vector<keyspace::MissedKey>& missed);

 private:
  struct Staged {
    SubscriptionKind kind = SubscriptionKind::kChannel;
    std::string channel;
    std::string text;
    bool event = false;  // A keyspace event, which reaches neither replicas nor other shards.
  };

  void Stage(Staged message);
  void DeliverStaged();
  int64_t classes() const {
    return keyspace_.Get(&keyspace::KeyspaceOptions::notify_keyspace_events);
  }
  bool Wanted(int64_t some) const { return channels_.has_listeners() && (classes() & some) != 0; }
  // Returns the class under which an expired field is reported, or 0 if none is wanted.
  char ClassOfExpiredFields() const;
  void Publish(char event_class, std::string_view event, int db, std::string_view key);
  void PublishFields(char event_class, std::string_view event, int db, std::string_view key,
                     std::span<const std::string_view> fields);
  void Deliver(char event_class, std::string channel, std::string_view text);

  const keyspace::Keyspace& keyspace_;
  Pubsub& pubsub_;
  const Channels& channels_;
  replicas::ReplicationFeed& feed_;
  keyspace::ChangeListener& next_;
  std::vector<commands::ChangedKey> changed_;  // Keys changed by the current command.
  // Messages published by the current log record. They are held until the record is fully applied,
  // because it may still turn out to be a poison record and be skipped. Later keyspace events are
  // held here too, to preserve the order.
  std::vector<Staged> staged_;
  size_t staged_bytes_ = 0;
};

}  // namespace kiwi::pubsub
