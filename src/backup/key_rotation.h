// Rotates and watches the encryption keys of a running node (docs/decisions/057).
#pragma once

#include <atomic>
#include <string>

#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"

namespace kiwi::engine {
class Engine;
}

namespace kiwi::backup {

// Describes a node's encryption keys by their ids.
struct KeyReport {
  std::string key;       // The only key that is needed to read the node's data.
  std::string unneeded;  // All other keys in the key source, separated by commas.
};

// Re-encrypts all of a node's data with the first key in its key source. Thread-safe.
//
// datadir::DataLabel lists every key that may be needed to read the data, and the node starts only
// if it has all of them. A rotation adds the new key to that list before using it, and removes the
// old keys only once nothing is encrypted with them. So a rotation may be interrupted at any point,
// and can then simply be repeated.
class KeyRotation {
 public:
  // `engine` must outlive every call.
  explicit KeyRotation(engine::Engine* engine) : engine_(*engine) {}

  // Reloads the key source. If any data is still encrypted with a key other than the source's
  // first, re-encrypts it, which blocks for as long as a checkpoint takes. If a needed key is no
  // longer in the source, the node keeps using its in-memory copy. Returns kConfig, and changes
  // nothing, if the source cannot be read. Returns kBusy if the caller should try again.
  Result<KeyReport> Run();

 private:
  Status Rotate();
  Status SwitchKeys();
  Status RewriteData();

  engine::Engine& engine_;
  std::atomic<bool> running_{false};
};

// Checks periodically that the key source still has the keys that a restart would need. If a key
// has been lost, the operator can still rotate to a new one as long as the node keeps running. The
// check runs on its own thread, because storage.encryption-key-command may hang.
//
// Thread-safe.
class KeyWatch {
 public:
  // `engine` must outlive the watch.
  explicit KeyWatch(engine::Engine* engine);

  // Does nothing on a node without a key source.
  Status Start();
  // Returns the encryption key error that would prevent this node from restarting, or an empty
  // string.
  std::string fault() const KIWI_EXCLUDES(mu_);

 private:
  void Check() KIWI_EXCLUDES(mu_);

  engine::Engine& engine_;
  mutable Mutex mu_;
  std::string fault_ KIWI_GUARDED_BY(mu_);
  // Declared last so that it is destroyed first: the thread uses the other fields.
  runtime::Service thread_;
};

}  // namespace kiwi::backup
