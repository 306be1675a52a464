#include "ctl/import/replayer.h"

#include <map>
#include <utility>

#include "backup/redis_commands.h"
#include "base/hash.h"
#include "base/numbers.h"
#include "base/text.h"
#include "commands/core/command.h"
#include "ctl/import/pipeline.h"

namespace kiwi::ctl {

namespace {

// Splits a replicated DEL, UNLINK, MSET or MSETNX into one command for each slot. Returns others
// unchanged.
std::vector<Command> SplitBySlot(Command command) {
  // A source replicates MSETNX only if it has set all keys.
  const bool sets = EqualsLower(command[0], "mset") || EqualsLower(command[0], "msetnx");
  const bool deletes = EqualsLower(command[0], "del") || EqualsLower(command[0], "unlink");
  if (!deletes && !(sets && command.size() % 2 == 1)) return {std::move(command)};
  std::vector<Command> parts;
  std::map<uint16_t, size_t> part_of_slot;
  for (size_t i = 1; i < command.size(); ++i) {
    const auto [part, is_new] = part_of_slot.try_emplace(KeySlot(command[i]), parts.size());
    if (is_new) parts.push_back({command[0]});
    parts[part->second].push_back(std::move(command[i]));
    if (sets) parts[part->second].push_back(std::move(command[++i]));
  }
  return parts;
}

bool ChangesWholeDatabases(const std::string& name) {
  return EqualsLower(name, "flushall") || EqualsLower(name, "flushdb") ||
         EqualsLower(name, "swapdb");
}

bool FramesCommands(const std::string& name) {
  return EqualsLower(name, "multi") || EqualsLower(name, "exec") || EqualsLower(name, "select");
}

void NoteChangedKeys(uint64_t db, commands::Args args, ChangedKeys* changed) {
  using commands::CommandTable;
  if (changed->all) return;
  const commands::Command* const command = CommandTable::Get().Find(args);
  if (command == nullptr || !CommandTable::ArityOk(*command, args.size())) return;
  std::vector<int> keys;
  if (!CommandTable::KeyPositions(*command, args, &keys)) return;
  std::vector<int> databases;  // The targets of MOVE and COPY.
  if (command->spec->find_databases != nullptr) command->spec->find_databases(args, &databases);
  for (const int at : keys) {
    const std::string_view key = args[static_cast<size_t>(at)];
    changed->Add(db, key);
    for (const int other : databases) {
      uint64_t index = 0;
      if (other >= 0 && ParseUint64(args[static_cast<size_t>(other)], &index))
        changed->Add(index, key);
    }
  }
}

}  // namespace

Status Replayer::Add(Command command) {
  if (!backup::TranslateCommand(&command)) return {};
  if (EqualsLower(command[0], "function")) {
    ++commands_;
    return on_function_(command);
  }
  if (ChangesWholeDatabases(command[0])) {
    if (protects_databases_) {
      return {StatusCode::kInvalidArgument,
              "a master has run " + command[0] + ", which would also affect the others' keys"};
    }
    *changed_ = {.all = true};
  }
  const bool continues = in_transaction();
  if (EqualsLower(command[0], "select") && command.size() == 2) {
    if (!ParseUint64(command[1], &db_)) {
      return {StatusCode::kCorruption, "the source selects the database " + command[1]};
    }
    KIWI_RETURN_IF_ERROR(pipeline_->CheckDatabase(db_));
    if (!continues) return {};
    // If SELECT directly follows MULTI, start the whole transaction in the new database, because
    // the previously selected one may not exist in Kiwi.
    if (request_.commands == 1) request_.db = db_;
  }
  if (!continues) {
    request_ = {.commands = 0, .db = db_};
    scattered_ = false;
  }
  const std::vector<std::string_view> args(command.begin(), command.end());
  AppendCommand(args, &request_.bytes);
  NoteChangedKeys(db_, args, changed_);
  if (pipeline_->sharded()) NoteSlot(command);
  ++request_.commands;
  ++commands_;
  if (continues ? !EqualsLower(command[0], "exec") : EqualsLower(command[0], "multi")) return {};
  request_.db_after = db_;
  Pipeline::Request request = std::exchange(request_, {.commands = 0});
  return scattered_ ? SendApart(request) : pipeline_->Send(std::move(request));
}

void Replayer::NoteSlot(const Command& command) {
  if (FramesCommands(command[0])) return;
  const int slot = SlotOf(command);
  if (slot < 0 || (request_.slot != kWithoutSlot && request_.slot != slot)) scattered_ = true;
  request_.slot = slot;
}

// All commands are sent to database 0, because a sharded cluster has no other database.
Status Replayer::SendApart(const Pipeline::Request& request) {
  KIWI_RETURN_IF_ERROR(pipeline_->CheckDatabase(request.db));
  for (Command& command : backup::DecodeCommands(request.bytes)) {
    if (FramesCommands(command[0])) continue;
    if (ChangesWholeDatabases(command[0]) || EqualsLower(command[0], "script")) {
      KIWI_RETURN_IF_ERROR(pipeline_->TellEachPart(command));
      continue;
    }
    for (const Command& part : SplitBySlot(std::move(command))) {
      Pipeline::Request single{.slot = SlotOf(part)};
      const std::vector<std::string_view> args(part.begin(), part.end());
      AppendCommand(args, &single.bytes);
      KIWI_RETURN_IF_ERROR(pipeline_->Send(std::move(single)));
    }
  }
  return {};
}

void Replayer::Reset(uint64_t db) {
  db_ = db;
  request_ = {.commands = 0};
}

}  // namespace kiwi::ctl
