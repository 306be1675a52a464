#include "storage/fs/file_faults.h"

#include <algorithm>
#include <charconv>
#include <utility>

namespace kiwi::storage {

bool FileFaults::Window::Take() {
  if (all) return true;
  if (first > 1) {
    --first;
    return false;
  }
  if (count == 0) return false;
  --count;
  return true;
}

void FileFaults::OnlyPathsWith(std::string text) {
  MutexLock lock(mu_);
  paths_ = std::move(text);
}

void FileFaults::FailSync(uint64_t nth, uint64_t count) {
  MutexLock lock(mu_);
  fail_ = {nth, nth == 0 ? 0 : count, false};
  Changed();
}

void FileFaults::FailAllSyncs(bool on) {
  MutexLock lock(mu_);
  fail_ = {0, 0, on};
  Changed();
}

void FileFaults::LieAboutSync(uint64_t nth) {
  MutexLock lock(mu_);
  lie_ = {nth, nth == 0 ? 0u : 1u, false};
  Changed();
}

void FileFaults::LieAboutAllSyncs(bool on) {
  MutexLock lock(mu_);
  lie_ = {0, 0, on};
  Changed();
}

void FileFaults::LimitSpace(uint64_t bytes_left) {
  MutexLock lock(mu_);
  space_limited_ = true;
  space_left_ = bytes_left;
  Changed();
}

void FileFaults::UnlimitSpace() {
  MutexLock lock(mu_);
  space_limited_ = false;
  Changed();
}

void FileFaults::SlowSyncs(std::chrono::milliseconds delay) {
  MutexLock lock(mu_);
  sync_delay_ = delay;
  Changed();
}

void FileFaults::SlowReads(std::chrono::milliseconds delay) {
  MutexLock lock(mu_);
  read_delay_ = delay;
  Changed();
}

void FileFaults::FlipReadBits(uint64_t one_in) {
  MutexLock lock(mu_);
  flip_one_in_ = one_in;
  Changed();
}

void FileFaults::Clear() {
  MutexLock lock(mu_);
  paths_.clear();
  fail_ = lie_ = {};
  space_limited_ = false;
  sync_delay_ = read_delay_ = std::chrono::milliseconds(0);
  flip_one_in_ = 0;
  Changed();
}

Status FileFaults::Set(std::string_view fault, std::string_view value) {
  uint64_t number = 0;
  const auto parsed = std::from_chars(value.data(), value.data() + value.size(), number);
  const bool is_number = parsed.ec == std::errc() && parsed.ptr == value.data() + value.size();
  const bool off = value == "off" || value.empty();
  const auto wrong = [&] {
    return Status(
        StatusCode::kInvalidArgument,
        "'" + std::string(value) + "' is not a number, as needed for " + std::string(fault));
  };
  if (fault == "clear") {
    Clear();
    return {};
  }
  if (fault == "paths") {
    OnlyPathsWith(off ? "" : std::string(value));
    return {};
  }
  if (!off && !is_number) return wrong();
  if (fault == "fail-sync") {
    FailSync(number);
  } else if (fault == "fail-all-syncs") {
    FailAllSyncs(number != 0);
  } else if (fault == "lie-sync") {
    LieAboutSync(number);
  } else if (fault == "lie-all-syncs") {
    LieAboutAllSyncs(number != 0);
  } else if (fault == "space-left") {
    if (off) {
      UnlimitSpace();
    } else {
      LimitSpace(number);
    }
  } else if (fault == "slow-sync-ms") {
    SlowSyncs(std::chrono::milliseconds(std::min<uint64_t>(number, 60000)));
  } else if (fault == "slow-read-ms") {
    SlowReads(std::chrono::milliseconds(std::min<uint64_t>(number, 60000)));
  } else if (fault == "flip-reads") {
    FlipReadBits(number);
  } else {
    return {StatusCode::kInvalidArgument,
            "unknown fault '" + std::string(fault) +
                "'; known: fail-sync, fail-all-syncs, lie-sync, lie-all-syncs, space-left, "
                "slow-sync-ms, slow-read-ms, flip-reads, paths, clear"};
  }
  return {};
}

uint64_t FileFaults::syncs() const {
  MutexLock lock(mu_);
  return syncs_;
}

bool FileFaults::Concerns(std::string_view path) const {
  return path.find(paths_) != std::string_view::npos;
}

void FileFaults::Changed() {
  active_ = fail_.open() || lie_.open() || space_limited_ || sync_delay_.count() != 0 ||
            read_delay_.count() != 0 || flip_one_in_ != 0;
  changed_.NotifyAll();
}

void FileFaults::Await(const std::chrono::milliseconds& delay) {
  const auto begin = std::chrono::steady_clock::now();
  for (auto now = begin; now < begin + delay; now = std::chrono::steady_clock::now())
    changed_.WaitFor(mu_, begin + delay - now);
}

FileFaults::SyncOutcome FileFaults::BeforeSync(std::string_view path) {
  MutexLock lock(mu_);
  if (!Concerns(path)) return SyncOutcome::kDone;
  ++syncs_;
  SyncOutcome outcome = SyncOutcome::kDone;
  if (fail_.Take()) {
    outcome = SyncOutcome::kFails;
  } else if (lie_.Take()) {
    outcome = SyncOutcome::kLies;
  }
  if (outcome != SyncOutcome::kDone) Changed();
  Await(sync_delay_);
  return outcome;
}

uint64_t FileFaults::SpaceLeftOf(uint64_t free_bytes) const {
  MutexLock lock(mu_);
  return space_limited_ ? std::min(free_bytes, space_left_) : free_bytes;
}

uint64_t FileFaults::TakeSpace(uint64_t bytes) {
  MutexLock lock(mu_);
  if (!space_limited_) return bytes;
  const uint64_t fits = std::min(bytes, space_left_);
  space_left_ -= fits;
  return fits;
}

void FileFaults::BeforeRead(std::string_view path, bool cold) {
  MutexLock lock(mu_);
  if (!Concerns(path)) return;
  Await(read_delay_);
  if (cold) Await(sync_delay_);
}

void FileFaults::AfterRead(std::string_view path, char* bytes, size_t size) {
  MutexLock lock(mu_);
  if (flip_one_in_ == 0 || size == 0 || !Concerns(path) || !random_.OneIn(flip_one_in_)) return;
  bytes[random_.Below(size)] ^= static_cast<char>(1u << random_.Below(8));
}

// --- real files ---

FileFaults& DiskFaults() {
  // Never destroyed, because the threads of a storage engine may outlive main().
  static FileFaults& faults = *new FileFaults(/*seed=*/1);
  return faults;
}

Status InjectIntoSync(std::string_view path) {
  FileFaults& faults = DiskFaults();
  if (!faults.active() || faults.BeforeSync(path) != FileFaults::SyncOutcome::kFails) return {};
  return {StatusCode::kIo, "cannot sync " + std::string(path) + ": Input/output error (injected)"};
}

Status InjectIntoGrowth(std::string_view path, uint64_t bytes) {
  FileFaults& faults = DiskFaults();
  if (!faults.active() || faults.TakeSpace(bytes) == bytes) return {};
  return {StatusCode::kNoSpace,
          "cannot write " + std::string(path) + ": No space left on device (injected)"};
}

void InjectIntoRead(std::string_view path, bool cold) {
  if (FileFaults& faults = DiskFaults(); faults.active()) faults.BeforeRead(path, cold);
}

}  // namespace kiwi::storage
