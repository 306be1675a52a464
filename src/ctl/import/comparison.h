// Compares all keys and function libraries of a paused source with those of Kiwi.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "ctl/import/import_report.h"
#include "ctl/import/key_state.h"
#include "ctl/queries.h"

namespace kiwi::ctl {

// One thread.
class Comparison {
 public:
  struct Options {
    bool only_source = false;  // Kiwi should have no keys besides those of the source.
    // The source replicates durations, as Redis does before 7.0. Keys in Kiwi then expire later by
    // as much as the import was behind, and the comparison corrects that.
    bool durations = false;
    // Runs before each page of keys. Its error ends the comparison.
    std::function<Status(uint64_t compared)> on_page;
  };

  Comparison(Queryable* source, Queryable* kiwi, Options options, ImportReport* report,
             Clock* clock)
      : source_(source),
        kiwi_(kiwi),
        options_(std::move(options)),
        report_(report),
        clock_(clock) {}

  // Reports each difference. Expiry times in Kiwi must still be held. kNetwork means that the source
  // has ended, and kInvalidArgument that a server has refused a command.
  Status Run();
  uint64_t compared() const { return compared_; }

 private:
  using Keys = std::vector<std::string>;

  Status ForEachPage(Queryable* server, Status (Comparison::*visit)(uint64_t, const Keys&));
  Status CompareKeys(uint64_t db, const Keys& keys);
  Status CompareKeysThatSourceLacks(uint64_t db, const Keys& keys);
  Status CorrectExpiries(uint64_t db, const Keys& keys, const std::vector<KeyState>& theirs,
                         std::vector<KeyState>* ours);
  Status CompareLibraries(Queryable* source);

  Queryable* const source_;
  Queryable* const kiwi_;
  const Options options_;
  ImportReport* const report_;
  Clock* const clock_;
  uint64_t compared_ = 0;
};

}  // namespace kiwi::ctl
