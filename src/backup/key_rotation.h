// Rotates and watches the encryption keys of a running node (docs/decisions/057).
#pragma once

#include <atomic>
#include <string>

#include "base/mutex.h"
#include "base/status.h"
#include "base/thread.h"
#include "request/engine.h"

namespace kiwi::backup {

// Describes a node's encryption keys by their ids.
struct KeyReport {
  std::string key;       // The only key that the node's data need.
  std::string unneeded;  // The other keys of the key source, separated by commas.
};

// Moves all of a node's data to the first key of its key source. The class is thread-safe.
//
// The data label lists every key that the data may need, and a start demands all of them. A rotation adds the new key
// to that list before it uses the key, and removes the old keys after their last data are gone. So it may be
// interrupted anywhere, and is then simply repeated.
class KeyRotation {
 public:
  // `engine` must outlive every call.
  explicit KeyRotation(request::Engine* engine) : engine_(*engine) {}

  // Reads the keys again, and rewrites the data unless they need only the first key. It blocks as long as a
  // checkpoint takes. A needed key that the source has lost stays in memory. Returns kConfig, and changes nothing, if
  // the source fails. Returns kBusy if the caller should try again.
  Result<KeyReport> Run();

 private:
  Status Rotate();
  Status SwitchKeys();
  Status RewriteData();

  request::Engine& engine_;
  std::atomic<bool> running_{false};
};

// Checks periodically that the key source still has the keys that a restart needs, so that an operator can rotate while
// the node holds the lost keys in memory. It has a thread of its own, because a key command may hang.
//
// One thread calls Start and Stop. Any thread may call fault().
class KeyWatch {
 public:
  // `engine` must outlive the watch.
  explicit KeyWatch(request::Engine* engine) : engine_(*engine) {}

  // Does nothing on a node without a key source.
  Status Start();
  void Stop() { thread_.Stop(); }
  // Returns the error with which a start would fail, or an empty string.
  std::string fault() const KIWI_EXCLUDES(mu_);

 private:
  void Check() KIWI_EXCLUDES(mu_);

  request::Engine& engine_;
  mutable Mutex mu_;
  std::string fault_ KIWI_GUARDED_BY(mu_);
  ServiceThread thread_;  // Comes last, because it uses the other fields.
};

}  // namespace kiwi::backup
