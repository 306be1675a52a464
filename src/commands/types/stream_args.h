// Argument parsing, replies and replica effects shared by the stream commands. If a function here
// takes a Context and returns false, it has already replied with an error.
#pragma once

#include <cstdint>
#include <initializer_list>
#include <span>
#include <string>
#include <string_view>

#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "keyspace/types/stream.h"
#include "keyspace/types/stream_value.h"

namespace kiwi::commands {

// The CommandSpec::tips of stream commands whose reply is not deterministic.
inline constexpr std::string_view kAnyReply = "nondeterministic_output";

inline constexpr std::string_view kInvalidStreamId =
    "ERR Invalid stream ID specified as stream command argument";

struct StreamIdForm {
  uint64_t missing_seq = 0;  // The sequence number to use if the id has none.
  bool may_be_end = false;   // Accepts "-" and "+" for the lowest and the highest id.
  bool* any_seq = nullptr;   // If not null, "ms-*" is accepted, and sets *any_seq.
};
// Parses "ms-seq" or "ms". Like Redis, accepts spaces and leading zeros.
bool ParseStreamId(std::string_view text, keyspace::StreamId* id, StreamIdForm form = {});
keyspace::StreamId NextStreamId(ArgParser& parser, StreamIdForm form = {});
bool StreamIdArg(Context& ctx, std::string_view text, keyspace::StreamId* id);
// Parses the start and end of an id range. A leading "(" makes that bound exclusive.
bool StreamIntervalArg(Context& ctx, std::string_view from, std::string_view to,
                       keyspace::StreamRange* range);
bool StreamStartArg(Context& ctx, std::string_view from, keyspace::StreamId* start);

void ReplyStreamId(resp::ReplyWriter& reply, keyspace::StreamId id);
std::string StreamIdText(keyspace::StreamId id);
// Replies with an entry: its id, and an array of its fields and values. The reply's header counts
// `extra` additional elements, which the caller must write next.
void ReplyStreamEntry(resp::ReplyWriter& reply, const keyspace::StreamEntry& entry,
                      size_t extra = 0);
// Replies with an array of entries, deferring the reply if it is large. If this returns false, the
// handler must return at once, and the command will run again on a worker.
[[nodiscard]] bool ReplyStreamRange(Context& ctx, const keyspace::StreamEntries& entries,
                                    const keyspace::StreamRange& range);

// "NOGROUP No such key 'k' or consumer group 'g'", followed by `suffix`.
std::string NoGroupError(std::string_view key, std::string_view group,
                         std::string_view suffix = {});
// "NOGROUP No such consumer group 'g' for key name 'k'"
std::string NoSuchGroupError(std::string_view key, std::string_view group);
// Finds a stream and its consumer group. Fails with NOGROUP if either is missing.
bool FindStreamGroup(Context& ctx, std::string_view key, std::string_view name,
                     const keyspace::Stream** stream, const keyspace::StreamGroup** group);

struct SeenConsumer {
  keyspace::StreamConsumer& consumer;
  bool created;
};
// Finds or creates the consumer on whose behalf a command reads or claims entries, and sets its
// seen time to now.
SeenConsumer SeeConsumer(Context& ctx, keyspace::StreamGroup& group, std::string_view name);

// Records the command `head`, id, `tail` for each of `ids`. If `head` is long, several ids share
// one command, so that the names in it are not repeated for each.
void NoteForIds(const Context& ctx, std::initializer_list<std::string_view> head,
                std::span<const keyspace::StreamId> ids, Args tail = {});
// Records a command that sends the group's last delivered id to Redis replicas.
void NoteGroupPosition(const Context& ctx, std::string_view key,
                       const keyspace::StreamGroup& group);
// Records the commands that create the consumer on Redis replicas and make `ids` pending for it.
void NotePending(const Context& ctx, std::string_view key, const keyspace::StreamGroup& group,
                 const SeenConsumer& seen, std::span<const keyspace::StreamId> ids);
// Records the commands that give the pending entries `ids` to `consumer` on Redis replicas, with
// their current delivery times and counts.
void NoteClaims(const Context& ctx, std::string_view key, const keyspace::StreamGroup& group,
                std::string_view consumer, std::span<const keyspace::StreamId> ids);

// XNACK FATAL sets this delivery count, which later deliveries leave unchanged.
inline constexpr uint64_t kDeliveriesMax = INT64_MAX;
inline void CountDelivery(keyspace::PendingEntry& entry) {
  if (entry.deliveries != kDeliveriesMax) ++entry.deliveries;
}

// Converts a time of the replicated clock to Unix time.
inline int64_t ShownUnixMs(const Context& ctx, int64_t at_ms) {
  return ctx.db.access().ToUnixMs(at_ms);
}
// Returns the milliseconds elapsed since `since_ms`, a time on the replicated clock.
inline int64_t ShownIdleMs(const Context& ctx, int64_t since_ms) {
  return std::max<int64_t>(ctx.display_ms() - since_ms, 0);
}

// Charges a script for looking up `count` ids, each of which may take a scan of a whole leaf.
void SpendOnLookups(Context& ctx, size_t count);

// Returns the cost of finding or changing one pending entry of a consumer.
inline Cost CostOfPending(std::string_view consumer, bool is_new) {
  return {.work = kElementWork + CopyWork(consumer.size()),
          .growth = is_new ? 2 * kElementGrowth : 0};
}

}  // namespace kiwi::commands
