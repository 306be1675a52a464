// Tells the operator what an import will do, and what it could not import.
#pragma once

#include <cstdint>
#include <set>
#include <string>
#include <string_view>

#include "base/status.h"

namespace kiwi::ctl {

// Returns the name of a key for messages, such as `the key "a b" in database 2`.
std::string KeyName(uint64_t db, std::string_view key);

// Prints warnings and losses on standard error, and the plan. Not thread-safe.
class ImportReport {
 public:
  ImportReport(bool keep_going, bool dry_run) : keep_going_(keep_going), dry_run_(dry_run) {}

  // Prints a line of the plan: on standard output in a dry run, whose result it is.
  void Plan(const std::string& topic, const std::string& text) const;
  // Prints each warning once. Warnings do not change the exit code.
  void Warn(const std::string& text);
  // Reports an item that is missing or different in Kiwi. The import will then exit with code 1.
  void Miss(const std::string& what, const std::string& why);
  // Calls Miss, and returns StopUnlessKeepGoing().
  Status Refuse(const std::string& what, const std::string& why);
  // Returns ok with --keep-going, and otherwise an error that ends the import.
  Status StopUnlessKeepGoing() const;

  uint64_t missing() const { return missing_; }

 private:
  const bool keep_going_;
  const bool dry_run_;
  std::set<std::string> warnings_;
  uint64_t missing_ = 0;
};

}  // namespace kiwi::ctl
