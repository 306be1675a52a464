#include "ctl/import/key_loader.h"

#include <algorithm>
#include <utility>

#include "base/hash.h"
#include "base/numbers.h"
#include "ctl/import/command_reader.h"
#include "ctl/import/held_expiry.h"
#include "rdb/format/encoding.h"

namespace kiwi::ctl {
namespace {

// Existing keys are compared in batches of this size. Each key counts as at least kKeyBytesMin.
constexpr size_t kBatchBytes = size_t{4} << 20;
constexpr size_t kKeyBytesMin = size_t{8} << 10;

}  // namespace

std::string EntryName(const rdb::FileEntry& entry) {
  return entry.kind == rdb::FileEntry::Kind::kKey ? KeyName(entry.db, entry.key)
                                                  : "an entry without a key";
}

uint64_t KeyLoader::Counts::AllKeys() const {
  uint64_t all = 0;
  for (const auto& [db, count] : keys) all += count;
  return all;
}

Status KeyLoader::Add(rdb::FileEntry entry) {
  if (!entry.unsupported.empty()) return report_->Refuse(EntryName(entry), entry.unsupported);
  if (!entry.dropped.empty()) report_->Warn(entry.dropped);
  if (entry.kind == rdb::FileEntry::Kind::kLibrary) return AddLibrary(entry.value);
  if (entry.expires_at_ms != 0 && options_.hold_expiry) {
    entry.expires_at_ms = HeldTime(std::max<int64_t>(entry.expires_at_ms, 1));
  } else if (entry.expires_at_ms != 0 && entry.expires_at_ms <= clock_->WallMs()) {
    ++counts_.expired;
    return {};
  }
  entry.value = rdb::SealPayload(std::move(entry.value));
  if (journal_->MayHaveHad(entry.db, entry.key)) {
    NoteExisting(entry.db, std::move(entry.key),
                 {std::move(entry.value), ReleasedTime(entry.expires_at_ms)});
  } else {
    KIWI_RETURN_IF_ERROR(Restore(std::move(entry)));
  }
  return existing_bytes_ < kBatchBytes ? Status() : Flush();
}

Status KeyLoader::Restore(rdb::FileEntry entry) {
  if (options_.hold_expiry) HoldFieldExpiries(&entry.value);
  const std::string ttl = std::to_string(entry.expires_at_ms);
  const std::string use = std::to_string(std::max(entry.idle_s, entry.frequency));
  std::vector<std::string_view> command = {"RESTORE", entry.key, ttl, entry.value, "ABSTTL"};
  if (options_.replace_keys) command.emplace_back("REPLACE");
  if (entry.idle_s >= 0) command.insert(command.end(), {"IDLETIME", use});
  if (entry.idle_s < 0 && entry.frequency >= 0) command.insert(command.end(), {"FREQ", use});
  Pipeline::Request request{
      .db = entry.db, .db_after = entry.db, .slot = KeySlot(entry.key), .is_key = true};
  AppendCommand(command, &request.bytes);
  request.key_ids = {ImportJournal::KeyId(entry.db, entry.key)};
  return pipeline_->Send(std::move(request));
}

Status KeyLoader::AddLibrary(const std::string& code) {
  if (!libraries_.insert(ImportJournal::LibraryId(code)).second) return {};
  const std::string name = "the library " + code.substr(0, code.find('\n'));
  if (journal_->Had(ImportJournal::LibraryId(code))) {
    report_->Warn("an earlier import has copied " + name +
                  ", so Kiwi keeps what it has now (see --replace)");
    return {};
  }
  Command load = {"FUNCTION", "LOAD", "REPLACE", code};
  if (!options_.replace_libraries) {
    KIWI_ASSIGN_OR_RETURN(const auto libraries, FunctionLibraries(pipeline_));
    if (std::ranges::none_of(libraries, [&](const auto& known) { return known.second == code; })) {
      load = {"FUNCTION", "LOAD", code};
    }
  }
  KIWI_ASSIGN_OR_RETURN(const Value reply, pipeline_->Ask(0, load));
  if (reply.error) return report_->Refuse(name, reply.text);
  journal_->Add(ImportJournal::LibraryId(code));
  journal_->Flush();
  ++counts_.libraries;
  return {};
}

Status KeyLoader::OnAnswer(const Pipeline::Request& request, const std::string& error) {
  if (error.empty()) {
    ++counts_.keys[request.db];
    return {};
  }
  Command restore = std::move(DecodeCommands(request.bytes).front());
  if (!error.starts_with("BUSYKEY")) return report_->Refuse(KeyName(request.db, restore[1]), error);
  int64_t at_ms = 0;
  ParseInt64(restore[2], &at_ms);
  NoteExisting(request.db, std::move(restore[1]), {std::move(restore[3]), ReleasedTime(at_ms)});
  return {};
}

void KeyLoader::NoteExisting(uint64_t db, std::string key, KeyState wanted) {
  existing_bytes_ += std::max(kKeyBytesMin, key.size() + wanted.payload.size());
  existing_[db].keys.push_back(std::move(key));
  existing_[db].wanted.push_back(std::move(wanted));
}

Status KeyLoader::Flush() {
  KIWI_RETURN_IF_ERROR(pipeline_->Flush());
  return CompareExisting();
}

Status KeyLoader::CompareExisting() {
  existing_bytes_ = 0;
  for (const auto& [db, existing] : std::exchange(existing_, {})) {
    KIWI_ASSIGN_OR_RETURN(const auto found,
                          ReadKeyStates(pipeline_, db, existing.keys, /*durations=*/false, 0));
    for (size_t i = 0; i < found.size(); ++i) {
      const std::string difference = Difference(existing.wanted[i], found[i], clock_->WallMs());
      if (difference.empty()) {
        ++counts_.keys[db];
        continue;
      }
      ++counts_.conflicts;
      const char* const why = found[i].payload.empty()
                                  ? "; it had arrived, so a client may have deleted it"
                                  : "; Kiwi keeps its own, which may be newer";
      report_->Miss(KeyName(db, existing.keys[i]), difference + why + " (see --replace)");
    }
  }
  return {};
}

}  // namespace kiwi::ctl
