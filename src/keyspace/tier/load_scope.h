// Bounds the life of the private copies that a thread has loaded from stubs (stub.h).
#pragma once

#include <cstddef>
#include <cstdint>

namespace kiwi::keyspace {

// Frees the copies that its thread has loaded since its construction. Every StripeLock has a scope,
// so a view of a cold value lives as long as a view of a resident one. Code that visits any number
// of values under one lock, or under none, needs a scope for each visit as well.
class LoadScope {
 public:
  // kSome keeps the copies while the thread has only a few megabytes of them, since it may ask for
  // the same values again.
  enum class Keep : uint8_t { kNothing, kSome };

  explicit LoadScope(Keep keep) : mark_(copy_count_), keep_(keep) {}
  ~LoadScope() {
    if (copy_count_ > mark_) [[unlikely]]
      Release();
  }
  LoadScope(const LoadScope&) = delete;
  LoadScope& operator=(const LoadScope&) = delete;

 private:
  friend class PrivateCopies;
  void Release() const;

  static inline constinit thread_local size_t copy_count_ = 0;
  const size_t mark_;
  const Keep keep_;
};

}  // namespace kiwi::keyspace
