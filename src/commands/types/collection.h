// Helpers that the list, hash, set and sorted set commands share.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <unordered_set>

#include "base/hash.h"
#include "base/random.h"
#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/scan_options.h"
#include "keyspace/types/hash_value.h"

namespace kiwi::commands {

// --- ranges of ranks ---

// A half-open range of ranks, [begin, end).
struct RankRange {
  size_t begin = 0;
  size_t end = 0;
  size_t size() const { return end - begin; }
};

// Converts the inclusive ranks `first` and `last` to a range within `size` elements. Negative ranks
// count from the end.
inline RankRange RanksBetween(int64_t first, int64_t last, size_t size) {
  const auto count = static_cast<int64_t>(size);
  first = std::max<int64_t>(first < 0 ? first + count : first, 0);
  last = std::min(last < 0 ? last + count : last, count - 1);
  if (first > last) return {};
  return {static_cast<size_t>(first), static_cast<size_t>(last) + 1};
}

// Returns true if the rank range from args[2] to args[3] selects only a few elements, however large
// the collection is.
bool NamesFewRanks(Args args);

// --- pops from the first of several keys ---

// Parses a timeout in seconds, and returns it in milliseconds. 0 means no timeout.
int64_t NextTimeoutMs(ArgParser& parser);
// Returns false after replying with an error if the timeout is malformed.
bool TimeoutArg(Context& ctx, std::string_view text);

// The keywords for the two ends of a collection. The value is true for the tail (RIGHT or MAX).
using PopEnds = Keyword<bool>[2];

// The arguments of LMPOP and ZMPOP: numkeys key... end [COUNT count].
struct PopRequest {
  Args keys;
  bool last = false;
  size_t count = 1;
};
PopRequest ParsePopRequest(ArgParser& parser, const PopEnds& ends);

// Returns true if `object`, the result of looking up `key`, is null. If the reason is that the key
// has expired, also deletes the key. Pops such as BLPOP must do this cleanup, because no other
// command may ever access the key.
inline bool IsMissing(Context& ctx, std::string_view key, const keyspace::Object* object) {
  if (object == nullptr) ctx.db.DeleteExpired(key);
  return object == nullptr;
}

// Implementations of Blocking::ready and Blocking::timeout_ms for calls of the form "key...
// timeout". A key of the wrong type counts as ready, because the call then fails at once.
bool ReadyOfKeys(Args args, const keyspace::Db& db);
std::optional<int64_t> TimeoutOfKeys(Args args);
// Implementations of Blocking::ready and Blocking::timeout_ms for BLMPOP and BZMPOP, whose
// arguments are a timeout followed by a PopRequest.
bool ReadyOfRequest(Args args, const keyspace::Db& db, const PopEnds& ends);
size_t DemandOfRequest(Args args, const PopEnds& ends);
std::optional<int64_t> TimeoutOfRequest(Args args);

// --- random picks ---

// The arguments of HRANDFIELD and ZRANDMEMBER after the key.
struct RandomPicks {
  int64_t count = 0;  // If negative, make -count picks, which may repeat.
  bool with_values = false;
};
// Parses the count and an optional keyword. `option` is that keyword: "withvalues" or "withscores".
RandomPicks ParseRandomPicks(ArgParser& parser, std::string_view option);

// A random sample of fewer than size / kFewOf distinct elements is drawn one element at a time. A
// larger sample is selected in a single pass over the collection.
inline constexpr size_t kFewOf = 8;

// Returns true if a scan of a collection of `size` elements should be deferred.
inline bool IsLongScan(const Context& ctx, const keyspace::Object& object, size_t size,
                       size_t count) {
  const size_t steps = std::min(count, size);
  return size != 0 && IsLongRead(ctx, steps, steps * (object.memory_bytes() / size));
}

// Visits the positions of one page of a scan by keyspace::old::kScanByPosition, and returns the
// next cursor.
uint64_t ScanByPosition(uint64_t cursor, size_t count, size_t size,
                        FunctionRef<void(size_t)> visit);

// Replies to an HSCAN, or to an SSCAN of a set that has fields (SetReader::has_fields).
void ScanFields(Context& ctx, const keyspace::Object& object, const ScanOptions& options);

// Returns true if making `count` random picks would be slow or produce a large reply, in which case
// the reply should be deferred.
inline bool AreManyPicks(const Context& ctx, const keyspace::Object& object, size_t size,
                         int64_t count) {
  const uint64_t picks = static_cast<uint64_t>(count < 0 ? -count : count);
  const uint64_t steps = count < 0 || picks < size / kFewOf ? picks : size;
  return IsLongRead(ctx, steps, picks * (object.memory_bytes() / size));
}

// The working memory of deferred picks for each element of the collection: its place in an array,
// and its share of the positions that PickPositions remembers.
inline constexpr size_t kPickBytesPerElement = 64;

// Visits `count` distinct random positions below `size`, using Floyd's sampling algorithm: each
// step draws a position up to `last`, and uses `last` itself if that position was drawn before.
template <typename Visit>
void PickPositions(Random& random, size_t size, size_t count, Visit visit) {
  std::unordered_set<size_t> taken;
  for (size_t last = size - count; last < size; ++last) {
    size_t pick = random.Below(last + 1);
    if (!taken.insert(pick).second) taken.insert(pick = last);
    visit(pick);
  }
}

// Replies with random fields of a hash. With values, the reply is a flat array in RESP2 and an
// array of pairs in RESP3. `Hash` must have size(), At(i) and ForEach(visit), as LiveFields and
// HashImage do.
template <typename Hash>
class FieldPicker {
 public:
  FieldPicker(resp::ReplyWriter& reply, const Hash& hash, uint64_t seed, bool with_values)
      : reply_(reply), hash_(hash), random_(seed), with_values_(with_values) {}

  // Picks `count` distinct fields. If `count` is negative, makes -count picks, which may repeat.
  void Pick(int64_t count) {
    if (count < 0) {
      Repeated(static_cast<uint64_t>(-count));
    } else {
      Distinct(static_cast<uint64_t>(count));
    }
  }

 private:
  void Repeated(uint64_t count) {
    ReplyBound bound(reply_);
    if (!bound.Admits(count)) return;
    Header(count);
    for (uint64_t i = 0; i < count; ++i) {
      Emit(hash_.At(random_.Below(hash_.size())));
      if (bound.Exceeded()) return;
    }
  }

  // Picks `count` distinct fields, or all if there are fewer.
  void Distinct(uint64_t count) {
    const size_t size = hash_.size();
    Header(std::min<uint64_t>(count, size));
    if (count >= size) return hash_.ForEach([&](keyspace::HashField pair) { Emit(pair); });
    if (count < size / kFewOf) {
      return PickPositions(random_, size, count,
                           [&](size_t position) { Emit(hash_.At(position)); });
    }
    // Selection sampling: takes each field with the probability wanted / to_come.
    uint64_t wanted = count;
    uint64_t to_come = size;
    hash_.ForEach([&](keyspace::HashField pair) {
      if (random_.Below(to_come--) >= wanted) return;
      Emit(pair);
      --wanted;
    });
  }

  void Header(uint64_t count) { reply_.Array(with_values_ && !reply_.resp3() ? count * 2 : count); }

  void Emit(keyspace::HashField pair) {
    if (with_values_ && reply_.resp3()) reply_.Array(2);
    reply_.Bulk(pair.field);
    if (with_values_) reply_.Bulk(pair.value);
  }

  resp::ReplyWriter& reply_;
  const Hash& hash_;
  Random random_;
  const bool with_values_;
};

// --- intersections, unions and differences ---

using MemberSet = std::unordered_set<std::string, StringHash, std::equal_to<>>;
using MemberScores = std::unordered_map<std::string, double, StringHash, std::equal_to<>>;

// An upper bound for the memory that a short member takes in a large set or sorted set.
inline constexpr uint64_t kMemberBytesMax = 96;
// Returns the memory that a member takes in a MemberSet or in MemberScores.
inline uint64_t BytesInTable(std::string_view member) {
  return kMemberBytesMax + Allocated(member.size());
}

// Returns the cost of looking up a member in `sets` sets.
inline Cost CostOfLookups(std::string_view member, size_t sets) {
  return {.work = static_cast<int64_t>(sets) * (kElementWork / 4 + CopyWork(member.size()))};
}

// Chooses the algorithm for a set difference. Returns true if it is faster to collect the members
// of all other sets in one hash table than to look up each member of the first set in every other
// set.
inline bool TableIsFaster(size_t first_size, size_t others_size, size_t others) {
  return others_size < first_size * others;
}

// Parses the optional LIMIT of SINTERCARD and ZINTERCARD. Returns 0 if there is none.
int64_t ParseCardLimit(ArgParser& parser);

}  // namespace kiwi::commands
