// Defines the content of a normal log entry: an envelope, followed by records of client commands.
// docs/formats.md describes the format. Its first byte is the version.
//
//   envelope = version u8 · feature level varint · time ms fixed64 · unix offset ms zigzag varint ·
//              seed fixed64 · [stripes varint, if the version has kStripesBit] ·
//              [traces, if the version is kTracedEnvelope] · records
//   traces   = count varint · (node varint · id length-prefixed)*
//   record   = kind u8 · [waiter varint · timeout ms varint, if kind has kWaiterBit] · body
//     kCommand:     db varint · argument count varint · arguments, each length-prefixed
//     kTransaction: watches (count · [log index varint] · each: db · flags u8 · key) ·
//                   command count varint · commands, each like kCommand's body
//     kOrigin:      node varint · run_id fixed64 · sequence varint · length varint; the next
//                   `length` bytes of records were forwarded by that node
//     kGuard:       length fixed32 · digest fixed64 · user length-prefixed; the next `length` bytes
//                   of records take effect only if that user's record has this digest
#pragma once

#include <compare>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/splices.h"
#include "base/status.h"
#include "raft/core/types.h"

namespace kiwi::raft {

inline constexpr uint8_t kPlainEnvelope = 1;
inline constexpr uint8_t kTracedEnvelope = 2;
// Flags in the version's byte.
inline constexpr uint8_t kFastBit = 0x10;
inline constexpr uint8_t kStripesBit = 0x20;
inline constexpr uint8_t kVersionBits = 0xff & ~(kFastBit | kStripesBit);

// One bit for each of the 64 stripes into which the state machine divides its keys.
using Stripes = uint64_t;
// Also stands for a change of anything but keys, such as a user or a setting.
inline constexpr Stripes kEveryStripe = ~Stripes{0};

// The time at which an entry's commands run (entry_clock.h).
struct EntryTime {
  int64_t now_ms = 0;          // replicated clock
  int64_t unix_offset_ms = 0;  // Unix time minus now_ms

  friend bool operator==(const EntryTime&, const EntryTime&) = default;
};

// Identifies one traced request in an entry, that is, a request from a client that has enabled
// tracing (base/trace.h).
struct EntryTrace {
  uint64_t node = 0;  // the client's node
  std::string_view id;
};

struct Envelope {
  // The cluster's feature level when the entry was built. Commands that need a higher level have no
  // effect, so that nodes running different versions reach the same state.
  uint64_t feature_level = kBaseFeatureLevel;
  EntryTime time;                       // when the leader built the entry
  uint64_t seed = 0;                    // for all random choices during apply
  std::vector<EntryTrace> traces = {};  // ids point into the entry
  // These two spare a follower a scan of the records, and have no effect on the state.
  Stripes stripes = kEveryStripe;  // the stripes that the records lock
  bool fast = false;               // A follower's net loop may apply the entry.
};

void AppendEnvelope(const Envelope& envelope, std::string* out);
// Decodes the envelope, and advances `in` to the first record. Returns kSerialization if this build
// does not know the version, or the envelope is truncated.
Status ReadEnvelope(std::string_view* in, Envelope* envelope);
// Returns the default envelope for an entry that has none, or an unreadable one.
Envelope EnvelopeOf(const Entry& entry);
// Returns true if a request in the entry is traced. Reads only one byte.
inline bool IsTraced(const Entry& entry) {
  return entry.type == EntryType::kNormal && !entry.bytes().empty() &&
         (static_cast<uint8_t>(entry.bytes().front()) & kVersionBits) == kTracedEnvelope;
}

enum class RecordKind : uint8_t { kCommand = 1, kTransaction = 2, kOrigin = 3, kGuard = 4 };
inline constexpr uint8_t kWaiterBit = 0x80;

using ArgSpan = std::span<const std::string_view>;

// The client behind a blocking pop. It has no effect on the state: the nodes use it to take turns
// (request/stages/blocking.h).
struct Waiter {
  uint64_t id = 0;          // The client's id; 0 for any other command.
  uint64_t timeout_ms = 0;  // How much longer it waits; 0: forever.
};

struct CommandRecord {
  Waiter waiter;
  uint64_t db = 0;
  std::vector<std::string_view> args;  // at least one
};

struct WatchedKey {
  uint64_t db = 0;
  bool existed = false;  // At the time of WATCH.
  std::string_view key;
  // Replaces Watches::since in a translated record (engine/old_records.h). Never in the log.
  uint64_t since = 0;
};

// The keys under WATCH. The transaction fails if one of them has changed since the entry `since`.
struct Watches {
  uint64_t since = 0;
  std::vector<WatchedKey> keys;
};

struct TransactionRecord {
  Watches watches;
  std::vector<CommandRecord> commands;
  size_t command_count = 0;  // Number of valid elements in `commands`; the rest are kept for reuse.
};

// The node that forwarded the following records. When that node applies them, it finds its proposal
// by (run_id, sequence) and answers its clients. Other nodes ignore this record.
struct Origin {
  uint64_t node = 0;
  uint64_t run_id = 0;  // identifies the node's process
  uint64_t sequence = 0;
  uint64_t length = 0;  // bytes of the forwarded records
};

// The ACL user under whose permissions the following records were accepted. All nodes skip those
// records if that user's definition has changed since.
struct Guard {
  std::string_view user;
  uint64_t digest = 0;  // an acl::UserDigest
  uint32_t length = 0;  // bytes of the guarded records
};

// Appends a guard, which must be the first record of a proposal.
void AppendGuard(const Guard& guard, std::string* out);
// Sets the length in the kGuard record at the start of `records`, so that it covers all records
// after it, including `spliced_bytes` that `records` only refers to.
void SealGuard(std::string* records, size_t spliced_bytes = 0);

void AppendCommand(uint64_t db, ArgSpan args, std::string* out);
// Appends a command whose large arguments are not copied, but added to `splices`. Those arguments
// must outlive the splices.
void AppendCommand(uint64_t db, ArgSpan args, std::string* out, Splices* splices,
                   Waiter waiter = {});
void AppendOrigin(const Origin& origin, std::string* out);

// Starts a kTransaction with its watches. Exactly command_count calls of AppendCommandBody must
// follow.
void AppendTransactionHeader(const Watches& watches, size_t command_count, std::string* out);
void AppendCommandBody(uint64_t db, ArgSpan args, std::string* out);
// Returns false if `in` does not start with a command's body. The arguments point into `in`.
bool ReadCommandBody(std::string_view* in, CommandRecord* command);

// Identifies a command or transaction in the log. Its text form is INDEX:RECORD.
struct RecordPosition {
  LogIndex index = 0;   // 0: no record.
  uint64_t record = 0;  // The number of earlier commands and transactions in the entry.

  static std::optional<RecordPosition> Parse(std::string_view text);
  std::string ToString() const;
  friend auto operator<=>(const RecordPosition&, const RecordPosition&) = default;
};

// The decision to skip a poison record (poison_tracker.h).
struct PoisonSkip {
  RecordPosition position;
  // The later records of clients are dropped too, in all entries before this index. 0: none are.
  LogIndex drop_end = 0;

  friend bool operator==(const PoisonSkip&, const PoisonSkip&) = default;
};

// Returns the payload of an entry that makes all nodes skip the poison record at `position`. With
// `drops_later`, they also drop the records of clients between that record and this entry. The
// entry has no timestamp, because the leader has not applied the preceding entries.
Payload MakePoisonSkip(RecordPosition position, bool drops_later = false);
// Returns what `entry` tells all nodes to skip, or nullopt if it is not a skip entry.
std::optional<PoisonSkip> ReadPoisonSkip(const Entry& entry);

// Reads records in order. Views point into the input. Reuse a reader to avoid allocations.
class RecordReader {
 public:
  // Returns true and sets kind() and command() or transaction(). Returns false at the end, or if
  // the input is damaged: see status().
  bool Next(std::string_view* in);
  RecordKind kind() const { return kind_; }
  const CommandRecord& command() const { return command_; }
  const TransactionRecord& transaction() const { return transaction_; }
  // Valid if kind() is kOrigin. The input then starts at the first forwarded record, and is known
  // to contain all of the forwarded records.
  const Origin& origin() const { return origin_; }
  // Valid if kind() is kGuard. The input then starts at the first guarded record, and is known to
  // contain all of the guarded records.
  const Guard& guard() const { return guard_; }
  const Status& status() const { return status_; }

 private:
  bool ReadTransaction(std::string_view* in);
  bool Damaged(const char* what);

  RecordKind kind_ = RecordKind::kCommand;
  CommandRecord command_;
  TransactionRecord transaction_;
  Origin origin_;
  Guard guard_;
  Status status_;
};

}  // namespace kiwi::raft
