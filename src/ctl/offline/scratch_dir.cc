#include "ctl/offline/scratch_dir.h"

#include <fcntl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <array>
#include <csignal>
#include <cstdlib>
#include <utility>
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

// A signal handler could not remove the files safely while other code writes them, and SIGKILL has none.
ScratchDir::ScratchDir(std::string path) : path_(std::move(path)) {
  std::array<int, 2> ends{};
  if (pipe2(ends.data(), O_CLOEXEC) != 0) return;
  const storage::Descriptor watched(ends[0]);
  alive_.Reset(ends[1]);
  child_ = fork();
  if (child_ != 0) return;
  for (const int number : {SIGHUP, SIGINT, SIGQUIT, SIGTERM}) std::signal(number, SIG_IGN);
  dup2(watched.get(), STDIN_FILENO);
  closefrom(STDERR_FILENO + 1);
  if (char byte = 0; read(STDIN_FILENO, &byte, 1) == 0) (void)storage::RemoveAll(path_);
  _exit(0);
}

ScratchDir::~ScratchDir() {
  (void)storage::RemoveAll(path_);
  if (child_ <= 0) return;
  kill(child_, SIGKILL);
  waitpid(child_, nullptr, 0);
}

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
