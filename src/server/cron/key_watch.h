// Finds out whether the key source could start this node again, while the node still holds its keys and can rotate
// away from them. It has a thread of its own, because a key command may hang.
#pragma once

#include <string>

#include "base/mutex.h"
#include "base/status.h"
#include "base/thread.h"
#include "request/engine.h"

namespace kiwi::server {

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

}  // namespace kiwi::server
