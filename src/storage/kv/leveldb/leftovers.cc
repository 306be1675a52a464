#include "storage/kv/leveldb/leftovers.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstdint>
#include <map>
#include <string_view>

#include "base/coding.h"
#include "storage/kv/log_scan.h"

namespace kiwi::storage {
namespace {

enum EditTag : uint8_t {
  kComparator = 1,
  kLogNumber = 2,
  kNextFileNumber = 3,
  kLastSequence = 4,
  kCompactPointer = 5,
  kDeletedTable = 6,
  kNewTable = 7,
  kPrevLogNumber = 9,
};

// For each table that an edit names, whether the database still needs it.
using NamedTables = std::map<std::string, bool>;

// Consumes one field of a version edit. Returns false if it is malformed. Sets `complete` at a
// field without which LevelDB refuses the MANIFEST.
bool TakeEditField(std::string_view* edit, NamedTables* tables, bool* complete) {
  uint64_t tag = 0;
  uint64_t number = 0;
  std::string_view text;
  if (!GetVarint(edit, &tag)) return false;
  *complete |= tag == kNextFileNumber;
  switch (tag) {
    case kComparator:
      return GetLengthPrefixed(edit, &text);
    case kLogNumber:
    case kNextFileNumber:
    case kLastSequence:
    case kPrevLogNumber:
      return GetVarint(edit, &number);
    case kCompactPointer:
      return GetVarint(edit, &number) && GetLengthPrefixed(edit, &text);
    case kDeletedTable:
    case kNewTable:
      break;
    default:
      return false;
  }
  uint64_t level = 0;
  if (!GetVarint(edit, &level) || !GetVarint(edit, &number)) return false;
  (*tables)[fmt::format("{:06}.ldb", number)] = tag == kNewTable;
  if (tag == kDeletedTable) return true;
  uint64_t size = 0;
  std::string_view last_key;
  return GetVarint(edit, &size) && GetLengthPrefixed(edit, &text) &&
         GetLengthPrefixed(edit, &last_key);
}

}  // namespace

std::vector<std::string> FindLeftoverTables(const DiskFiles& files) {
  const Result<std::vector<std::string>> names = files.List();
  const auto is_manifest = [](const std::string& name) { return name.starts_with("MANIFEST-"); };
  if (!names.ok() || std::ranges::count_if(*names, is_manifest) != 1) return {};
  const Result<std::string> manifest = files.Read(*std::ranges::find_if(*names, is_manifest));
  if (!manifest.ok()) return {};
  NamedTables tables;
  bool understood = true;
  bool complete = false;
  const LogScan scan = ScanLog(*manifest, std::string::npos, [&](std::string_view edit) {
    while (understood && !edit.empty()) understood = TakeEditField(&edit, &tables, &complete);
  });
  if (!understood || !complete || scan.verdict == LogScan::Verdict::kDamaged) return {};
  for (const auto& [name, needed] : tables) {
    if (needed && std::ranges::find(*names, name) == names->end()) return {};
  }
  // A deleted table stays, because the edit that deletes it may not be durable.
  std::vector<std::string> leftovers;
  for (const std::string& name : *names) {
    if (name.ends_with(".ldb") && !tables.contains(name)) leftovers.push_back(name);
  }
  return leftovers;
}

}  // namespace kiwi::storage
