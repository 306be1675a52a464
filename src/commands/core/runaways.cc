#include "commands/core/runaways.h"

#include <cstdint>
#include <map>
#include <string>
#include <utility>

#include "base/coding.h"
#include "keyspace/metadata.h"
#include "keyspace/old_rules.h"

namespace kiwi::commands {
namespace {

constexpr std::string_view kRunawaysItem = "script-runaways";

// Returns the runaways by keyspace::UserWorkLimit::user. The metadata item describes only the last
// entry that had runaways.
std::map<uint64_t, uint64_t> RunawaysOfEntry(const keyspace::Metadata& metadata,
                                             uint64_t log_index) {
  const keyspace::Metadata::Text text = metadata.Find(kRunawaysItem);
  if (text == nullptr) return {};
  std::string_view in = *text;
  uint64_t index = 0;
  if (!GetFixed(&in, &index) || index != log_index) return {};
  std::map<uint64_t, uint64_t> counts;
  uint64_t user = 0;
  for (uint64_t count = 0; GetFixed(&in, &count);) {
    counts[user] = count;
    if (!GetFixed(&in, &user)) break;
  }
  return counts;
}

}  // namespace

uint64_t CountRunaways(const keyspace::Metadata& metadata, const keyspace::AccessContext& access) {
  const std::map<uint64_t, uint64_t> counts = RunawaysOfEntry(metadata, access.log_index);
  const auto found = counts.find(access.user_limit.user);
  return found == counts.end() ? 0 : found->second;
}

bool CountsAllRunaways(const keyspace::AccessContext& access) {
  return access.log_index > 1 && !Follows(access, keyspace::old::kOnlyScriptsRunAway);
}

void NoteRunaway(keyspace::Metadata& metadata, const keyspace::AccessContext& access) {
  if (Follows(access, keyspace::old::kUncountedRunaways)) return;
  std::map<uint64_t, uint64_t> counts = RunawaysOfEntry(metadata, access.log_index);
  counts.try_emplace(0);  // The shared count comes first, and has no user.
  ++counts[access.user_limit.user];
  std::string text;
  PutFixed(&text, access.log_index);
  for (const auto& [user, count] : counts) {
    if (user != 0) PutFixed(&text, user);
    PutFixed(&text, count);
  }
  metadata.Set(kRunawaysItem, std::move(text));
}

bool FollowsRunaways(const keyspace::Metadata& metadata, const keyspace::AccessContext& access,
                     unsigned times) {
  return CountRunaways(metadata, access) >= times * kRunawaysMax;
}

}  // namespace kiwi::commands
