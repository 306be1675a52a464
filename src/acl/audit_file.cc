#include "acl/audit_file.h"

#include <algorithm>
#include <chrono>
#include <utility>

#include "base/clock.h"
#include "base/log.h"
#include "base/log_file.h"
#include "base/mutex.h"
#include "base/thread.h"

namespace kiwi::acl {
namespace {

// Clients without a login may cause a burst of lines, and then one line in each interval.
constexpr int64_t kStrangerBurst = 1000;
constexpr int64_t kStrangerIntervalNs = 100'000'000;
// The interval at which the writer syncs the file and reports losses.
constexpr int64_t kAuditSyncNs = 1'000'000'000;
constexpr int64_t kAuditStopNs = 2'000'000'000;
// The writer pauses between two rounds, so that callers need not wake it.
constexpr std::chrono::milliseconds kAuditPause(20);

}  // namespace

class AuditFile::Queue {
 public:
  Queue(std::unique_ptr<LogFile> file, size_t bytes_max, DescribeLoss describe_loss)
      : bytes_max_(bytes_max), file_(std::move(file)), describe_loss_(std::move(describe_loss)) {}

  void Add(std::string_view line, AuditClass line_class) KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    if (line_class == AuditClass::kStranger && !AdmitStranger()) {
      ++stats_.lost_by_rate;
    } else if (stats_.queued_bytes + line.size() > bytes_max_ >> static_cast<int>(line_class)) {
      ++stats_.lost_by_overflow;
    } else {
      added_.append(line);
      stats_.queued_bytes += line.size();
    }
  }

  AuditStats stats() const KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    return stats_;
  }

  // Runs the writer until it is stopped and has written everything, or has given up.
  void Run() KIWI_EXCLUDES(mu_) {
    int64_t sync_due_ns = 0;
    for (bool done = false; !done;) {
      const int64_t stop_by_ns = Pause();
      const int64_t now_ns = SystemClock().MonotonicNs();
      const bool syncs = stop_by_ns != 0 || now_ns >= sync_due_ns;
      if (syncs) sync_due_ns = now_ns + kAuditSyncNs;
      const bool complete = WriteRound(syncs);
      done = stop_by_ns != 0 && (complete || now_ns >= stop_by_ns);
    }
    MutexLock lock(mu_);
    ended_ = true;
    changed_.NotifyAll();
  }

  // Returns false if the writer has not ended in time.
  bool Stop() KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    const int64_t now_ns = SystemClock().MonotonicNs();
    stop_by_ns_ = now_ns + kAuditStopNs / 2;
    changed_.NotifyAll();
    while (!ended_ && SystemClock().MonotonicNs() < now_ns + kAuditStopNs)
      changed_.WaitFor(mu_, kAuditPause);
    return ended_;
  }

 private:
  bool AdmitStranger() KIWI_REQUIRES(mu_) {
    const int64_t now_ns = SystemClock().MonotonicNs();
    if (strangers_paid_ns_ - now_ns >= kStrangerBurst * kStrangerIntervalNs) return false;
    strangers_paid_ns_ = std::max(strangers_paid_ns_, now_ns) + kStrangerIntervalNs;
    return true;
  }

  // Returns the time at which the writer gives up, or 0 if it has not been stopped.
  int64_t Pause() KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    changed_.WaitFor(mu_, kAuditPause);
    return stop_by_ns_;
  }

  // Returns true if no line that was added before the call remains.
  bool WriteRound(bool syncs) KIWI_EXCLUDES(mu_) {
    if (!taken_.empty() && !WriteTaken()) return false;
    Take(/*with_losses=*/syncs);
    // Even an empty write reopens the path, which releases a file that was rotated or deleted.
    if ((syncs || !taken_.empty()) && !WriteTaken()) return false;
    if (syncs && !file_->Sync()) NoteError();
    return true;
  }

  void Take(bool with_losses) KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    const auto report = [this](std::string_view reason, uint64_t lost, uint64_t* reported) {
      const uint64_t count = lost - std::exchange(*reported, lost);
      return count == 0 ? std::string() : describe_loss_(reason, count);
    };
    taken_ = std::exchange(added_, {});
    if (!with_losses) return;
    taken_ += report("overflow", stats_.lost_by_overflow, &reported_.lost_by_overflow);
    taken_ += report("rate", stats_.lost_by_rate, &reported_.lost_by_rate);
    stats_.queued_bytes = taken_.size();
  }

  bool WriteTaken() KIWI_EXCLUDES(mu_) {
    const std::string_view written(taken_.data(), file_->WriteLines(taken_));
    const auto lines = static_cast<uint64_t>(std::ranges::count(written, '\n'));
    taken_.erase(0, written.size());
    if (!taken_.empty()) NoteError();
    MutexLock lock(mu_);
    stats_.written_lines += lines;
    stats_.queued_bytes -= written.size();
    return taken_.empty();
  }

  void NoteError() KIWI_EXCLUDES(mu_) {
    if (warnings_.Due()) KIWI_LOG(kWarn, "cannot write the audit log, check its disk and its path");
    MutexLock lock(mu_);
    ++stats_.write_errors;
  }

  const size_t bytes_max_;

  // Used only by the writer.
  const std::unique_ptr<LogFile> file_;
  const DescribeLoss describe_loss_;
  std::string taken_;
  AuditStats reported_;
  LogLimiter warnings_{60'000};

  mutable Mutex mu_;
  CondVar changed_;
  std::string added_ KIWI_GUARDED_BY(mu_);
  AuditStats stats_ KIWI_GUARDED_BY(mu_);
  // The time from which a full burst is allowed again.
  int64_t strangers_paid_ns_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t stop_by_ns_ KIWI_GUARDED_BY(mu_) = 0;
  bool ended_ KIWI_GUARDED_BY(mu_) = false;
};

Result<std::unique_ptr<AuditFile>> AuditFile::Open(const std::string& path, size_t queue_bytes,
                                                   DescribeLoss describe_loss) {
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<LogFile> file, LogFile::Open(path, 0600));
  auto queue = std::make_shared<Queue>(std::move(file), queue_bytes, std::move(describe_loss));
  std::unique_ptr<AuditFile> audit(new AuditFile(queue));
  KIWI_RETURN_IF_ERROR(StartThread("kiwi-audit", &audit->writer_, [queue] { queue->Run(); }));
  return audit;
}

AuditFile::~AuditFile() {
  if (!writer_.joinable()) return;
  queue_->Stop() ? writer_.join() : writer_.detach();
  if (const uint64_t bytes = stats().queued_bytes; bytes != 0)
    KIWI_LOG(kWarn, "stopping without the end of the audit log lost_bytes={}", bytes);
}

void AuditFile::Add(std::string_view line, AuditClass line_class) { queue_->Add(line, line_class); }

AuditStats AuditFile::stats() const { return queue_->stats(); }

}  // namespace kiwi::acl
