#include "backup/location.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <set>
#include <utility>

#include "backup/s3.h"
#include "base/mutex.h"
#include "storage/fs/filesystem.h"

namespace kiwi::backup {
namespace {

constexpr uint64_t kDownloadBytes = 8 << 20;

// Downloads each chunk of an object once, when it is first read. A checkpoint is read in several
// passes and may not fit into memory twice, so all chunks but the first go to a temporary file.
class ObjectReader final : public storage::FileReader {
 public:
  ObjectReader(std::string url, s3::Download first)
      : url_(std::move(url)), first_(std::move(first)) {}

  uint64_t size() const override { return first_.object_bytes; }

  Result<size_t> Read(uint64_t offset, size_t bytes, char* out) const override {
    if (offset >= size()) return size_t{0};
    const uint64_t end = std::min(offset + bytes, size());
    uint64_t at = offset;
    if (at < first_.bytes.size()) at += first_.bytes.copy(out, end - at, at);
    while (at < end) {
      KIWI_ASSIGN_OR_RETURN(const int fd, Fetch(at, end));
      const ssize_t read = pread(fd, out + (at - offset), end - at, static_cast<off_t>(at));
      if (read <= 0) return storage::FileError("read the download of", url_);
      at += static_cast<uint64_t>(read);
    }
    return end - offset;
  }

 private:
  // Returns the temporary file, once it holds the bytes from `begin` to `end` at these offsets.
  Result<int> Fetch(uint64_t begin, uint64_t end) const KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    for (uint64_t at = begin - begin % kDownloadBytes; at < end; at += kDownloadBytes) {
      if (fetched_.contains(at)) continue;
      const Result<s3::Download> chunk = s3::Get(url_, at, kDownloadBytes);
      // Never pass on kNotFound, which a replay would take for the end of the archive.
      if (!chunk.ok() && chunk.status().code() != StatusCode::kNotFound) return chunk.status();
      if (!chunk.ok() || chunk->etag != first_.etag || chunk->object_bytes != size())
        return Status(StatusCode::kNetwork, url_ + " was deleted or replaced during the download");
      if (const Status stored = Store(at, chunk->bytes); !stored.ok()) {
        return Status(StatusCode::kNoSpace,
                      std::string(stored.message()) + " (set TMPDIR to another directory)");
      }
      fetched_.insert(at);
    }
    return chunks_.get();
  }

  Status Store(uint64_t offset, std::string_view bytes) const KIWI_REQUIRES(mu_) {
    if (chunks_.get() < 0) {
      KIWI_ASSIGN_OR_RETURN(const std::string folder,
                            storage::CreateTemporaryDirectory(TemporaryFolder() + "/kiwi-"));
      // Not every file system of a container supports O_TMPFILE.
      chunks_.Reset(open((folder + "/download").c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0600));
      const Status created =
          chunks_.get() < 0 ? storage::FileError("create a file in", folder) : Status();
      (void)storage::RemoveAll(folder);
      KIWI_RETURN_IF_ERROR(created);
    }
    if (lseek(chunks_.get(), static_cast<off_t>(offset), SEEK_SET) < 0)
      return storage::FileError("store the download of", url_);
    return storage::WriteAll(chunks_.get(), bytes, "the download of " + url_);
  }

  const std::string url_;
  const s3::Download first_;
  mutable Mutex mu_;
  mutable std::set<uint64_t> fetched_ KIWI_GUARDED_BY(mu_);  // The offsets of the stored chunks.
  mutable storage::Descriptor chunks_ KIWI_GUARDED_BY(mu_);
};

class BucketFiles final : public storage::Files {
 public:
  explicit BucketFiles(std::string url) : url_(std::move(url)) {}

  Result<std::unique_ptr<storage::FileReader>> Open(const std::string& name) const override {
    const std::string url = url_ + "/" + name;
    KIWI_ASSIGN_OR_RETURN(s3::Download first, s3::Get(url, 0, kDownloadBytes));
    return std::unique_ptr<storage::FileReader>(
        std::make_unique<ObjectReader>(url, std::move(first)));
  }
  Status Remove(const std::string& name) override { return s3::Delete(url_ + "/" + name); }
  Result<std::unique_ptr<storage::FileWriter>> Create(const std::string& /*name*/) override {
    return Immutable();
  }
  Status Replace(const std::string& /*from*/, const std::string& /*to*/) override {
    return Immutable();
  }

 private:
  Status Immutable() const {
    return {StatusCode::kInvalidArgument, url_ + ": objects cannot be appended to or renamed"};
  }

  const std::string url_;
};

}  // namespace

bool IsStoreFailure(const Status& status) {
  return status.code() == StatusCode::kNetwork || status.code() == StatusCode::kFailedPrecondition;
}

bool InBucket(std::string_view location) { return location.starts_with(s3::kScheme); }

std::string AbsoluteLocation(const std::string& location) {
  std::string absolute = InBucket(location) ? location : storage::AbsolutePath(location);
  while (absolute.size() > 1 && absolute.ends_with('/')) absolute.pop_back();
  return absolute;
}

std::string TemporaryFolder() {
  const char* const chosen = std::getenv("TMPDIR");
  return chosen != nullptr && *chosen != '\0' ? chosen : "/tmp";
}

Result<Kind> KindOf(const std::string& location) {
  if (!InBucket(location)) {
    if (storage::IsDirectory(location)) return Kind::kFolder;
    return storage::IsRegularFile(location) ? Kind::kFile : Kind::kNothing;
  }
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, s3::List(location));
  if (!names.empty()) return Kind::kFolder;
  KIWI_ASSIGN_OR_RETURN(const bool exists, s3::Exists(location));
  return exists ? Kind::kFile : Kind::kNothing;
}

Result<std::vector<std::string>> ListFolder(const std::string& location) {
  if (InBucket(location)) return s3::List(location);
  return storage::NamesIn(location);
}

Result<std::unique_ptr<storage::Files>> OpenFolder(const std::string& location) {
  if (!InBucket(location)) return storage::OpenFiles(location, nullptr);
  return std::unique_ptr<storage::Files>(std::make_unique<BucketFiles>(location));
}

Result<std::unique_ptr<storage::FileReader>> OpenFile(const std::string& location) {
  KIWI_ASSIGN_OR_RETURN(const auto files, OpenFolder(storage::ParentPath(location)));
  return files->Open(storage::FileName(location));
}

}  // namespace kiwi::backup
