#include "ctl/import/replayer.h"

#include <array>
#include <cstdlib>
#include <utility>

#include "base/numbers.h"
#include "base/text.h"
#include "commands/core/command.h"
#include "ctl/import/command_reader.h"
#include "ctl/import/held_expiry.h"
#include "ctl/import/import_journal.h"
#include "ctl/import/slot_routing.h"

namespace kiwi::ctl {
namespace {

// Removes the options of XADD and XTRIM that the source has dealt with:
// - It sends "MAXLEN = 7 LIMIT 100" for what a client asked with "~", and has counted what the
//   limit left. Only a replica accepts the two together.
// - With IDMP, it replaces the id "*" unless the entry is a duplicate. Returns false for a duplicate.
// - KEEPREF is the default.
bool DropStreamOptions(Command* command) {
  Command& args = *command;
  bool idempotent = false;
  for (size_t i = 2; i < args.size();) {
    const std::string& option = args[i];
    size_t dropped = 0;
    if (EqualsLower(option, "keepref")) {
      dropped = 1;
    } else if (EqualsLower(option, "limit")) {
      dropped = 2;
    } else if (EqualsLower(option, "idmp") || EqualsLower(option, "idmpauto")) {
      i += EqualsLower(option, "idmp") ? 3 : 2;
      idempotent = true;
    } else if (EqualsLower(option, "maxlen") || EqualsLower(option, "minid")) {
      i += i + 1 < args.size() && (args[i + 1] == "=" || args[i + 1] == "~") ? 3 : 2;
    } else if (EqualsLower(option, "nomkstream") || EqualsLower(option, "delref") ||
               EqualsLower(option, "acked")) {
      ++i;
    } else {
      return !idempotent || option != "*";  // This is the id of the new entry.
    }
    if (i + dropped > args.size()) break;
    const auto at = args.begin() + static_cast<ptrdiff_t>(i);
    args.erase(at, at + static_cast<ptrdiff_t>(dropped));
  }
  return true;
}

// The source sends a SET only if its condition has held. Kiwi does not know all conditions.
void DropSetCondition(Command* command) {
  Command& args = *command;
  for (size_t i = 3; i + 1 < args.size(); ++i) {
    const std::string option = AsciiLower(args[i]);
    if (option != "ifeq" && option != "ifne" && option != "ifdeq" && option != "ifdne") continue;
    const auto at = args.begin() + static_cast<ptrdiff_t>(i);
    args.erase(at, at + 2);
    return;
  }
}

// Servers before Valkey 9 take hexadecimal scores, and send them on. In ZADD and ZINCRBY, every second
// argument from the end is a score or an option.
void MakeScoresDecimal(Command* command) {
  for (size_t behind = command->size(); behind >= 4; behind -= 2) {
    std::string& text = (*command)[behind - 2];
    if (text.find_first_of("xX") == std::string::npos) continue;
    char* end = nullptr;
    const double score = std::strtod(text.c_str(), &end);
    if (end != text.c_str() + text.size()) continue;
    std::array<char, kMaxDoubleChars> digits;
    text.assign(digits.data(), FormatDouble(digits.data(), score));
  }
}

bool ChangesWholeDatabases(const std::string& name) {
  return EqualsLower(name, "flushall") || EqualsLower(name, "flushdb") ||
         EqualsLower(name, "swapdb");
}

bool FramesCommands(const std::string& name) {
  return EqualsLower(name, "multi") || EqualsLower(name, "exec") || EqualsLower(name, "select");
}

void AddKeyIds(uint64_t db, commands::Args args, std::vector<uint64_t>* ids) {
  using commands::CommandTable;
  const commands::Command* const command = CommandTable::Get().Find(args);
  if (command == nullptr || !CommandTable::ArityOk(*command, args.size())) return;
  std::vector<int> positions;
  if (!CommandTable::KeyPositions(*command, args, &positions)) return;
  for (const int at : positions) {
    ids->push_back(ImportJournal::KeyId(db, args[static_cast<size_t>(at)]));
  }
}

}  // namespace

bool TranslateCommand(Command* command) {
  Command& args = *command;
  if (EqualsLower(args[0], "xadd") || EqualsLower(args[0], "xtrim")) {
    return DropStreamOptions(command);
  }
  if (EqualsLower(args[0], "set")) {
    DropSetCondition(command);
  } else if (EqualsLower(args[0], "zadd") || EqualsLower(args[0], "zincrby")) {
    MakeScoresDecimal(command);
  }
  return !EqualsLower(args[0], "ping");
}

Status Replayer::Add(Command command, uint64_t position) {
  if (!TranslateCommand(&command)) return {};
  if (skips_functions_ && EqualsLower(command[0], "function")) return {};
  if (protects_databases_ && ChangesWholeDatabases(command[0])) {
    return {StatusCode::kInvalidArgument,
            "the source has run " + command[0] + ", which would also affect Kiwi's other keys"};
  }
  const bool continues = in_transaction();
  if (EqualsLower(command[0], "select") && command.size() == 2) {
    if (!ParseUint64(command[1], &db_)) {
      return {StatusCode::kCorruption, "the source selects the database " + command[1]};
    }
    KIWI_RETURN_IF_ERROR(pipeline_->CheckDatabase(db_));
    if (!continues) return {};
  }
  if (!continues) {
    request_ = {.commands = 0, .db = db_};
    scattered_ = false;
  }
  HoldExpiry(clock_->WallMs(), &command);
  const std::vector<std::string_view> args(command.begin(), command.end());
  AppendCommand(args, &request_.bytes);
  AddKeyIds(db_, args, &request_.key_ids);
  if (pipeline_->sharded()) NoteSlot(command);
  ++request_.commands;
  ++commands_;
  if (continues ? !EqualsLower(command[0], "exec") : EqualsLower(command[0], "multi")) return {};
  request_.db_after = db_;
  request_.position = position;
  Pipeline::Request request = std::exchange(request_, {.commands = 0});
  return scattered_ ? SendApart(request) : pipeline_->Send(std::move(request));
}

void Replayer::NoteSlot(const Command& command) {
  if (FramesCommands(command[0])) return;
  const int slot = SlotOf(command);
  if (slot < 0 || (request_.slot != kWithoutSlot && request_.slot != slot)) scattered_ = true;
  request_.slot = slot;
}

// A cluster with shards has only database 0.
Status Replayer::SendApart(const Pipeline::Request& request) {
  for (Command& command : DecodeCommands(request.bytes)) {
    if (FramesCommands(command[0])) continue;
    if (ChangesWholeDatabases(command[0]) || EqualsLower(command[0], "script")) {
      KIWI_RETURN_IF_ERROR(pipeline_->TellEachPart(command));
      continue;
    }
    for (const Command& part : SplitBySlot(std::move(command))) {
      Pipeline::Request single{.slot = SlotOf(part)};
      const std::vector<std::string_view> args(part.begin(), part.end());
      AppendCommand(args, &single.bytes);
      AddKeyIds(0, args, &single.key_ids);
      KIWI_RETURN_IF_ERROR(pipeline_->Send(std::move(single)));
    }
  }
  return {};
}

void Replayer::Reset() {
  db_ = 0;
  request_ = {.commands = 0};
}

}  // namespace kiwi::ctl
