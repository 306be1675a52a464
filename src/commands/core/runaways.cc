#include "commands/core/runaways.h"

#include <cstdint>
#include <string>
#include <utility>

#include "base/coding.h"
#include "keyspace/metadata.h"
#include "keyspace/old_rules.h"

namespace kiwi::commands {
namespace {

constexpr std::string_view kRunawaysItem = "script-runaways";

}  // namespace

// The metadata item describes only the last entry that had runaways.
uint64_t CountRunaways(const keyspace::Metadata& metadata, uint64_t log_index) {
  const keyspace::Metadata::Text text = metadata.Find(kRunawaysItem);
  if (text == nullptr) return 0;
  std::string_view in = *text;
  uint64_t index = 0;
  uint64_t count = 0;
  return GetFixed(&in, &index) && GetFixed(&in, &count) && index == log_index ? count : 0;
}

bool CountsAllRunaways(const keyspace::AccessContext& access) {
  return access.log_index > 1 && !Follows(access, keyspace::old::kOnlyScriptsRunAway);
}

void NoteRunaway(keyspace::Metadata& metadata, const keyspace::AccessContext& access) {
  if (Follows(access, keyspace::old::kUncountedRunaways)) return;
  std::string text;
  PutFixed(&text, access.log_index);
  PutFixed(&text, CountRunaways(metadata, access.log_index) + 1);
  metadata.Set(kRunawaysItem, std::move(text));
}

bool FollowsRunaways(const keyspace::Metadata& metadata, const keyspace::AccessContext& access,
                     unsigned times) {
  return CountRunaways(metadata, access.log_index) >= times * kRunawaysMax;
}

}  // namespace kiwi::commands
