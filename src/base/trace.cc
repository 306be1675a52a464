#include "base/trace.h"

#include <algorithm>
#include <deque>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/random.h"
#include "base/span.h"

namespace kiwi {
namespace {

constexpr size_t kTraceLinesMax = 8192;
constexpr size_t kTraceTextMax = 512;  // limits all retained lines to a few megabytes
constexpr int kLoggedStagesMax = 200;  // per second

thread_local const std::string* t_trace = nullptr;

class TraceStore {
 public:
  void Add(std::string_view id, std::string_view module, std::string_view text) KIWI_EXCLUDES(mu_) {
    Kept kept{.id = std::string(id),
              .line = {.unix_us = SystemClock().WallUs(),
                       .module = module,
                       .text = std::string(text.substr(0, kTraceTextMax))}};
    MutexLock lock(mu_);
    if (lines_.size() == kTraceLinesMax) lines_.pop_front();
    lines_.push_back(std::move(kept));
  }

  std::vector<TraceLine> Find(std::string_view id) const KIWI_EXCLUDES(mu_) {
    std::vector<TraceLine> found;
    MutexLock lock(mu_);
    for (const Kept& kept : lines_) {
      if (kept.id == id) found.push_back(kept.line);
    }
    return found;
  }

  bool MayLog() KIWI_EXCLUDES(mu_) {
    const int64_t second = SystemClock().MonotonicNs() / 1'000'000'000;
    MutexLock lock(mu_);
    if (std::exchange(second_, second) != second) logged_ = 0;
    return ++logged_ <= kLoggedStagesMax;
  }

 private:
  struct Kept {
    std::string id;
    TraceLine line;
  };
  mutable Mutex mu_;
  std::deque<Kept> lines_ KIWI_GUARDED_BY(mu_);
  int64_t second_ KIWI_GUARDED_BY(mu_) = 0;
  int logged_ KIWI_GUARDED_BY(mu_) = 0;  // in this second
};

TraceStore& Traces() {
  static auto* const store = new TraceStore;
  return *store;
}

}  // namespace

bool IsTraceId(std::string_view id) {
  const auto fits = [](char c) {
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
           std::string_view("-_.:").find(c) != std::string_view::npos;
  };
  return !id.empty() && id.size() <= kTraceIdBytesMax && std::all_of(id.begin(), id.end(), fits);
}

std::string RandomTraceId() { return fmt::format("{:016x}", EntropySeed()); }

void TraceScope::Begin(const TraceId& id) {
  id_ = id;
  before_ = std::exchange(t_trace, id_.get());
}

void TraceScope::Leave() {
  t_trace = before_;
  id_ = nullptr;
}

const std::string* TraceScope::Current() { return t_trace; }

void LogTraceStage(size_t module, std::string_view id, std::string line) {
  if (Spans().enabled() && ParseTraceParent(id)) return;
  KeepTraceLine(id, kLogModules[module], line);
  if (!LogEnabled(module, LogLevel::kInfo) || !Traces().MayLog()) return;
  line.append(" trace=").append(id);
  // The line already has the id.
  const std::string* const before = std::exchange(t_trace, nullptr);
  LogLine(module, LogLevel::kInfo, std::move(line));
  t_trace = before;
}

void KeepTraceLine(std::string_view id, std::string_view module, std::string_view text) {
  Traces().Add(id, module, text);
}

std::vector<TraceLine> FindTrace(std::string_view id) { return Traces().Find(id); }

}  // namespace kiwi
