#include "ctl/import/comparison.h"

#include <spdlog/fmt/fmt.h>

#include <cstdlib>
#include <utility>

#include "ctl/output.h"

namespace kiwi::ctl {
namespace {

// DUMP blocks the source while it encodes a value, so only the outline of a larger key is compared.
// A key that keeps changing is read again in every round, and has the lower limit.
constexpr uint64_t kWholeOnceBytesMax = uint64_t{64} << 20;
constexpr uint64_t kWholeAgainBytesMax = uint64_t{1} << 20;

}  // namespace

Comparison::Comparison(Queryable* source, ShardedPipeline* kiwi, ChangedKeys* changed,
                       Options options, ImportReport* report, Clock* clock)
    : source_(source),
      kiwi_(kiwi),
      changed_(changed),
      options_(std::move(options)),
      report_(report),
      clock_(clock) {}

Status Comparison::RunRound() {
  KIWI_RETURN_IF_ERROR(options_.catch_up());
  ChangedKeys due = std::exchange(*changed_, {.all = false});
  if (Status status = Compare(due); !status.ok()) {
    changed_->all = changed_->all || due.all;
    changed_->keys.merge(due.keys);
    return status;
  }
  // After this call, the feeds have noted every write that the reads above may have seen.
  KIWI_RETURN_IF_ERROR(options_.catch_up());
  for (const auto& [key, difference] : suspects_) {
    if (options_.notes_all_writes && !changed_->all && !changed_->keys.contains(key)) {
      ReportKey(key, difference);
    } else {
      changed_->Add(key.first, key.second);
    }
  }
  return {};
}

Status Comparison::RunLastRound() {
  last_ = true;
  KIWI_RETURN_IF_ERROR(Compare(*changed_));
  for (const auto& [key, difference] : suspects_) ReportKey(key, difference);
  if (options_.lists_libraries) KIWI_RETURN_IF_ERROR(CompareLibraries());
  KIWI_ASSIGN_OR_RETURN(const uint64_t keys, CountKeys(kiwi_));
  PrintLine(fmt::format("{} keys compared, {} differences", keys, reported_.size()));
  return {};
}

Status Comparison::Compare(const ChangedKeys& due) {
  suspects_.clear();
  read_keys_ = 0;
  shown_ns_ = clock_->MonotonicNs();
  Status status =
      due.all ? CompareAll() : ForEachPage(due.keys, [this](uint64_t db, const Keys& keys) {
        return ComparePage(db, keys, kWholeAgainBytesMax);
      });
  if (status.ok() || status.code() == StatusCode::kNetwork) return status;
  return {StatusCode::kAborted,
          "the comparison did not finish (see --skip-compare): " + std::string(status.message())};
}

Status Comparison::CompareAll() {
  KIWI_RETURN_IF_ERROR(ScanAllKeys(source_, [this](uint64_t db, const Keys& keys) {
    return ComparePage(db, keys, kWholeOnceBytesMax);
  }));
  return ScanAllKeys(kiwi_, [this](uint64_t db, const Keys& keys) -> Status {
    KIWI_ASSIGN_OR_RETURN(const Keys extra, MissingKeys(source_, db, keys));
    return ComparePage(db, extra, kWholeAgainBytesMax);
  });
}

Status Comparison::ComparePage(uint64_t db, const Keys& keys, uint64_t whole_bytes_max) {
  KIWI_ASSIGN_OR_RETURN(const Replies sizes, AskForEachKey(kiwi_, db, {"MEMORY", "USAGE"}, keys));
  Keys small;
  for (size_t i = 0; i < keys.size(); ++i) {
    if (std::cmp_less_equal(sizes[i].number(), whole_bytes_max)) {
      small.push_back(keys[i]);
    } else {
      KIWI_RETURN_IF_ERROR(CompareOutline(db, keys[i]));
    }
  }
  KIWI_RETURN_IF_ERROR(CompareValues(db, small));
  return EndPage(keys.size());
}

Status Comparison::CompareValues(uint64_t db, const Keys& keys) {
  if (keys.empty()) return {};
  KIWI_ASSIGN_OR_RETURN(const auto theirs, ReadKeyStates(source_, db, keys, options_.reads));
  KIWI_ASSIGN_OR_RETURN(auto ours, ReadKeyStates(kiwi_, db, keys));
  for (size_t i = 0; i < keys.size(); ++i) {
    const DbKey key = {db, keys[i]};
    KIWI_ASSIGN_OR_RETURN(std::string difference, Judge(key, theirs[i], std::move(ours[i])));
    if (!theirs[i].unreadable.empty()) {
      ReportKey(key, difference);
    } else if (!difference.empty()) {
      suspects_[key] = std::move(difference);
    }
  }
  return {};
}

// Outlines can differ although the values are equal, because servers disagree on whether a hash's
// length includes its expired fields. So only the values can prove a difference.
Status Comparison::CompareOutline(uint64_t db, const std::string& key) {
  KIWI_ASSIGN_OR_RETURN(const KeyState theirs, ReadOutline(source_, db, key, clock_));
  KIWI_ASSIGN_OR_RETURN(KeyState ours, ReadOutline(kiwi_, db, key, clock_));
  KIWI_ASSIGN_OR_RETURN(const std::string difference, Judge({db, key}, theirs, std::move(ours)));
  if (difference.empty()) return {};
  if (last_) return CompareValues(db, {key});
  changed_->Add(db, key);
  return {};
}

// Before Redis 7.0, the source replicates relative TTLs, so keys in Kiwi would expire late by the
// import's lag. That is corrected here. If the key has changed on the source meanwhile, the
// correction may be wrong, but then the next round repeats it.
Result<std::string> Comparison::Judge(const DbKey& key, const KeyState& theirs, KeyState ours) {
  const bool old_source = options_.reads.durations;
  if (old_source && theirs.expires_at_ms != 0 && ours.expires_at_ms != 0 &&
      std::abs(ours.expires_at_ms - theirs.expires_at_ms) > kExpiryToleranceMs / 2) {
    ours.expires_at_ms = theirs.expires_at_ms;
    KIWI_RETURN_IF_ERROR(kiwi_->Send(RequestOf(
        key.first, key.second, {"PEXPIREAT", key.second, std::to_string(theirs.expires_at_ms)})));
  }
  return Difference(theirs, ours, clock_->WallMs(), {.old_source = old_source});
}

Status Comparison::CompareLibraries() {
  KIWI_ASSIGN_OR_RETURN(Libraries ours, FunctionLibraries(kiwi_, "Kiwi"));
  Libraries extra = ours;
  KIWI_RETURN_IF_ERROR(source_->ForEachPart([&](Queryable* part) -> Status {
    KIWI_ASSIGN_OR_RETURN(const Libraries theirs, FunctionLibraries(part, "the source"));
    for (const auto& [name, code] : theirs) {
      if (ours[name] != code) report_->Miss("the library " + name, "Kiwi lacks this version of it");
      extra.erase(name);
    }
    return {};
  }));
  for (const auto& [name, code] : extra) report_->Miss("the library " + name, "only Kiwi has it");
  return {};
}

Status Comparison::EndPage(size_t keys) {
  constexpr int64_t kShowNs = 5'000'000'000;
  read_keys_ += keys;
  if (const int64_t now_ns = clock_->MonotonicNs(); now_ns - shown_ns_ >= kShowNs) {
    shown_ns_ = now_ns;
    PrintNote(fmt::format("comparing: {} keys so far", read_keys_));
  }
  return last_ ? Status() : options_.step();
}

void Comparison::ReportKey(const DbKey& key, const std::string& difference) {
  if (reported_.insert(key).second) report_->Miss(KeyName(key.first, key.second), difference);
}

}  // namespace kiwi::ctl
