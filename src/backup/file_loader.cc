#include "backup/file_loader.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstdint>
#include <optional>
#include <string_view>
#include <utility>

#include "backup/redis_files.h"
#include "base/display.h"
#include "base/log.h"
#include "base/numbers.h"
#include "base/text.h"
#include "commands/core/handler_call.h"
#include "commands/core/renames.h"
#include "commands/keys/dump.h"
#include "keyspace/import_mode.h"
#include "keyspace/rdb/values/decoder.h"
#include "keyspace/tier/spiller.h"
#include "keyspace/types/hash_value.h"

namespace kiwi::backup {
namespace {

Status CannotAdopt(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

// An AOF has the names that clients have used, and the original names of derived commands.
const commands::Command* FindLoggedCommand(std::vector<std::string_view>& args) {
  const commands::Command* const command = commands::Renames::Local().Translate(args);
  return command != nullptr ? command : commands::CommandTable::Get().Find(args);
}

// Executes the entries and commands of a series of files on a keyspace.
class SourceFileLoader {
 public:
  SourceFileLoader(const FileLoadOptions& options, keyspace::Keyspace* keyspace,
                   const keyspace::AccessContext& access)
      : options_(options), keyspace_(*keyspace), access_(access) {}

  Result<std::vector<std::string>> Load(const SourceFile& source) {
    using State = keyspace::ImportItem::State;
    KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> files, ListSourceFiles(source.path));
    // Nothing may expire during a replay, because a later command may extend its life.
    if (source.is_aof)
      keyspace::ImportItem{.id = 1, .state = State::kRunning}.Write(keyspace_.metadata());
    for (const std::string& file : files) {
      KIWI_RETURN_IF_ERROR(
          LoadFile(file, options_.allows_torn_tail && &file == &files.back()).WithContext(file));
    }
    keyspace::ImportItem{.id = 1, .state = State::kEnded}.Write(keyspace_.metadata());
    for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) DropExpired(stripe);
    std::vector<std::string> sentences;
    sentences.reserve(losses_.size());
    for (const auto& [subject, sentence] : losses_) sentences.push_back(sentence);
    return sentences;
  }

 private:
  void DropExpired(int stripe) {
    constexpr size_t kAll = UINT32_MAX;
    std::vector<keyspace::Keyspace::ExpiredKey> expired;
    keyspace_.CollectExpired(stripe, access_.now_ms, kAll, &expired);
    for (const keyspace::Keyspace::ExpiredKey& each : expired) {
      keyspace::Db db(keyspace_, each.db, access_);
      if (each.fields == 0) {
        db.DeleteExpired(each.key);
      } else {
        keyspace::HashWriter(db, each.key).RemoveExpired(kAll);
      }
    }
  }

  // A damaged EXEC would make the rest of the file look like one incomplete transaction.
  static Status CheckIncomplete(const std::vector<RedisCommand>& transaction) {
    for (const RedisCommand& words : transaction) {
      std::vector<std::string_view> args(words.begin(), words.end());
      if (EqualsLower(words[0], "multi") ||
          (args.size() == 1 && FindLoggedCommand(args) == nullptr))
        return CannotAdopt("it is damaged: a transaction has " + QuoteText(words[0]) +
                           " and no EXEC");
    }
    return {};
  }

  Status LoadFile(const std::string& file, bool allows_torn_tail) {
    db_ = 0;
    KIWI_ASSIGN_OR_RETURN(
        const bool whole,
        ReadSourceFile(file, {.on_entry = [this](const auto& entry) { return AddEntry(entry); },
                              .on_command = [this](auto call) { return Add(std::move(call)); }}));
    if (whole && !transaction_) return {};
    if (transaction_) KIWI_RETURN_IF_ERROR(CheckIncomplete(*transaction_));
    if (!allows_torn_tail)
      return CannotAdopt("its last command or transaction is incomplete; see aof-load-truncated");
    KIWI_LOG(kWarn, "dropped the incomplete last command or transaction of an AOF file=\"{}\"",
             file);
    return {};
  }

  Status CheckDatabase(uint64_t db) const {
    if (commands::HasDatabase(keyspace_, db)) return {};
    return CannotAdopt(fmt::format("it uses database {}; raise the option databases", db));
  }

  Status AddEntry(const rdb::FileEntry& entry) {
    using Kind = rdb::FileEntry::Kind;
    if (!entry.unsupported.empty()) return CannotAdopt("it holds " + entry.unsupported);
    if (!entry.dropped.empty()) losses_.emplace(entry.dropped, entry.dropped);
    if (entry.kind == Kind::kModuleData) return {};
    if (entry.kind == Kind::kLibrary) return Execute({"FUNCTION", "LOAD", entry.value});
    KIWI_RETURN_IF_ERROR(CheckDatabase(entry.db));
    const std::optional<std::string> converted = ConvertDocument(entry.value);
    rdb::DecodedValue value;
    if (!rdb::DecodeValue(converted ? *converted : entry.value, &value))
      return CannotAdopt("the value of the key " + QuoteText(entry.key) + " is malformed");
    const int64_t at_ms =
        entry.expires_at_ms == 0 ? keyspace::kNoExpiry : std::max<int64_t>(entry.expires_at_ms, 1);
    keyspace::Db db(keyspace_, static_cast<int>(entry.db), access_);
    commands::RestoreValue(db, entry.key, value, at_ms,
                           {.idle_s = entry.idle_s, .frequency = entry.frequency});
    return keyspace_.spiller().Relieve();
  }

  Status Add(RedisCommand command) {
    if (!TranslateCommand(&command)) return {};
    if (EqualsLower(command[0], "multi") && !transaction_) {
      transaction_.emplace();
    } else if (!transaction_) {
      return Execute(command);
    } else if (EqualsLower(command[0], "exec")) {
      const std::vector<RedisCommand> queued = std::move(*transaction_);
      transaction_.reset();
      for (const RedisCommand& call : queued) KIWI_RETURN_IF_ERROR(Execute(call));
    } else {
      transaction_->push_back(std::move(command));
    }
    return {};
  }

  Status Execute(const RedisCommand& words) {
    if (EqualsLower(words[0], "select") && words.size() == 2 && ParseUint64(words[1], &db_))
      return CheckDatabase(db_);
    keyspace::Db db(keyspace_, static_cast<int>(db_), access_);
    if (options_.replay_index(words, db, &losses_)) return {};
    std::vector<std::string_view> args(words.begin(), words.end());
    const commands::Command* const command = FindLoggedCommand(args);
    // PFCOUNT is logged when it refreshes its cached result.
    if (command != nullptr && command->Is(commands::kReadOnly)) return {};
    if (command == nullptr || !command->Is(commands::kWrite) || command->spec->handler == nullptr ||
        command->Is(commands::kInternal | commands::kScript) ||
        !commands::CommandTable::ArityOk(*command, args.size())) {
      return CannotAdopt("Kiwi cannot replay its command " + QuoteText(words[0]));
    }
    std::string text;
    resp::ReplyWriter reply(&text, 2);
    commands::CallHandler(keyspace_, *command,
                          {.args = args, .db = db.index(), .access = db.access()}, reply);
    if (!text.starts_with('-')) return keyspace_.spiller().Relieve();
    return CannotAdopt(fmt::format("its command {} fails: {}", QuoteText(words[0]),
                                   text.substr(1, text.size() - 3)));
  }

  const FileLoadOptions& options_;
  keyspace::Keyspace& keyspace_;
  const keyspace::AccessContext access_;
  uint64_t db_ = 0;
  std::optional<std::vector<RedisCommand>> transaction_;  // Set between MULTI and EXEC.
  std::map<std::string, std::string> losses_;             // Sentences by their subject.
};

}  // namespace

Result<std::vector<std::string>> LoadSourceFile(const SourceFile& source,
                                                const FileLoadOptions& options,
                                                keyspace::Keyspace* keyspace,
                                                const keyspace::AccessContext& access) {
  return SourceFileLoader(options, keyspace, access).Load(source);
}

}  // namespace kiwi::backup
