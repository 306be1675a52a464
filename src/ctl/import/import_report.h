// Tells the operator on standard error what an import does, and what has not arrived.
#pragma once

#include <cstdint>
#include <set>
#include <string>
#include <string_view>

#include "base/status.h"

namespace kiwi::ctl {

// Returns the name of a key for messages, such as `the key "a b" in database 2`.
std::string KeyName(uint64_t db, std::string_view key);

// One thread.
class ImportReport {
 public:
  explicit ImportReport(bool keep_going) : keep_going_(keep_going) {}

  // Prints each warning once. Warnings do not change the exit code.
  void Warn(const std::string& text);
  // Lists something that Kiwi lacks or has in another state. The import will exit with 1.
  void Miss(const std::string& what, const std::string& why);
  // Lists something as Miss does, and returns StopUnlessKeepGoing().
  Status Refuse(const std::string& what, const std::string& why);
  // Returns the error that ends an import without --keep-going.
  Status StopUnlessKeepGoing() const;

  uint64_t missing() const { return missing_; }

 private:
  const bool keep_going_;
  std::set<std::string> warnings_;
  uint64_t missing_ = 0;
};

}  // namespace kiwi::ctl
