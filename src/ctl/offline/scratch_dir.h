// A private directory that is removed, with all its contents, when its owner is destroyed or its process is killed.
#pragma once

#include <sys/types.h>

#include <memory>
#include <string>

#include "base/status.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {

class ScratchDir {
 public:
  // Creates the directory in $TMPDIR, or else in /tmp. Only this user can read it.
  static Result<std::unique_ptr<ScratchDir>> Create();
  ~ScratchDir();
  ScratchDir(const ScratchDir&) = delete;
  ScratchDir& operator=(const ScratchDir&) = delete;

  const std::string& path() const { return path_; }
  // Makes a writable copy of the file in `subfolder`, which is created if it is missing.
  Status CopyFile(const std::string& file, const std::string& subfolder = "") const;
  // Calls CopyFile for each file in `folder`.
  Status CopyFilesOf(const std::string& folder, const std::string& subfolder = "") const;

 private:
  explicit ScratchDir(std::string path);
  const std::string path_;
  storage::Descriptor alive_;  // A pipe to the child that removes the directory once it closes.
  pid_t child_ = -1;
};

}  // namespace kiwi::ctl
