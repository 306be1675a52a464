#include "request/apply_watch.h"

#include <execinfo.h>
#include <fcntl.h>
#include <pthread.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <chrono>
#include <cstring>
#include <memory>
#include <mutex>
#include <utility>

#include "base/clock.h"
#include "base/coding.h"
#include "base/hash.h"
#include "base/log.h"
#include "storage/fs/filesystem.h"

namespace kiwi::request {
namespace {

constexpr int64_t kLookMs = 100;
constexpr int64_t kStallMs = 1000;
constexpr int64_t kStallLogIntervalMsMax = 60'000;
// A record counts as deadlocked if it uses no CPU time for this long. The limit is kDiskWaitFactor
// times higher while the record may be waiting for the disk.
constexpr int64_t kBlockedMsMax = 10'000;
constexpr int64_t kDiskWaitFactor = 30;
constexpr int64_t kLooksPerFileRetry = 50;
constexpr uint32_t kDoublingsMax = 10;

constexpr std::array kFatalSignals = {SIGSEGV, SIGBUS, SIGILL, SIGFPE, SIGTRAP, SIGABRT};
std::array<struct sigaction, NSIG> g_previous_actions;

int HangSignal() { return SIGRTMIN; }

// Points to the watch while this thread applies an entry. It is thread-local, so that a crash on
// another thread is not blamed on the record.
thread_local ApplyWatch* t_applying = nullptr;

constexpr off_t kMarkFileBytes = 114;

// Encodes the mark file without allocating, for signal handlers.
class MarkBytes {
 public:
  template <typename... Fields>
  explicit MarkBytes(const Fields&... fields) {
    size_ =
        datadir::kApplyMarkFormat.magic.copy(bytes_.data(), datadir::kApplyMarkFormat.magic.size());
    Put(datadir::kApplyMarkFormat.version);
    (Put(fields), ...);
    static_assert(datadir::kApplyMarkFormat.magic.size() + 1 + (sizeof(Fields) + ...) +
                      sizeof(uint32_t) ==
                  kMarkFileBytes);
    Put(ExtendCrc32c(0, view()));
  }
  std::string_view view() const { return {bytes_.data(), size_}; }

 private:
  template <typename Field>
  void Put(const Field& field) {
    std::memcpy(bytes_.data() + size_, &field, sizeof(field));
    size_ += sizeof(field);
  }

  std::array<char, kMarkFileBytes> bytes_{};
  size_t size_ = 0;
};

// A short string that is formatted without allocating, for use in signal handlers.
class ShortText {
 public:
  template <typename... Values>
  explicit ShortText(fmt::format_string<Values...> format, Values&&... values) {
    size_ = fmt::format_to_n(bytes_.data(), bytes_.size(), format, std::forward<Values>(values)...)
                .size;
  }
  std::string_view view() const { return {bytes_.data(), std::min(size_, bytes_.size())}; }

 private:
  std::array<char, 256> bytes_{};
  size_t size_ = 0;
};

ShortText NameRecord(raft::RecordPosition position, std::string_view name) {
  return ShortText("position={}:{} command={}", position.index, position.record, name);
}

// Ignores errors, because the text is only a diagnostic.
void WriteBestEffort(int fd, std::string_view text) {
  [[maybe_unused]] const ssize_t written = write(fd, text.data(), text.size());
}

// Gives the calling thread an alternate signal stack, so that handlers can run after a stack
// overflow.
class SignalStack {
 public:
  SignalStack() {
    stack_t present{};
    // Keep an existing signal stack, such as that of a sanitizer.
    if (sigaltstack(nullptr, &present) != 0 || (present.ss_flags & SS_DISABLE) == 0) return;
    bytes_ = std::make_unique_for_overwrite<char[]>(kBytes);
    const stack_t own{.ss_sp = bytes_.get(), .ss_flags = 0, .ss_size = kBytes};
    sigaltstack(&own, nullptr);
  }
  ~SignalStack() {
    const stack_t none{.ss_sp = nullptr, .ss_flags = SS_DISABLE, .ss_size = 0};
    if (bytes_ != nullptr) sigaltstack(&none, nullptr);
  }
  SignalStack(const SignalStack&) = delete;
  SignalStack& operator=(const SignalStack&) = delete;

 private:
  static constexpr size_t kBytes = 64 << 10;
  std::unique_ptr<char[]> bytes_;
};

struct ApplyingThread {
  ApplyingThread() { pthread_getcpuclockid(pthread_self(), &clock); }

  const SignalStack stack;
  const pid_t id = gettid();
  clockid_t clock = 0;
};

int64_t ProcessorNs(clockid_t clock) {
  timespec time{};
  clock_gettime(clock, &time);
  return time.tv_sec * 1'000'000'000 + time.tv_nsec;
}

// Prints a backtrace, because a restart through exec leaves no core dump.
void WriteBacktrace() {
  std::array<void*, 32> frames{};
  backtrace_symbols_fd(frames.data(), backtrace(frames.data(), frames.size()), STDERR_FILENO);
}

}  // namespace

ApplyWatch::~ApplyWatch() {
  Stop();
  MutexLock lock(file_mu_);
  if (fd_ >= 0) close(fd_);
}

raft::ApplyMark ApplyWatch::Open(const std::string& dir, uint64_t disk_id,
                                 raft::LogIndex last_index) {
  dir_ = dir;
  disk_id_ = disk_id;
  last_run_ = datadir::ReadApplyMark(dir, disk_id);
  replay_end_ = last_index;
  trace_end_ = last_run_.replaying ? last_index : 0;
  if (const raft::ApplyMark& mark = last_run_.mark; mark.failures != 0) {
    KIWI_LOG(kError, "the last run ended while it applied a command {} failures={} action={}",
             last_run_.Describe(), mark.failures, mark.stuck ? "hold" : "retry");
  }
  return last_run_.mark;
}

void ApplyWatch::Start(std::function<Probe()> probe, std::vector<std::string> restart_args) {
  probe_ = probe ? std::move(probe) : [] { return Probe(); };
  restart_args_ = std::move(restart_args);
  for (std::string& arg : restart_args_) restart_argv_.push_back(arg.data());
  restart_argv_.push_back(nullptr);
  restarts_ = !restart_args_.empty();

  static std::once_flag installed;
  std::call_once(installed, [] {
    void* frame = nullptr;
    // Call backtrace once now: its first call loads a library, which is unsafe in a signal handler.
    backtrace(&frame, 1);
    struct sigaction action{};
    action.sa_sigaction = OnSignal;
    action.sa_flags = SA_SIGINFO | SA_ONSTACK | SA_RESTART;
    // The signal mask survives exec, so without SA_NODEFER the restarted process would have this
    // signal blocked.
    action.sa_flags |= SA_NODEFER;
    for (const int number : kFatalSignals) {
      sigaction(number, &action, &g_previous_actions[static_cast<size_t>(number)]);
    }
    sigaction(HangSignal(), &action, nullptr);
  });

  if (const Status s = thread_.StartLoop("kiwi-watch", [this] { Run(); }); !s.ok())
    KIWI_LOG(kWarn, "cannot watch for commands that hang error=\"{}\"", s.message());
}

// --- the mark file ---

Status ApplyWatch::Store(const raft::MarkRule& rule) {
  if (dir_.empty()) return {};
  MutexLock lock(file_mu_);
  rule_ = rule;
  Status status = OpenAndSync();
  // If the mark could not be written, try to remove the mark file and continue. A stale file could
  // falsely prove that a record was never applied, whereas a missing one only keeps this node from
  // skipping poison records.
  if (status.ok() || rule.idle.proof || !datadir::RemoveApplyMark(dir_).ok()) return status;
  KIWI_LOG(kWarn, "this node cannot mark a record that stops it error=\"{}\"", status.message());
  file_missing_ = true;
  return {};
}

Status ApplyWatch::OpenAndSync() {
  const std::string path = dir_ + "/" + datadir::kApplyMarkFileName;
  const bool opens = fd_ < 0;
  if (opens) fd_ = open(path.c_str(), O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
  if (Write(rule_.idle, last_run_.command) && ftruncate(fd_, kMarkFileBytes) == 0 &&
      fdatasync(fd_) == 0 && (!opens || storage::SyncDirectory(dir_).ok())) {
    file_missing_ = false;
    return {};
  }
  const int error = errno;
  if (fd_ >= 0) close(std::exchange(fd_, -1));
  return {StatusCode::kIo, "cannot write " + path + ": " + std::strerror(error)};
}

bool ApplyWatch::Write(const raft::ApplyMark& mark, std::string_view command) const {
  if (fd_ < 0) return false;
  const uint8_t flags = (mark.stuck ? datadir::kMarkStuck : 0) |
                        (mark.proof ? datadir::kMarkProof : 0) |
                        (replaying_ ? datadir::kMarkReplaying : 0);
  datadir::MarkedCommandName name{};
  if (mark.failures != 0) command.copy(name.data(), name.size());
  const MarkBytes bytes(disk_id_, mark.position.index, mark.position.record, mark.term,
                        mark.poison_skip_index, mark.poison_skip_term, mark.failures, flags, name);
  return pwrite(fd_, bytes.view().data(), bytes.view().size(), 0) == std::ssize(bytes.view());
}

// Does not sync the file, because an advance mark must survive only a crash of the process, not of
// the machine.
void ApplyWatch::Mark(const Sample& sample) {
  MutexLock lock(file_mu_);
  if (sample.name == nullptr) {
    Write(rule_.idle, last_run_.command);
  } else {
    Write(rule_.Failure(sample.position, sample.term, /*certain=*/false), sample.name);
  }
}

// --- the applying thread ---

void ApplyWatch::BeginEntry(raft::LogIndex index, raft::Term term) {
  thread_local const ApplyingThread thread;
  thread_id_.store(thread.id, std::memory_order_relaxed);
  thread_clock_.store(thread.clock, std::memory_order_relaxed);
  index_.store(index, std::memory_order_relaxed);
  term_.store(term, std::memory_order_relaxed);
  tracing_ = index <= trace_end_;
  t_applying = this;
}

void ApplyWatch::EndEntry() {
  t_applying = nullptr;
  if (tracing_) Mark({});
}

ApplyWatch::Suspension::Suspension()
    : name_(t_applying != nullptr ? t_applying->name_.exchange(nullptr) : nullptr) {}

ApplyWatch::Suspension::~Suspension() {
  if (name_ != nullptr) t_applying->name_ = name_;
}

// Handles fatal signals and the watchdog's hang signal. Failed checks and uncaught exceptions, such
// as bad_alloc, arrive here as SIGABRT.
void ApplyWatch::OnSignal(int number, siginfo_t* info, void* /*context*/) {
  ApplyWatch* const watch = t_applying;
  const Sample sample = watch != nullptr ? watch->TakeSample() : Sample();
  const bool hang = number == HangSignal();
  // Ignore the watchdog's signal if the hung record finished before the signal arrived.
  if (hang && (sample.name == nullptr || sample.position.index != watch->hung_index_ ||
               sample.position.record != watch->hung_record_)) {
    return;
  }
  // Clear this first, so that a second crash inside this handler just ends the process.
  t_applying = nullptr;
  if (watch != nullptr) {
    const ShortText where = sample.name != nullptr
                                ? NameRecord(sample.position, sample.name)
                                : ShortText("index={}, between commands", sample.position.index);
    const ShortText what = hang ? ShortText("hung") : ShortText("crashed");
    WriteBestEffort(STDERR_FILENO, ShortText("{} while applying the log signal={} {}\n",
                                             what.view(), number, where.view())
                                       .view());
    if (sample.name != nullptr) watch->Fail(sample);
  }
  if (hang) _exit(1);
  // Pass the signal on to the previous handler, which writes the core dump or a sanitizer's report.
  // A hardware fault recurs when this handler returns; other signals must be raised again.
  sigaction(number, &g_previous_actions[static_cast<size_t>(number)], nullptr);
  if (info->si_code <= 0 || number == SIGTRAP) raise(number);
}

void ApplyWatch::Fail(const Sample& sample) {
  file_mu_.Lock();
  const bool marked =
      Write(rule_.Failure(sample.position, sample.term, /*certain=*/true), sample.name);
  WriteBacktrace();
  // Restart only if the mark was written. Without it, the next run would fail in the same way.
  if (marked && restarts_) execv("/proc/self/exe", restart_argv_.data());
}

// --- the watchdog ---

// Reads the applier's position without a lock. The result may mix the fields of two records, so the
// watchdog acts only when two consecutive samples are equal.
ApplyWatch::Sample ApplyWatch::TakeSample() const {
  const char* const name = name_.load(std::memory_order_acquire);
  return {.position = {.index = index_.load(std::memory_order_relaxed),
                       .record = record_.load(std::memory_order_relaxed)},
          .term = term_.load(std::memory_order_relaxed),
          .name = name};
}

void ApplyWatch::Run() {
  bool replaying = true;
  int64_t looks = 0;
  for (Sample last; Pause();) {
    if (++looks % kLooksPerFileRetry == 0 && file_missing_) {
      MutexLock lock(file_mu_);
      (void)OpenAndSync();
    }
    if (replaying && probe_().applied >= replay_end_) {
      replaying = false;
      MutexLock lock(file_mu_);
      replaying_ = false;
      Write(rule_.idle, last_run_.command);
    }
    const Sample sample = TakeSample();
    if (std::exchange(last, sample) == sample && sample.name != nullptr) Follow(sample);
  }
}

// Detects a hang by CPU time and by the number of samples, not by wall time. So neither a busy
// machine nor a paused process looks like a hang.
void ApplyWatch::Follow(const Sample& sample) {
  const bool traced = sample.position.index <= trace_end_;
  if (!traced) Mark(sample);
  const std::string command(NameRecord(sample.position, sample.name).view());
  // Each restart doubles the limits, so a record that is only slow on this machine eventually
  // finishes.
  const uint32_t failures =
      sample.position == last_run_.mark.position ? last_run_.mark.failures : 0;
  const int64_t patience = int64_t{1} << std::min(std::max(failures, 1u) - 1, kDoublingsMax);
  const int64_t since_ns = SystemClock().MonotonicNs();
  const clockid_t clock = thread_clock_;
  const int64_t begin_ns = ProcessorNs(clock);
  int64_t used_ns = 0;
  int64_t blocked_ms = 0;
  for (int64_t log_at_ms = kStallMs; Pause() && TakeSample() == sample;) {
    const Probe probe = probe_();
    const int64_t before_ns = std::exchange(used_ns, ProcessorNs(clock) - begin_ns);
    const int64_t look_ms = probe.writes_checkpoint ? kLookMs / kDiskWaitFactor : kLookMs;
    blocked_ms = used_ns == before_ns ? blocked_ms + look_ms : 0;
    const bool hangs = used_ns / 1'000'000 / patience > probe.processor_ms_max ||
                       blocked_ms / patience > std::min(kBlockedMsMax, probe.processor_ms_max);
    if (hangs && restarts_) {
      hung_record_ = sample.position.record;
      hung_index_ = sample.position.index;
      tgkill(getpid(), thread_id_, HangSignal());
    }

    const int64_t ms = (SystemClock().MonotonicNs() - since_ns) / 1'000'000 + kLookMs;
    if (ms >= kStallMs) SetStall(Stall{.command = command, .ms = ms});
    if (ms < log_at_ms) continue;
    KIWI_LOG(kWarn, "a command holds up all writes {} running_ms={}", command, ms);
    log_at_ms = ms + std::min(ms, kStallLogIntervalMsMax);
  }
  SetStall(std::nullopt);
  if (!traced) Mark({});
}

bool ApplyWatch::Pause() { return thread_.Sleep(std::chrono::milliseconds(kLookMs)); }

void ApplyWatch::SetStall(std::optional<Stall> stall) {
  MutexLock lock(mu_);
  stall_ = std::move(stall);
}

std::optional<ApplyWatch::Stall> ApplyWatch::stall() const {
  MutexLock lock(mu_);
  return stall_;
}

}  // namespace kiwi::request
