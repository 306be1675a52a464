// Moves all of a node's data to the first key of its key source, while the node runs (docs/decisions/057).
//
// The data label lists every key that the data may need, and a start demands all of them. A rotation adds the new key
// to that list before it uses the key, and removes the old keys after their last data are gone. So it may be
// interrupted anywhere, and is then simply repeated.
#pragma once

#include <atomic>

#include "base/status.h"
#include "commands/views/persistence_view.h"
#include "request/engine.h"

namespace kiwi::server {

// The class is thread-safe.
class KeyRotation {
 public:
  // `engine` must outlive every call.
  explicit KeyRotation(request::Engine* engine) : engine_(*engine) {}

  // Reads the keys again, and rewrites the data unless they need only the first key. It blocks as long as a
  // checkpoint takes. A needed key that the source has lost stays in memory. Returns kConfig, and changes nothing, if
  // the source fails. Returns kBusy if the caller should try again.
  Result<commands::KeyReport> Run();

 private:
  Status Rotate();
  Status SwitchKeys();
  Status RewriteData();

  request::Engine& engine_;
  std::atomic<bool> running_{false};
};

}  // namespace kiwi::server
