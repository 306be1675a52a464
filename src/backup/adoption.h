// Lets an unused node adopt the RDB file or AOF in its folder, as the table in file_ledger.h
// decides. The originals are only read.
#pragma once

#include <memory>
#include <optional>
#include <string>

#include "backup/file_ledger.h"
#include "backup/file_loader.h"
#include "base/clock.h"
#include "base/status.h"
#include "config/config.h"
#include "datadir/options.h"

namespace kiwi::datadir {
class DataDir;
}
namespace kiwi::engine {
class Engine;
}

namespace kiwi::backup {

// Belongs to the thread that starts the server. All methods block.
class Adoption {
 public:
  // The pointers must outlive this object.
  Adoption(const config::Config* config, IndexReplay replay_index, Clock* clock);

  // Works like engine::Engine::Open, but adopts a file if there is one to adopt. Fails unless all
  // its keys can be loaded. Call datadir::DiscardUnconfirmedAdoption first.
  Result<std::unique_ptr<engine::Engine>> OpenEngine(const datadir::DataDirOptions& options);
  // Makes the adoption final, if there was one. Call this just before the first client is served.
  // Fails if the files have changed since OpenEngine began to read them.
  Status Confirm(datadir::DataDir& disk) const;

 private:
  // Returns the file that Redis would load, if an unused node adopts it.
  std::optional<SourceFile> Choose(const FileLedger& ledger) const;
  Result<std::unique_ptr<engine::Engine>> Adopt(const SourceFile& source, FileOrigin origin,
                                                datadir::DataDirOptions options);

  const config::Config& config_;
  const FileLoadOptions load_options_;
  Clock* const clock_;
  std::string path_;  // Empty unless a file has been adopted.
  std::string mark_;  // AdoptionMark(path_) before the loading.
};

}  // namespace kiwi::backup
