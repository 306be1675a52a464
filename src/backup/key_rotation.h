// Rotates and watches the encryption keys of a running node (docs/decisions/057).
#pragma once

#include <atomic>
#include <string>

#include "base/mutex.h"
#include "base/status.h"
#include "base/thread.h"

namespace kiwi::request {
class Engine;
}

namespace kiwi::backup {

// Describes a node's encryption keys by their ids.
struct KeyReport {
  std::string key;       // The only key that the node's data need.
  std::string unneeded;  // The other keys of the key source, separated by commas.
};

// Re-encrypts all of a node's data with the first key of its key source. The class is thread-safe.
//
// datadir::DataLabel lists every key that the data may need, and the node starts only if it has all
// of them. A rotation adds the new key to that list before using it, and removes the old keys only
// when no data need them. So a rotation may be interrupted anywhere, and is then simply repeated.
class KeyRotation {
 public:
  // `engine` must outlive every call.
  explicit KeyRotation(request::Engine* engine) : engine_(*engine) {}

  // Reloads the key source, and rewrites the data under its first key if they still need any other
  // key. Blocks as long as a checkpoint takes. If a needed key is no longer in the source, the node
  // keeps using its copy in memory. Returns kConfig, and changes nothing, if the source fails.
  // Returns kBusy if the caller should try again.
  Result<KeyReport> Run();

 private:
  Status Rotate();
  Status SwitchKeys();
  Status RewriteData();

  request::Engine& engine_;
  std::atomic<bool> running_{false};
};

// Checks periodically that the key source still has the keys that a restart needs. If one is lost,
// the operator can still rotate away from it while the node runs. The check has a thread of its
// own, because a key command may hang.
//
// One thread calls Start and Stop. Any thread may call fault().
class KeyWatch {
 public:
  // `engine` must outlive the watch.
  explicit KeyWatch(request::Engine* engine) : engine_(*engine) {}

  // Does nothing on a node without a key source.
  Status Start();
  void Stop() { thread_.Stop(); }
  // Returns the key error with which a restart of this node would fail, or an empty string.
  std::string fault() const KIWI_EXCLUDES(mu_);

 private:
  void Check() KIWI_EXCLUDES(mu_);

  request::Engine& engine_;
  mutable Mutex mu_;
  std::string fault_ KIWI_GUARDED_BY(mu_);
  ServiceThread thread_;  // Comes last, because it uses the other fields.
};

}  // namespace kiwi::backup
