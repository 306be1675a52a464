// The data of this node as an RDB file, for clients that replicate from it.
#pragma once

#include <memory>

#include "base/mutex.h"
#include "base/status.h"
#include "commands/views/replica_view.h"
#include "request/apply/engine.h"

namespace kiwi::server {

// Thread-safe.
class DataFileMaker {
 public:
  // Removes what an earlier process has left unfinished.
  explicit DataFileMaker(request::Engine* engine);

  // Holds at least what was applied before the call. Waits for a new checkpoint and makes the file of it,
  // which needs as much disk space as the data once more until the last copy of the result is gone.
  Result<commands::DataFile> Make(const commands::ReplicaOptions& options) KIWI_EXCLUDES(mu_);

 private:
  request::Engine& engine_;
  Mutex mu_;  // held while a file is written: there is one name for all
};

}  // namespace kiwi::server
