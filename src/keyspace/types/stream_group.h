// A consumer group of a stream: how far it has read, its consumers, and the entries that have been
// delivered but not yet acknowledged. Copies are cheap, because the parts are copied on write.
//
// Pending entries are stored in id order, but XREADGROUP CLAIM needs them in order of delivery. The
// two orders are the same until an entry is delivered a second time. So a group does not index all
// entries by time. It divides them into runs, within which delivery times do not fall, and indexes
// only the entries that start a new run. Merging the runs yields the order of delivery. The index
// of a group that only reads and acknowledges stays empty.
#pragma once

#include <compare>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <type_traits>

#include "base/function_ref.h"
#include "keyspace/mover.h"
#include "keyspace/types/cow.h"
#include "keyspace/types/sorted_chunks.h"
#include "keyspace/types/stream_id.h"
#include "keyspace/value_stream.h"

namespace kiwi::keyspace {

struct StreamIdItself {  // NOLINTNEXTLINE(bugprone-return-const-ref-from-parameter)
  const StreamId& operator()(const StreamId& id) const { return id; }
};

// A consumer of a group. Its times refer to the replicated clock, not to Unix time.
struct StreamConsumer {
  static constexpr int64_t kNever = -1;

  Cow<std::string> name;  // never changes
  // Identifies the consumer within its group, so that pending entries need not refer to it by name,
  // which may be long. Numbers are not saved, and may differ between nodes.
  uint64_t number = 0;
  int64_t seen_ms = 0;         // last attempt to read or claim
  int64_t active_ms = kNever;  // last time that an entry was delivered or claimed
  SortedChunks<StreamId, StreamIdItself> pending;
};

struct PendingEntry {
  static constexpr uint64_t kNoConsumer = UINT64_MAX;

  bool released() const { return consumer == kNoConsumer; }

  StreamId id;
  int64_t delivered_ms = 0;  // Last delivery time. For a released entry, holds ReleasedEntry::turn.
  uint64_t deliveries = 0;
  uint64_t consumer = kNoConsumer;  // The owner's StreamConsumer::number, unless XNACK released it.
};
// PendingEntry must be cheap to copy, because each insertion or removal shifts about half a chunk
// of entries.
static_assert(std::is_trivially_copyable_v<PendingEntry>);

// An entry that XNACK has released. Such entries are redelivered in the order in which they were
// released, which `turn` records.
struct ReleasedEntry {
  int64_t turn = 0;
  StreamId id;
};

class StreamGroup {
 public:
  static constexpr int64_t kUnknown = -1;

  struct PendingId {
    const StreamId& operator()(const PendingEntry& entry) const { return entry.id; }
  };
  struct Turn {
    int64_t operator()(const ReleasedEntry& entry) const { return entry.turn; }
  };

  explicit StreamGroup(std::string_view group_name = {}) : name(group_name) {}

  std::string name;
  StreamId last_id;                 // id of the last delivered entry
  int64_t entries_read = kUnknown;  // counted from the start of the stream

  const SortedChunks<PendingEntry, PendingId>& pending() const { return pending_; }
  const SortedChunks<ReleasedEntry, Turn>& released() const { return released_; }
  size_t consumer_count() const { return consumers_.size(); }
  const StreamConsumer* FindConsumer(std::string_view consumer) const;  // null if not found
  const StreamConsumer& OwnerOf(const PendingEntry& entry) const;  // requires !entry.released()
  // Visits the consumers in the order of their names.
  void ForEachConsumer(FunctionRef<void(const StreamConsumer&)> visit) const;
  // Visits the pending entries that have a consumer, ordered by delivery time and then by id, until
  // `visit` returns false. Takes logarithmic time for each visit. Entries with an id below `from`
  // may be left out; which of them are depends only on the group's contents.
  void VisitByDelivery(StreamId from, FunctionRef<bool(const PendingEntry&)> visit) const;

  // Sets the consumer's seen_ms, after creating the consumer if it is missing. The reference is
  // valid until a consumer is created or removed.
  StreamConsumer& SeeConsumer(std::string_view consumer, int64_t now_ms);
  // Removes an existing consumer and its pending entries. Returns the number of those entries.
  size_t RemoveConsumer(std::string_view consumer);

  // Makes the entry pending for `consumer`, taking it away from its previous consumer, if any. The
  // caller may change only the result's `deliveries`, which is 0 if the entry was not pending
  // before.
  PendingEntry& Assign(StreamId id, StreamConsumer& consumer, int64_t delivered_ms);
  // Makes the entry pending without a consumer (XNACK), and queues it last among the released
  // entries.
  PendingEntry& Release(StreamId id);
  bool RemovePending(StreamId id);  // Returns false if the entry is not pending.

  // Applies `convert` to every timestamp.
  void ConvertTimes(FunctionRef<int64_t(int64_t)> convert);
  void Defrag(Mover& mover);

  size_t memory_bytes() const;  // approximate
  void Save(ValueSink& out) const;
  bool Load(ValueSource& in);  // Returns false if the input is malformed.

 private:
  struct ConsumerNumber {
    uint64_t operator()(const Cow<StreamConsumer>& consumer) const { return consumer->number; }
  };
  struct NamedNumber {
    Cow<std::string> name;
    uint64_t number = 0;
  };
  struct ConsumerName {
    std::string_view operator()(const NamedNumber& named) const { return *named.name; }
  };
  // The position of a pending entry in the order of delivery. Released entries come last.
  struct Delivery {
    int64_t ms = 0;
    StreamId id;

    friend auto operator<=>(const Delivery&, const Delivery&) = default;
  };
  struct DeliveryItself {
    Delivery operator()(const Delivery& delivery) const { return delivery; }
  };
  static constexpr int64_t kReleasedMs = INT64_MAX;

  static Delivery DeliveryOf(const PendingEntry& entry) {
    return {entry.released() ? kReleasedMs : entry.delivered_ms, entry.id};
  }
  // Updates run_starts_ when the Delivery::ms of entry `id` changes. An absent time means that the
  // entry is not pending.
  void UpdateRunStarts(StreamId id, std::optional<int64_t> old_ms, std::optional<int64_t> new_ms);
  void FindRunStarts();
  void AddOwned(StreamConsumer& consumer, StreamId id);
  // Removes the entry's id from its consumer's pending list or from released_, but not from
  // pending_.
  void Disown(const PendingEntry& entry);

  SortedChunks<PendingEntry, PendingId> pending_;
  SortedChunks<ReleasedEntry, Turn> released_;
  // The pending entries that were delivered earlier than their predecessor in pending_.
  SortedChunks<Delivery, DeliveryItself> run_starts_;
  SortedChunks<Cow<StreamConsumer>, ConsumerNumber> consumers_;
  SortedChunks<NamedNumber, ConsumerName> numbers_;
  size_t consumer_bytes_ = 0;  // Memory of the consumers, with their names and pending ids.
};

}  // namespace kiwi::keyspace
