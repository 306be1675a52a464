#include "ctl/import/replayer.h"

#include <hiredis/hiredis.h>

#include <array>
#include <cstdlib>
#include <map>
#include <new>
#include <span>
#include <utility>

#include "base/hash.h"
#include "base/numbers.h"
#include "base/text.h"
#include "commands/core/command.h"
#include "ctl/import/documents.h"
#include "ctl/import/pipeline.h"

namespace kiwi::ctl {

// --- Parsing ---

namespace {

constexpr size_t kLengthLineBytesMax = 32;

Status NotACommand(const std::string& reason) {
  return {StatusCode::kCorruption, "expected a command: " + reason};
}

}  // namespace

CommandReader::CommandReader() : reader_(redisReaderCreate(), redisReaderFree) {
  if (reader_ == nullptr) throw std::bad_alloc();
}

void CommandReader::Feed(std::string_view bytes) {
  // If this fails, Next() returns the error.
  redisReaderFeed(reader_.get(), bytes.data(), bytes.size());
  fed_bytes_ += bytes.size();
}

std::string_view CommandReader::Unparsed() const {
  return {reader_->buf + reader_->pos, reader_->len - reader_->pos};
}

Result<bool> CommandReader::Next(std::vector<std::string>* args) {
  if (reader_->err != 0) return NotACommand(reader_->errstr);
  if (!within_command_) {
    // A master may send newlines between commands, and an AOF has lines such as "#TS:1700000000".
    // hiredis would reject both.
    while (Unparsed().starts_with('\n') || Unparsed().starts_with('#')) {
      const size_t line_end = Unparsed().find('\n');
      if (line_end == std::string_view::npos) return false;
      reader_->pos += line_end + 1;
    }
    if (Unparsed().empty()) return false;
  }

  void* parsed = nullptr;
  if (redisReaderGetReply(reader_.get(), &parsed) != REDIS_OK) return NotACommand(reader_->errstr);
  within_command_ = parsed == nullptr;
  if (within_command_) {
    // Reject an overlong length line here, because hiredis would keep buffering it forever.
    const std::string_view line = Unparsed().substr(0, Unparsed().find('\n'));
    if (line.size() >= kLengthLineBytesMax) return NotACommand("a length has too many digits");
    return false;
  }

  const std::unique_ptr<redisReply, void (*)(void*)> array(static_cast<redisReply*>(parsed),
                                                           freeReplyObject);
  if (array->type != REDIS_REPLY_ARRAY || array->elements == 0) {
    return NotACommand("expected an array of arguments");
  }
  args->clear();
  for (const redisReply* arg : std::span(array->element, array->elements)) {
    if (arg->type != REDIS_REPLY_STRING) return NotACommand("an argument is not a string");
    args->emplace_back(arg->str, arg->len);
  }
  bytes_ = fed_bytes_ - Unparsed().size();
  return true;
}

std::vector<std::vector<std::string>> DecodeCommands(std::string_view bytes) {
  CommandReader reader;
  reader.Feed(bytes);
  std::vector<std::vector<std::string>> commands;
  for (std::vector<std::string> args; reader.Next(&args).value();) commands.push_back(args);
  return commands;
}

// --- Translating and replaying ---

namespace {

// Removes the options of XADD and XTRIM that the source has already applied. Returns false if the
// entry is a duplicate.
// - LIMIT is removed. The source rewrites an approximate trim as "MAXLEN = 7 LIMIT 100", which only
//   a replica accepts. The length already accounts for the limit.
// - IDMP reveals duplicates: the source replaces the id "*" unless the entry is one.
// - KEEPREF is removed, because it is the default.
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
      return !idempotent || option != "*";  // `option` is now the id of the new entry.
    }
    if (i + dropped > args.size()) break;
    const auto at = args.begin() + static_cast<ptrdiff_t>(i);
    args.erase(at, at + static_cast<ptrdiff_t>(dropped));
  }
  return true;
}

// Removes IFEQ and similar conditions from a SET, because Kiwi does not know all of them. That is
// safe: the source replicates a SET only if its condition held.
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

// Converts hexadecimal scores, which servers before Valkey 9 accept and replicate, to decimal. In
// ZADD and ZINCRBY, every second argument from the end is a score or an option.
void MakeScoresDecimal(Command* command) {
  for (size_t size = command->size(); size >= 4; size -= 2) {
    std::string& text = (*command)[size - 2];
    if (text.find_first_of("xX") == std::string::npos) continue;
    char* end = nullptr;
    const double score = std::strtod(text.c_str(), &end);
    if (end != text.c_str() + text.size()) continue;
    std::array<char, kMaxDoubleChars> digits;
    text.assign(digits.data(), FormatDouble(digits.data(), score));
  }
}

// Replaces the LREM count INT64_MIN, which only servers before Redis 7.0 accept, by an equivalent
// valid count.
void ClampRemoveCount(Command* command) {
  if ((*command)[2] == std::to_string(INT64_MIN)) (*command)[2] = std::to_string(-INT64_MAX);
}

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

bool TranslateCommand(Command* command) {
  Command& args = *command;
  if (EqualsLower(args[0], "xadd") || EqualsLower(args[0], "xtrim")) {
    return DropStreamOptions(command);
  }
  if (EqualsLower(args[0], "set")) {
    DropSetCondition(command);
  } else if (EqualsLower(args[0], "zadd") || EqualsLower(args[0], "zincrby")) {
    MakeScoresDecimal(command);
  } else if (EqualsLower(args[0], "lrem") && args.size() == 4) {
    ClampRemoveCount(command);
  } else if (args.size() > 3 && AsciiLower(args[0]).starts_with("restore")) {
    ConvertDocumentPayload(&args[3]);
  }
  return !EqualsLower(args[0], "ping");
}

Status Replayer::Add(Command command) {
  if (!TranslateCommand(&command)) return {};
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
