#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "base/status.h"
#include "storage/crypt/keyring.h"
#include "storage/fs/files.h"
#include "storage/fs/filesystem.h"

namespace kiwi::datadir {

// A backup in the data directory, which a ticket can make the data of a new generation. Not
// thread-safe. All methods wait for the disk.
class StagedFile {
 public:
  StagedFile(const std::string& data_dir, std::shared_ptr<const storage::Keyring> keys);

  const std::string& path() const { return path_; }
  // While this folder exists instead of the file, a restore is unfinished, and the node does not
  // start.
  std::string workplace() const { return path_ + storage::kPartialSuffix; }
  // Returns NodeView::staged, which is empty without a file. Fails if this build or these keys cannot read it.
  Result<std::string> Name(uint64_t feature_level) const;
  // Appends a piece at `offset`, where 0 begins a new file. An empty piece ends the file, and checks all its blocks.
  Status Write(uint64_t offset, std::string_view piece);
  // Writes the stored bytes of a checkpoint as a whole file.
  Status CopyFrom(const storage::FileReader& stored);
  // Returns the next stored bytes, or an empty string at the end.
  Result<std::string> Read(uint64_t offset) const;
  // Makes the file the checkpoint in `files`.
  Status CopyTo(storage::Files& files) const;
  Status Remove();
  // Returns the folder of the file, which a keyspace::Checkpointer may also write to.
  Result<std::unique_ptr<storage::Files>> OpenDecrypted() const;

 private:
  const std::string folder_;
  const std::string path_;
  const std::shared_ptr<const storage::Keyring> keys_;
  std::optional<storage::NewFile> unfinished_;
  uint64_t written_ = 0;
};

}  // namespace kiwi::datadir
