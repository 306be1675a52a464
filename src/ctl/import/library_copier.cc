#include "ctl/import/library_copier.h"

#include <algorithm>

#include "base/hash.h"
#include "base/text.h"
#include "commands/scripting/lua/function.h"
#include "keyspace/rdb/format/codes.h"
#include "keyspace/rdb/format/encoding.h"

namespace kiwi::ctl {
namespace {

// Returns the prefix of a library's lines in the state file: its hash, followed by a space.
std::string LibraryHash(const std::string& code) { return std::to_string(Checksum64(code)) + " "; }

}  // namespace

void LibraryCopier::Open(const std::string& cluster_id, const std::string& source,
                         bool same_source) {
  source_ = source;
  std::set<std::string> shared;
  for (const std::string& line : record_.emplace("libraries-" + cluster_id, report_).lines()) {
    const std::string hash = line.substr(0, line.find(' ') + 1);
    (same_source && line == hash + source ? ours_ : shared).insert(hash);
  }
  for (const std::string& hash : shared) ours_.erase(hash);
}

bool LibraryCopier::IsOurs(const std::string& code) const {
  return ours_.contains(LibraryHash(code));
}

void LibraryCopier::Forget(const std::string& code) {
  const std::string hash = LibraryHash(code);
  ours_.erase(hash);
  for (const std::string& line : std::set(record_->lines())) {
    if (line.starts_with(hash)) record_->Erase(line);
  }
}

Result<std::string> LibraryCopier::AllowOverwrite() {
  KIWI_ASSIGN_OR_RETURN(const Libraries in_kiwi, FunctionLibraries(kiwi_, "Kiwi"));
  std::string names;
  for (const auto& [name, code] : in_kiwi) {
    if (!IsOurs(code) && given_up_.insert(code).second) names += " " + name;
  }
  return names;
}

Status LibraryCopier::Add(size_t server, const std::string& code) {
  std::string name;
  if (const std::string error = lua::ParseLibraryHead(code, &name); !error.empty()) {
    return report_->Refuse("the library " + code.substr(0, code.find('\n')), error);
  }
  of(server)[name] = code;
  return {};
}

Status LibraryCopier::Replay(size_t server, const Command& command) {
  const std::string action = command.size() > 1 ? AsciiLower(command[1]) : "";
  if (action != "load" && action != "delete" && action != "flush" && action != "restore") {
    return report_->Refuse("FUNCTION " + action, "the import does not know this command");
  }
  if (action == "flush" || (action == "restore" && EqualsLower(command.back(), "flush"))) {
    of(server).clear();
  }
  if (action == "delete") of(server).erase(command.back());
  if (action == "load") KIWI_RETURN_IF_ERROR(Add(server, command.back()));
  if (action == "restore" && command.size() > 2) {
    const Status damaged(StatusCode::kCorruption, "cannot read the payload of FUNCTION RESTORE");
    const std::optional<std::string_view> body = rdb::OpenPayload(command[2]);
    if (!body) return damaged;
    rdb::Input in(*body);
    for (rdb::Opcode opcode{}; in.ReadFixed(&opcode);) {
      std::string code;
      if (opcode != rdb::Opcode::kFunction || !in.ReadString(&code)) return damaged;
      KIWI_RETURN_IF_ERROR(Add(server, code));
    }
  }
  return Copy();
}

Status LibraryCopier::Copy() {
  Libraries wanted;
  for (const auto& [server, libraries] : servers_) {
    for (const auto& [name, code] : libraries) {
      if (wanted.try_emplace(name, code).first->second == code) continue;
      report_->Warn("the masters have different versions of the library " + name +
                    "; Kiwi gets the first one's");
    }
  }
  KIWI_ASSIGN_OR_RETURN(Libraries in_kiwi, FunctionLibraries(kiwi_, "Kiwi"));
  // Delete obsolete libraries before loading new ones, because a function may have moved from one
  // to the other.
  for (const auto& [name, code] : in_kiwi) {
    if (wanted.contains(name)) continue;
    if (!IsOurs(code)) {
      report_->Warn("Kiwi keeps its library " + name + ", which the source lacks");
      continue;
    }
    report_->Warn("deleting the library " + name + ", which the source no longer has");
    KIWI_ASSIGN_OR_RETURN(const client::Value reply, kiwi_->Ask(0, {"FUNCTION", "DELETE", name}));
    if (reply.error) {
      KIWI_RETURN_IF_ERROR(report_->Refuse("the removal of the library " + name, reply.text));
    } else {
      Forget(code);
    }
  }
  Libraries changed = wanted;
  std::erase_if(changed,
                [this](const auto& entry) { return handled_[entry.first] == entry.second; });
  // A function may also have moved between two changed libraries, so delete their old versions.
  Libraries deleted;
  for (const auto& [name, code] : changed) {
    if (changed.size() == 1 || in_kiwi[name] == code || !MayReplace(in_kiwi[name])) continue;
    KIWI_RETURN_IF_ERROR(kiwi_->Ask(0, {"FUNCTION", "DELETE", name}).status());
    deleted[name] = in_kiwi[name];
  }
  Status status;
  for (const auto& [name, code] : changed) {
    if (const Status loaded = Load(name, code, in_kiwi[name]); status.ok()) status = loaded;
  }
  if (!deleted.empty()) KIWI_RETURN_IF_ERROR(RestoreMissing(deleted));
  if (status.ok()) handled_ = std::move(wanted);
  return status;
}

// Loads the old version again for each library that was deleted for an update that Kiwi then
// refused.
Status LibraryCopier::RestoreMissing(const Libraries& deleted) {
  KIWI_ASSIGN_OR_RETURN(const Libraries in_kiwi, FunctionLibraries(kiwi_, "Kiwi"));
  for (const auto& [name, code] : deleted) {
    if (in_kiwi.contains(name)) continue;
    KIWI_ASSIGN_OR_RETURN(const client::Value reply, kiwi_->Ask(0, {"FUNCTION", "LOAD", code}));
    if (reply.error)
      report_->Miss("the library " + name, "its old version could not be restored either");
  }
  return {};
}

// `in_kiwi` is the code of Kiwi's current library with this name, or empty if there is none.
Status LibraryCopier::Load(const std::string& name, const std::string& code,
                           const std::string& in_kiwi) {
  const bool replaces = MayReplace(in_kiwi);
  const auto is_code = [hash = LibraryHash(code)](auto& line) { return line.starts_with(hash); };
  const bool was_copied = std::ranges::any_of(record_->lines(), is_code);
  if (!replaces && in_kiwi == code) {
    // Record that this source has the same library version, so that a later import from the
    // original source does not replace it.
    if (was_copied) record_->Add(LibraryHash(code) + source_);
    return {};
  }
  if (!replaces && !reloads_ && was_copied) {
    report_->Warn("an earlier import has copied the library " + name +
                  ", so Kiwi keeps its current version (see --replace)");
    return {};
  }
  if (!replaces && !in_kiwi.empty()) {
    return report_->Refuse("the library " + name, "Kiwi keeps its own (see --replace)");
  }
  Command load = {"FUNCTION", "LOAD", code};
  if (replaces) load.insert(load.begin() + 2, "REPLACE");
  KIWI_ASSIGN_OR_RETURN(const client::Value reply, kiwi_->Ask(0, load));
  if (reply.error) return report_->Refuse("the library " + name, reply.text);
  given_up_.erase(in_kiwi);
  Forget(in_kiwi);
  ours_.insert(LibraryHash(code));
  record_->Add(LibraryHash(code) + source_);
  return {};
}

}  // namespace kiwi::ctl
