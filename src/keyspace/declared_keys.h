// Lets debug builds assert that a command touches only the keys that it declares. The ACL check
// covers only the declared keys.
#pragma once

#include <algorithm>
#include <optional>
#include <string_view>
#include <utility>
#include <vector>

namespace kiwi::keyspace {

// While a DeclaredKeys lives, its thread may look up and change only the given keys. Scopes nest,
// and the innermost one applies.
class DeclaredKeys {
 public:
  using Keys = std::optional<std::vector<std::string_view>>;  // nullopt allows every key.

  // The bytes of the keys must outlive this object.
  explicit DeclaredKeys(Keys keys) : keys_(std::move(keys)), outer_(std::exchange(current_, this)) {
    if (keys_) std::ranges::sort(*keys_);
  }
  ~DeclaredKeys() { current_ = outer_; }
  DeclaredKeys(const DeclaredKeys&) = delete;
  DeclaredKeys& operator=(const DeclaredKeys&) = delete;

  static bool Allow(std::string_view key) {
    return current_ == nullptr || !current_->keys_ ||
           std::ranges::binary_search(*current_->keys_, key);
  }

 private:
  static inline thread_local const DeclaredKeys* current_ = nullptr;

  Keys keys_;
  const DeclaredKeys* const outer_;
};

}  // namespace kiwi::keyspace
