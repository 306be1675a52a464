#include "raft/node/log_fetcher.h"

#include <algorithm>
#include <string>
#include <utility>

namespace kiwi::raft {
namespace {

// Reads of at least this many bytes from disk go to the fetcher's thread. The caller performs
// smaller ones itself. This must be well below CoreOptions::max_message_bytes. Otherwise the leader
// would read a lagging follower's whole window, one append at a time, under the core's lock.
constexpr uint64_t kLongRead = 256 << 10;
// A background read returns at most this many bytes, or one entry. That is a fraction of what the
// core lets the applier hold, so the core asks for the next entries while these are being applied.
constexpr uint64_t kFetchBytesMax = 2 << 20;
// Maximum number of queued reads. Each follower needs at most one, and so does the applier. A
// caller retries if the queue is full.
constexpr size_t kWantedMax = 16;

// Converts a kBusy error from the log into kIo. Otherwise the core would assume that a background
// read has started, and would wait for OnEntriesFetched.
Result<std::vector<Entry>> BusyIsIo(Result<std::vector<Entry>> entries) {
  if (entries.status().code() != StatusCode::kBusy) return entries;
  return Status(StatusCode::kIo, std::string(entries.status().message()));
}

}  // namespace

Status LogFetcher::Start(const std::function<void()>& fetched) {
  fetched_ = fetched;
  running_ = true;
  return thread_.Start();
}

void LogFetcher::Stop() {
  running_ = false;
  thread_.Stop();
}

Result<std::vector<Entry>> LogFetcher::Entries(LogIndex lo, LogIndex hi, uint64_t max_bytes) const {
  const Read read{lo, hi, max_bytes};
  if (!running_.load()) return ReadLog(read);
  if (log_->BytesOnDisk(lo, hi, max_bytes) < kLongRead) {
    if (auto entries = log_->TryEntries(lo, hi, max_bytes)) return BusyIsIo(*std::move(entries));
  }
  MutexLock lock(mu_);
  if (auto fetched = TakeFetched(read)) return *std::move(fetched);
  const auto same = [lo](const Read& other) { return other.lo == lo; };
  if (std::none_of(wanted_.begin(), wanted_.end(), same) && wanted_.size() < kWantedMax) {
    wanted_.push_back({lo, hi, std::min(max_bytes, kFetchBytesMax)});
    thread_.Post([this] { FetchNext(); });
  }
  return Status(StatusCode::kBusy, "the entries are still being read from disk");
}

Result<std::vector<Entry>> LogFetcher::ReadLog(const Read& read) const {
  return BusyIsIo(log_->Entries(read.lo, read.hi, read.max_bytes));
}

// Returns the result of the background read if it matches the request `read`, or else nullopt. The
// log may have changed meanwhile, so entries are returned only if their index and term still match
// the log.
std::optional<Result<std::vector<Entry>>> LogFetcher::TakeFetched(const Read& read) const {
  if (fetched_from_ != read.lo) return std::nullopt;
  // kUnavailable means that the log was truncated after the read was requested, so the result is
  // outdated.
  if (fetch_status_.code() == StatusCode::kUnavailable) return std::nullopt;
  if (!fetch_status_.ok()) return Result<std::vector<Entry>>(fetch_status_);
  std::vector<Entry> entries;
  uint64_t bytes = 0;
  for (const Entry& entry : fetched_entries_) {
    bytes += entry.bytes().size();
    if (entry.index >= read.hi || (!entries.empty() && bytes > read.max_bytes)) break;
    if (const Result<Term> term = log_->TermAt(entry.index); !term.ok() || *term != entry.term) {
      break;
    }
    entries.push_back(entry);
  }
  if (entries.empty()) return std::nullopt;
  return Result<std::vector<Entry>>(std::move(entries));
}

void LogFetcher::FetchNext() const {
  Read read;
  {
    MutexLock lock(mu_);
    read = wanted_.front();
  }
  Result<std::vector<Entry>> entries = ReadLog(read);
  {
    MutexLock lock(mu_);
    wanted_.pop_front();
    fetched_from_ = read.lo;
    fetch_status_ = entries.status();
    if (entries.ok()) fetched_entries_ = *std::move(entries);
  }
  fetched_();
  std::vector<Entry> done;  // Declared before the lock, so that it is freed after the unlock.
  MutexLock lock(mu_);
  fetched_from_ = 0;
  done.swap(fetched_entries_);
}

}  // namespace kiwi::raft
