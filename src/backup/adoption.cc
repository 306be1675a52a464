#include "backup/adoption.h"

#include <spdlog/fmt/fmt.h>
#include <sys/stat.h>

#include <algorithm>
#include <set>
#include <string_view>
#include <utility>
#include <vector>

#include "backup/backup.h"
#include "backup/rdb_saver.h"
#include "backup/redis_files.h"
#include "base/log.h"
#include "base/numbers.h"
#include "base/split_args.h"
#include "base/text.h"
#include "commands/core/handler_call.h"
#include "commands/core/renames.h"
#include "commands/keys/dump.h"
#include "config/file.h"
#include "datadir/identity.h"
#include "keyspace/import_mode.h"
#include "keyspace/rdb/values/decoder.h"
#include "storage/fs/filesystem.h"

namespace kiwi::backup {
namespace {

std::string AdoptionMarkPath(const std::string& path) { return path + ".adopted"; }

// Tells the files from later ones of the same names.
std::string AdoptionMark(const std::string& path) {
  std::string mark;
  const Result<std::vector<std::string>> files = ListSourceFiles(path);
  for (const std::string& name : files.ok() ? *files : std::vector{path}) {
    struct stat file{};
    (void)::stat(name.c_str(), &file);
    mark += fmt::format("size={} modified={}.{:09}\n", file.st_size, file.st_mtim.tv_sec,
                        file.st_mtim.tv_nsec);
  }
  return mark;
}

Status CannotAdopt(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

// Executes the entries and commands of a series of files on an image.
class AdoptionLoader {
 public:
  explicit AdoptionLoader(Image* image) : image_(*image), keyspace_(image->keyspace()) {}

  Status Load(const Adoption& adoption) {
    KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> files, ListSourceFiles(adoption.path));
    // Nothing may expire during a replay, because a later command may extend its life.
    keyspace::ImportRecord{.id = 1, .state = keyspace::ImportRecord::State::kRunning}.Write(
        keyspace_.records());
    for (const std::string& file : files) {
      KIWI_RETURN_IF_ERROR(
          LoadFile(file, adoption.allows_torn_tail && &file == &files.back()).WithContext(file));
    }
    keyspace::ImportRecord{.id = 1, .state = keyspace::ImportRecord::State::kEnded}.Write(
        keyspace_.records());
    return {};
  }

 private:
  Status LoadFile(const std::string& file, bool allows_torn_tail) {
    db_ = 0;
    KIWI_ASSIGN_OR_RETURN(
        const bool whole,
        ReadSourceFile(file, {.on_entry = [this](const auto& entry) { return AddEntry(entry); },
                              .on_command = [this](auto call) { return Add(std::move(call)); }}));
    if (whole && !transaction_) return {};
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
    if (!entry.dropped.empty() && warned_.insert(entry.dropped).second)
      KIWI_LOG(kWarn, "{}", entry.dropped);
    if (entry.kind == Kind::kModuleData) return {};
    if (entry.kind == Kind::kLibrary) return Execute({"FUNCTION", "LOAD", entry.value});
    KIWI_RETURN_IF_ERROR(CheckDatabase(entry.db));
    const std::optional<std::string> converted = ConvertDocument(entry.value);
    rdb::DecodedValue value;
    if (!rdb::DecodeValue(converted ? *converted : entry.value, &value))
      return CannotAdopt("the value of the key " + QuoteArg(entry.key) + " is malformed");
    // The replicated clock of a new image is Unix time.
    const int64_t at_ms =
        entry.expires_at_ms == 0 ? keyspace::kNoExpiry : std::max<int64_t>(entry.expires_at_ms, 1);
    keyspace::Db db = image_.db(static_cast<int>(entry.db));
    commands::RestoreValue(db, entry.key, value, at_ms,
                           {.idle_s = entry.idle_s, .frequency = entry.frequency});
    return {};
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
    std::vector<std::string_view> args(words.begin(), words.end());
    // An AOF has the names that clients have used, and the original names of derived commands.
    const commands::Command* command = commands::Renames::Local().Translate(args);
    if (command == nullptr) command = commands::CommandTable::Get().Find(args);
    // PFCOUNT is logged when it refreshes its cached result.
    if (command != nullptr && command->Is(commands::kReadOnly)) return {};
    if (command == nullptr || !command->Is(commands::kWrite) || command->spec->handler == nullptr ||
        command->Is(commands::kInternal | commands::kScript) ||
        !commands::CommandTable::ArityOk(*command, args.size())) {
      return CannotAdopt("Kiwi cannot replay its command " + QuoteArg(words[0]));
    }
    std::string text;
    resp::ReplyWriter reply(&text, 2);
    const keyspace::Db db = image_.db(static_cast<int>(db_));
    commands::CallHandler(keyspace_, *command,
                          {.args = args, .db = db.index(), .access = db.access()}, reply);
    if (!text.starts_with('-')) return {};
    return CannotAdopt(fmt::format("its command {} fails: {}", QuoteArg(words[0]),
                                   text.substr(1, text.size() - 3)));
  }

  Image& image_;
  keyspace::Keyspace& keyspace_;
  uint64_t db_ = 0;
  std::optional<std::vector<RedisCommand>> transaction_;  // Set between MULTI and EXEC.
  std::set<std::string> warned_;
};

}  // namespace

std::optional<Adoption> FindAdoption(const config::Config& config,
                                     const datadir::DataDirOptions& options) {
  if (options.cache_mode() || config.GetNumber("raft.port") != 0) return std::nullopt;
  std::vector<std::string> names = {config.GetText("dbfilename")};
  if (config.GetText("appendonly") == "yes") {
    const std::string aof = config.GetText("appendfilename");
    names.insert(names.begin(), {config.GetText("appenddirname") + "/" + aof + ".manifest", aof});
  }
  std::vector<std::string> paths;
  for (const std::string& name : names) {
    paths.push_back(options.dir + "/" + name);
    // The default dir of Redis is the working directory.
    if (!config.Configured("dir")) paths.push_back(name);
  }
  const auto path = std::ranges::find_if(paths, [](const auto& p) { return storage::Exists(p); });
  if (path == paths.end() || ClusterOfRdbFile(*path)) return std::nullopt;
  const Result<std::string> mark = config::ReadConfigFile(AdoptionMarkPath(*path));
  if (mark.ok() && *mark == AdoptionMark(*path)) return std::nullopt;
  if (!datadir::IsUninitialized(datadir::PlaceOf(options))) {
    if (mark.ok()) {
      KIWI_LOG(kWarn,
               "Redis or Valkey has changed its data since Kiwi adopted them, and Kiwi lacks these "
               "changes; `kiwi-ctl import --flush FILE` replaces Kiwi's data file=\"{}\"",
               storage::AbsolutePath(*path));
    }
    return std::nullopt;
  }
  return Adoption{.path = storage::AbsolutePath(*path),
                  .allows_torn_tail = config.GetText("aof-load-truncated") == "yes"};
}

Status StageAdoption(const Adoption& adoption, const datadir::DataDirOptions& options,
                     Clock* clock) {
  const auto write = [&](const std::string& path) {
    KIWI_LOG(kInfo, "adopting the data of Redis or Valkey file=\"{}\"", adoption.path);
    Image image = Image::Empty(options.keyspace, clock);
    KIWI_RETURN_IF_ERROR(AdoptionLoader(&image).Load(adoption));
    image.MakeClone();
    return image.Save(path, options.keys);
  };
  if (const Status staged = Stage(options, write); !staged.ok()) {
    return staged.WithContext(
        "cannot adopt the data of Redis or Valkey (to start empty, move the file away; kiwi-ctl "
        "import --keep-going loads what it can)");
  }
  // From here on, any start bootstraps from the staged file.
  const Status marked =
      storage::ReplaceFile(AdoptionMarkPath(adoption.path), AdoptionMark(adoption.path));
  if (!marked.ok())
    KIWI_LOG(kWarn, "cannot mark the file as adopted error=\"{}\"", marked.message());
  return {};
}

}  // namespace kiwi::backup
