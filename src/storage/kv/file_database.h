#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "base/status.h"
#include "storage/fs/files.h"
#include "storage/kv/backend.h"
#include "storage/kv/backend_options.h"

namespace kiwi::storage {

// A database that holds one file: its bytes in numbered rows, and its size. Its readers and its
// writer keep it open. Thread-safe.
class FileDatabase : public std::enable_shared_from_this<FileDatabase> {
 public:
  static Result<std::shared_ptr<FileDatabase>> Create(const BackendOptions& options);
  // Returns kCorruption if the database is damaged or missing, or its file was never synced.
  static Result<std::shared_ptr<FileDatabase>> Open(const BackendOptions& options);
  // Removes a database that is not open, as far as it can.
  static void Destroy(const BackendOptions& options);
  // Calls Files::DropCache for all files of a database.
  static void DropCache(const BackendOptions& options);

  ~FileDatabase();
  FileDatabase(const FileDatabase&) = delete;
  FileDatabase& operator=(const FileDatabase&) = delete;

  // Call this once, after Create.
  std::unique_ptr<FileWriter> NewWriter();
  // The reader sees the bytes that were synced before this call.
  std::unique_ptr<FileReader> NewReader();
  // Makes the destructor remove the database.
  void Retire() { retired_ = true; }

 private:
  class Writer;
  class Reader;

  FileDatabase(BackendOptions options, std::unique_ptr<Backend> backend);
  Status Put(std::string_view key, std::string_view value);
  Status Get(std::string_view key, std::string* value) const;

  const BackendOptions options_;
  std::unique_ptr<Backend> backend_;
  std::atomic<uint64_t> synced_bytes_{0};
  std::atomic<bool> retired_{false};
};

}  // namespace kiwi::storage
