#include "ctl/offline/scratch_dir.h"

#include <cstdlib>
#include <vector>

#include "storage/fs/filesystem.h"

namespace kiwi::ctl {
namespace {

constexpr char kNoScratchSpace[] = "no room for temporary files (set TMPDIR to another directory)";

}  // namespace

Result<std::unique_ptr<ScratchDir>> ScratchDir::Create() {
  const char* const chosen = std::getenv("TMPDIR");
  const std::string parent = chosen != nullptr && *chosen != '\0' ? chosen : "/tmp";
  Result<std::string> path = storage::CreateTemporaryDirectory(parent + "/kiwi-ctl-");
  if (!path.ok()) return path.status().WithContext(kNoScratchSpace);
  return std::unique_ptr<ScratchDir>(new ScratchDir(*std::move(path)));
}

ScratchDir::~ScratchDir() { (void)storage::RemoveAll(path_); }

Status ScratchDir::CopyFile(const std::string& file, const std::string& subfolder) const {
  const std::string folder = path_ + "/" + subfolder;
  Status status = storage::IsDirectory(folder) ? Status() : storage::CreateDirectories(folder);
  if (status.ok()) status = storage::CopyFile(file, folder + "/" + storage::FileName(file));
  return status.code() == StatusCode::kNoSpace ? status.WithContext(kNoScratchSpace) : status;
}

Status ScratchDir::CopyFilesOf(const std::string& folder, const std::string& subfolder) const {
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, storage::ListDirectory(folder));
  for (const std::string& name : names) {
    const std::string file = folder + "/" + name;
    if (!storage::IsDirectory(file)) KIWI_RETURN_IF_ERROR(CopyFile(file, subfolder));
  }
  return {};
}

}  // namespace kiwi::ctl
