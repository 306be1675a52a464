#include "commands/core/runaways.h"

#include <cstdint>
#include <string>
#include <utility>

#include "base/coding.h"
#include "keyspace/feature_level.h"
#include "keyspace/records.h"

namespace kiwi::commands {
namespace {

constexpr std::string_view kRunawaysRecord = "script-runaways";

// The content of the record, which describes one entry.
struct RunawayTally {
  uint64_t runaways = 0;
  // These are stored only if one is set, because version 0.11 lacks them.
  uint64_t growth = 0;  // In bytes.
  uint64_t backoff_end =
      0;  // Entries below this index may have only one call with unforeseen growth.
};

RunawayTally ReadTally(const keyspace::Records& records, uint64_t log_index) {
  const keyspace::Records::Text text = records.Find(kRunawaysRecord);
  if (text == nullptr) return {};
  std::string_view in = *text;
  uint64_t index = 0;
  RunawayTally tally;
  if (!GetFixed(&in, &index) || !GetFixed(&in, &tally.runaways)) return {};
  if (!in.empty() && !(GetFixed(&in, &tally.growth) && GetFixed(&in, &tally.backoff_end)))
    return {};
  if (index == log_index) return tally;
  return {.backoff_end = index < log_index ? tally.backoff_end : 0};  // A restore lowers the index.
}

void WriteTally(keyspace::Records& records, uint64_t log_index, const RunawayTally& tally) {
  std::string text;
  PutFixed(&text, log_index);
  PutFixed(&text, tally.runaways);
  if (tally.growth != 0 || tally.backoff_end != 0) {
    PutFixed(&text, tally.growth);
    PutFixed(&text, tally.backoff_end);
  }
  records.Set(kRunawaysRecord, std::move(text));
}

}  // namespace

uint64_t CountRunaways(const keyspace::Records& records, uint64_t log_index) {
  return ReadTally(records, log_index).runaways;
}

bool CountsAllRunaways(const keyspace::AccessContext& access) {
  // Entry 1 holds no client's write. Adoption replays a whole AOF at that index.
  return access.log_index > 1 && access.feature_level >= keyspace::kLevelOfVersion12;
}

void NoteRunaway(keyspace::Records& records, const keyspace::AccessContext& access) {
  RunawayTally tally = ReadTally(records, access.log_index);
  ++tally.runaways;
  WriteTally(records, access.log_index, tally);
}

void NoteUnforeseenGrowth(keyspace::Keyspace& keyspace, const keyspace::AccessContext& access,
                          int64_t bytes) {
  constexpr int64_t kIgnoredBytesMax = 16 << 10;
  constexpr uint64_t kBackoffEntries = 256;  // Covers those that were admitted meanwhile.
  const int64_t limit = keyspace.Get(&keyspace::KeyspaceOptions::apply_growth_limit);
  if (bytes <= kIgnoredBytesMax || limit == 0 || !CountsAllRunaways(access)) return;
  RunawayTally tally = ReadTally(keyspace.records(), access.log_index);
  tally.growth += static_cast<uint64_t>(bytes);
  if (std::cmp_greater(tally.growth, 2 * limit))
    tally.backoff_end = access.log_index + kBackoffEntries;
  if (access.log_index < tally.backoff_end) tally.runaways += kRunawaysMax;
  WriteTally(keyspace.records(), access.log_index, tally);
}

bool FollowsRunaways(const keyspace::Records& records, const keyspace::AccessContext& access,
                     unsigned times) {
  return CountRunaways(records, access.log_index) >= times * kRunawaysMax;
}

}  // namespace kiwi::commands
