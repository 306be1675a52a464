// Examines a running source before an import, and prints the plan that `--dry-run` shows.
#pragma once

#include <atomic>
#include <cstdint>
#include <map>
#include <string>

#include "base/clock.h"
#include "ctl/import/import.h"
#include "ctl/import/report.h"
#include "ctl/import/source.h"
#include "ctl/queries.h"

namespace kiwi::ctl {

// Only CopySettings changes anything. Not thread-safe.
class ImportPlan {
 public:
  // The arguments must outlive the plan.
  ImportPlan(const ImportOptions& options, SourceCluster* source, Queryable* kiwi,
             ImportReport* report, Clock* clock)
      : options_(options), source_(source), kiwi_(kiwi), report_(report), clock_(clock) {}

  // Reads the type of every key, and names the types and modules that Kiwi lacks. Without
  // --keep-going, the report then lists those keys as missing. `info` is the source's INFO.
  Status PlanTypes(const std::string& info, const std::atomic<bool>& stop);
  // Names the settings that differ, and chooses those to copy.
  Status PlanSettings(const std::string& info);
  // Estimates how long a cutover pauses writes. Call PlanTypes first.
  Status PlanPause();

  // Applies the chosen settings to Kiwi, and warns about those that it refuses.
  Status CopySettings();

 private:
  struct TypeCount {
    uint64_t keys = 0;
    std::string example;
  };

  void PlanModules(const std::string& info) const;

  const ImportOptions& options_;
  SourceCluster* const source_;
  Queryable* const kiwi_;
  ImportReport* const report_;
  Clock* const clock_;
  std::map<std::string, TypeCount> types_;
  uint64_t scanned_keys_ = 0;
  int64_t scan_ns_ = 0;                          // How long PlanTypes took.
  std::map<std::string, std::string> settings_;  // The values to copy, by name.
};

}  // namespace kiwi::ctl
