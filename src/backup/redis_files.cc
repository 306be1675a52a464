#include "backup/redis_files.h"

#include <algorithm>
#include <cerrno>
#include <cstdio>
#include <cstring>
#include <fstream>
#include <map>
#include <memory>
#include <string_view>
#include <utility>

#include "backup/compressed_rdb.h"
#include "base/split_args.h"
#include "base/text.h"
#include "storage/fs/filesystem.h"

namespace kiwi::backup {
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
Result<std::vector<std::string>> ReadAofManifest(const std::string& path) {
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

// Returns the bytes that were read beyond the end of the RDB data.
Result<std::string> ReadEntries(rdb::FileReader::Read read, const SourceFileVisitor& visitor) {
  rdb::FileReader reader(std::move(read));
  while (true) {
    rdb::FileEntry entry;
    KIWI_ASSIGN_OR_RETURN(const bool more, reader.Next(&entry));
    if (!more) return std::string(reader.rest());
    KIWI_RETURN_IF_ERROR(visitor.on_entry(std::move(entry)));
  }
}

Result<std::string> ReadCompressedEntries(rdb::FileReader::Read read,
                                          const SourceFileVisitor& visitor) {
  CompressedRdb content(std::move(read));
  KIWI_ASSIGN_OR_RETURN(
      const std::string surplus,
      ReadEntries([&content](char* out, size_t size) { return content.Read(out, size); }, visitor));
  // Read to the end of the frame, because its checksum replaces that of the RDB data.
  char byte = 0;
  KIWI_ASSIGN_OR_RETURN(const size_t more, content.Read(&byte, 1));
  if (!surplus.empty() || more != 0)
    return Status(StatusCode::kCorruption,
                  "the compressed data continue after the end of the RDB file");
  return std::string(content.rest());
}

Status ReadRdbPart(PeekableFile* file, const SourceFileVisitor& visitor) {
  const auto read = [file](char* out, size_t size) { return file->Read(out, size); };
  KIWI_ASSIGN_OR_RETURN(const std::string magic, file->Peek(CompressedRdb::kMagic.size()));
  KIWI_ASSIGN_OR_RETURN(const std::string unread, magic == CompressedRdb::kMagic
                                                      ? ReadCompressedEntries(read, visitor)
                                                      : ReadEntries(read, visitor));
  file->Unread(unread);
  // Skip the end-of-transfer mark that `redis-cli --rdb -` leaves after the RDB data.
  constexpr size_t kEndMarkBytes = 40;
  KIWI_ASSIGN_OR_RETURN(const std::string rest, file->Take(kEndMarkBytes + 1));
  if (rest.size() != kEndMarkBytes ||
      rest.find_first_not_of("0123456789abcdef") != std::string::npos) {
    file->Unread(rest);
  }
  return {};
}

// Removes `prefix` and the digits after it. Returns false if either is missing.
bool ConsumeLengthAfter(std::string_view prefix, std::string_view* bytes) {
  if (!bytes->starts_with(prefix)) return false;
  const size_t end = std::min(bytes->find_first_not_of("0123456789", prefix.size()), bytes->size());
  bytes->remove_prefix(end);
  return end > prefix.size();
}

// A crash tears only the last command. If another one begins within `tail`, the bytes after the
// last complete command, then a damaged length has swallowed it.
Status CheckTornTail(std::string_view tail) {
  for (size_t at = tail.find("\n*", tail.find('*')); at != std::string_view::npos;
       at = tail.find("\n*", at + 1)) {
    std::string_view rest = tail.substr(at);
    if (!ConsumeLengthAfter("\n*", &rest) || !ConsumeLengthAfter("\r\n$", &rest)) continue;
    return {StatusCode::kCorruption,
            "a length is damaged, because further commands follow an incomplete one; repair it, or "
            "give up these commands with `truncate -s -" +
                std::to_string(tail.size()) + " FILE`"};
  }
  return {};
}

Result<bool> ReadCommands(PeekableFile* file, const SourceFileVisitor& visitor) {
  CommandReader reader;
  std::string tail;
  uint64_t tail_offset = 0;
  while (true) {
    RedisCommand command;
    KIWI_ASSIGN_OR_RETURN(const bool complete, reader.Next(&command));
    if (complete) {
      KIWI_RETURN_IF_ERROR(visitor.on_command(std::move(command)));
      continue;
    }
    KIWI_ASSIGN_OR_RETURN(const std::string bytes, file->Take(kChunkBytes));
    tail.erase(0, reader.bytes() - tail_offset);
    tail_offset = reader.bytes();
    if (bytes.empty()) break;
    tail += bytes;
    reader.Feed(bytes);
  }
  KIWI_RETURN_IF_ERROR(CheckTornTail(tail));
  return !reader.within_command();
}

}  // namespace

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
  Result<std::vector<std::string>> files = ReadAofManifest(manifest);
  return files.ok() ? files : files.status().WithContext(manifest);
}

bool IsPartOfAof(const std::string& path) {
  const std::string file = storage::AbsolutePath(path);
  return std::ranges::any_of(
      ManifestsIn(storage::ParentPath(file)), [&file](const std::string& manifest) {
        const Result<std::vector<std::string>> files = ReadAofManifest(manifest);
        return files.ok() && files->size() > 1 && std::ranges::count(*files, file) > 0;
      });
}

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

}  // namespace kiwi::backup
