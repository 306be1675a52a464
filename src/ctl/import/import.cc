#include "ctl/import/import.h"

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <cstdio>
#include <cstring>
#include <fstream>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "base/numbers.h"
#include "base/split_args.h"
#include "base/text.h"
#include "ctl/import/replayer.h"
#include "ctl/import/report.h"
#include "ctl/import/server_import.h"
#include "ctl/import/target.h"
#include "ctl/output.h"
#include "keyspace/rdb/format/file_reader.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {

// --- Reading RDB files and AOFs ---

namespace {

constexpr size_t kChunkBytes = size_t{256} << 10;

Status CannotRead() { return {StatusCode::kIo, std::strerror(errno)}; }

std::vector<std::string> ManifestsIn(const std::string& folder) {
  std::vector<std::string> found;
  for (const std::string& name : storage::NamesIn(folder)) {
    if (name.ends_with(".manifest") && !name.starts_with("temp-"))
      found.push_back(folder + "/" + name);
  }
  return found;
}

// Returns the files that an AOF manifest lists, in loading order: the base (type b), then the
// increments (type i). History files (type h) are obsolete. A line reads "file
// appendonly.aof.1.base.rdb seq 1 type b".
Result<std::vector<std::string>> ReadManifest(const std::string& path) {
  std::ifstream in(path);
  if (!in) return CannotRead();
  std::vector<std::string> files;
  for (std::string line; std::getline(in, line);) {
    if (line.empty() || line.starts_with('#')) continue;
    std::vector<std::string> words;
    std::map<std::string, std::string> fields;
    if (!SplitArgs(line, &words)) words.clear();
    for (size_t i = 0; i + 1 < words.size(); i += 2) fields[words[i]] = words[i + 1];
    const std::string& name = fields["file"];
    const std::string& type = fields["type"];
    if (name.empty() || name.find('/') != std::string::npos ||
        (type != "b" && type != "i" && type != "h")) {
      return Status(StatusCode::kCorruption, "cannot understand the line " + QuoteArg(line));
    }
    if (type == "h") continue;
    files.insert(type == "b" ? files.begin() : files.end(), storage::ParentPath(path) + "/" + name);
  }
  if (files.empty()) return Status(StatusCode::kCorruption, "the manifest names no file");
  return files;
}

// Reads a file or a pipe sequentially, and lets the caller push bytes back.
class PeekableFile {
 public:
  explicit PeekableFile(const std::string& path)
      : file_(std::fopen(path.c_str(), "re"), std::fclose) {}

  bool is_open() const { return file_ != nullptr; }

  Result<size_t> Read(char* out, size_t size) {
    const size_t known = ahead_.copy(out, size);
    ahead_.erase(0, known);
    const size_t fresh = std::fread(out + known, 1, size - known, file_.get());
    if (std::ferror(file_.get()) != 0) return CannotRead();
    return known + fresh;
  }

  // Returns the next `size` bytes, or fewer at the end of the file.
  Result<std::string> Take(size_t size) {
    std::string bytes(size, '\0');
    KIWI_ASSIGN_OR_RETURN(const size_t read, Read(bytes.data(), size));
    bytes.resize(read);
    return bytes;
  }

  Result<std::string> Peek(size_t size) {
    KIWI_ASSIGN_OR_RETURN(std::string bytes, Take(size));
    Unread(bytes);
    return bytes;
  }

  void Unread(std::string_view bytes) { ahead_.insert(0, bytes); }

 private:
  const std::unique_ptr<std::FILE, int (*)(std::FILE*)> file_;
  std::string ahead_;
};

struct SourceFileVisitor {
  std::function<Status(rdb::FileEntry)> on_entry;
  std::function<Status(Command)> on_command;
};

Status ReadRdbPart(PeekableFile* file, const SourceFileVisitor& visitor) {
  rdb::FileReader reader([file](char* out, size_t size) { return file->Read(out, size); });
  while (true) {
    rdb::FileEntry entry;
    KIWI_ASSIGN_OR_RETURN(const bool more, reader.Next(&entry));
    if (!more) break;
    KIWI_RETURN_IF_ERROR(visitor.on_entry(std::move(entry)));
  }
  file->Unread(reader.rest());
  // Skip the end-of-transfer mark that `redis-cli --rdb -` leaves after the RDB data.
  constexpr size_t kEndMarkBytes = 40;
  KIWI_ASSIGN_OR_RETURN(const std::string rest, file->Take(kEndMarkBytes + 1));
  if (rest.size() != kEndMarkBytes ||
      rest.find_first_not_of("0123456789abcdef") != std::string::npos) {
    file->Unread(rest);
  }
  return {};
}

Result<bool> ReadCommands(PeekableFile* file, const SourceFileVisitor& visitor) {
  CommandReader reader;
  while (true) {
    Command command;
    KIWI_ASSIGN_OR_RETURN(const bool complete, reader.Next(&command));
    if (complete) {
      KIWI_RETURN_IF_ERROR(visitor.on_command(std::move(command)));
      continue;
    }
    KIWI_ASSIGN_OR_RETURN(const std::string bytes, file->Take(kChunkBytes));
    if (bytes.empty()) return !reader.within_command();
    reader.Feed(bytes);
  }
}

// Returns the files that hold the data at `path`, in the order in which Redis loads them. `path` is
// a file, a manifest, or a folder with one manifest.
Result<std::vector<std::string>> ListSourceFiles(const std::string& path) {
  std::string manifest = path;
  if (storage::IsDirectory(path)) {
    const std::vector<std::string> manifests = ManifestsIn(path);
    if (manifests.size() != 1) {
      return Status(StatusCode::kInvalidArgument,
                    path + " holds " + std::to_string(manifests.size()) +
                        " manifests of AOFs; name an RDB file, an AOF, its manifest, or its folder "
                        "(usually appendonlydir)");
    }
    manifest = manifests.front();
  }
  if (!manifest.ends_with(".manifest")) return std::vector<std::string>{path};
  Result<std::vector<std::string>> files = ReadManifest(manifest);
  return files.ok() ? files : files.status().WithContext(manifest);
}

// Returns true if the file is only one part of a multi-part AOF, according to a manifest in the
// same folder.
bool IsPartOfAof(const std::string& path) {
  const std::string file = storage::AbsolutePath(path);
  return std::ranges::any_of(
      ManifestsIn(storage::ParentPath(file)), [&file](const std::string& manifest) {
        const Result<std::vector<std::string>> files = ReadManifest(manifest);
        return files.ok() && files->size() > 1 && std::ranges::count(*files, file) > 0;
      });
}

// Reads a file that has an RDB part, commands, or both. The file may be a pipe. Returns false if it
// ends within a command, as after a crash. Fails with the visitor's error, kIo or kCorruption.
Result<bool> ReadSourceFile(const std::string& path, const SourceFileVisitor& visitor) {
  PeekableFile file(path);
  if (!file.is_open()) return CannotRead();
  KIWI_ASSIGN_OR_RETURN(const std::string first, file.Peek(1));
  // An empty .aof file is valid, because Redis creates it before the first command. Any other empty
  // file is read as an RDB file, and so is reported as damaged.
  const bool commands_only = first.empty() ? path.ends_with(".aof") : first == "*" || first == "#";
  if (!commands_only) KIWI_RETURN_IF_ERROR(ReadRdbPart(&file, visitor));
  return ReadCommands(&file, visitor);
}

// --- Importing files ---

// Imports an RDB file, an AOF, or the folder of an AOF. A first pass checks the files before the
// cluster changes. A pipe cannot be read twice, so it skips that pass.
class FileImport {
 public:
  FileImport(const ImportOptions& options, ImportTarget* target, ImportReport* report)
      : options_(options), target_(target), report_(report) {}

  Status Run() {
    KIWI_ASSIGN_OR_RETURN(const auto files, ListSourceFiles(options_.source));
    if (IsPartOfAof(options_.source)) {
      report_->Miss("the other files of this AOF", "name their folder to import all of them");
      KIWI_RETURN_IF_ERROR(report_->StopUnlessKeepGoing());
    }
    for (const std::string& file : files) KIWI_RETURN_IF_ERROR(Survey(file).WithContext(file));
    KIWI_RETURN_IF_ERROR(target_->Connect(""));
    target_->PlanMemory(needs_);
    KIWI_RETURN_IF_ERROR(CheckCommands());
    if (!options_.keep_going && report_->missing() > 0) return report_->StopUnlessKeepGoing();
    KIWI_RETURN_IF_ERROR(target_->Check(needs_));
    if (options_.dry_run) return {};
    for (const std::string& file : files) KIWI_RETURN_IF_ERROR(Load(file).WithContext(file));
    KIWI_RETURN_IF_ERROR(BeginOnce());
    return target_->End(/*migrated=*/false);
  }

 private:
  // Reads a file without importing it, to fill needs_ and to find what cannot be imported. With
  // --keep-going it reports nothing, because Load finds and reports the same problems.
  Status Survey(const std::string& file) {
    if (storage::Exists(file) && !storage::IsRegularFile(file)) {
      needs_.replays = true;
      return {};
    }
    const Result<bool> whole = ReadSourceFile(
        file,
        {.on_entry = [this](const rdb::FileEntry& entry) { return SurveyEntry(entry); },
         .on_command = [this](Command command) { return SurveyCommand(std::move(command)); }});
    const bool damaged = whole.status().code() == StatusCode::kCorruption;
    return damaged && options_.keep_going ? Status() : whole.status();
  }

  Status SurveyEntry(const rdb::FileEntry& entry) {
    if (!entry.unsupported.empty() && !options_.keep_going) {
      report_->Miss(EntryName(entry), entry.unsupported);
    }
    if (entry.kind != rdb::FileEntry::Kind::kKey) return {};
    needs_.databases.insert(entry.db);
    ++needs_.keys;
    needs_.memory_bytes += entry.key.size() + entry.value.size();
    return {};
  }

  Status SurveyCommand(Command command) {
    needs_.replays = true;
    if (!TranslateCommand(&command)) return {};
    const std::string& name = *command_names_.insert(AsciiLower(command[0])).first;
    if (uint64_t db = 0; name == "select" && ParseUint64(command.back(), &db)) {
      needs_.databases.insert(db);
    }
    return {};
  }

  Status CheckCommands() {
    if (options_.keep_going) return {};
    for (const std::string& name : command_names_) {
      KIWI_ASSIGN_OR_RETURN(const Value info,
                            target_->pipeline().Ask(0, {"COMMAND", "INFO", name}));
      if (info.items.size() == 1 && !info.items[0].list) {
        report_->Miss("the command " + QuoteArg(name), "Kiwi does not have it");
      }
    }
    return {};
  }

  // Begins the import on the first call. Called lazily, so that --flush deletes nothing until there
  // is data to import.
  Status BeginOnce() { return target_->begun() ? Status() : target_->Begin(); }

  Status Load(const std::string& file) {
    const auto on_entry = [this](rdb::FileEntry entry) {
      KIWI_RETURN_IF_ERROR(BeginOnce());
      return target_->Add(std::move(entry));
    };
    const auto on_command = [this](Command command) {
      KIWI_RETURN_IF_ERROR(BeginOnce());
      return target_->Add(std::move(command));
    };
    const Result<bool> whole =
        ReadSourceFile(file, {.on_entry = on_entry, .on_command = on_command});
    // If the file is damaged, the data before the damage are still imported.
    if (whole.ok() || whole.status().code() == StatusCode::kCorruption) {
      KIWI_RETURN_IF_ERROR(target_->Flush());
    }
    KIWI_RETURN_IF_ERROR(whole.status());
    if (!*whole || target_->replayer().in_transaction()) {
      report_->Miss("the end of " + file, "its last command or transaction is incomplete");
    }
    target_->replayer().Reset();
    return {};
  }

  const ImportOptions& options_;
  ImportTarget* const target_;
  ImportReport* const report_;
  ImportNeeds needs_;
  std::set<std::string> command_names_;
};

// --- Entry point ---

ImportSignals import_signals;

// The first signal requests a clean stop, and a second one kills the program. Ignored signals stay
// ignored, so that nohup works.
void HandleImportSignals() {
  struct sigaction action = {};
  action.sa_handler = [](int) { import_signals.stop = true; };
  action.sa_flags = static_cast<int>(SA_RESETHAND);
  for (const int signal : {SIGINT, SIGTERM, SIGHUP}) {
    struct sigaction before = {};
    sigaction(signal, nullptr, &before);
    if (before.sa_handler != SIG_IGN) sigaction(signal, &action, nullptr);
  }
  std::signal(SIGUSR1, [](int) { import_signals.cut_over = true; });
  std::signal(SIGPIPE, SIG_IGN);
}

Status RunImport(const ImportOptions& options, ImportTarget* target, ImportReport* report,
                 Clock* clock) {
  if (options.finish) {
    KIWI_RETURN_IF_ERROR(target->Connect(""));
    return target->EndAbandoned();
  }
  if (options.source.empty())
    return {StatusCode::kInvalidArgument, "name a source; see kiwi-ctl import --help"};
  // Treat a nonexistent path that looks like a URL as a URL. Otherwise the error for a mistyped URL
  // would print its password as part of the path.
  if (options.source.find_first_of(":@") != std::string::npos && !storage::Exists(options.source)) {
    KIWI_ASSIGN_OR_RETURN(SourceAddress address,
                          ParseSource(options.source, options.source_connect));
    KIWI_ASSIGN_OR_RETURN(address, FindMasterOfSentinel(address, options.master_name));
    return ImportServer(options, address, &import_signals, target, report, clock);
  }
  if (options.forwards_changes() || options.unpause) {
    return {StatusCode::kInvalidArgument,
            "--follow, --cutover and --unpause need a running server, redis://host:port"};
  }
  return FileImport(options, target, report).Run();
}

}  // namespace

int Import(const ImportOptions& options, Clock* clock) {
  HandleImportSignals();
  ImportReport report(options.keep_going, options.dry_run);
  ImportTarget target(options, &import_signals.stop, &report, clock);
  const Status status = RunImport(options, &target, &report, clock);
  if (target.begun()) target.Summarize();
  if (target.running()) {
    PrintNote(
        "Kiwi stays in import mode, and refuses writes. Repeat the import with --flush, or keep "
        "what has arrived with kiwi-ctl import --finish");
  }
  if (status.ok() && report.missing() > 0) return kExitFailed;
  if (options.unpause || options.finish) return ExitCode(status);
  return ExitCode(
      status.WithContext(target.begun() ? "the import is not complete" : "Kiwi is unchanged"));
}

}  // namespace kiwi::ctl
