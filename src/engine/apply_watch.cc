#include "engine/apply_watch.h"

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
#include "base/crash_note.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/memory_usage.h"
#include "base/runtime/runtime.h"
#include "commands/scripting/lua/heap.h"
#include "commands/scripting/script_call.h"
#include "storage/fs/filesystem.h"

namespace kiwi::engine {
namespace {

// A thread can fill about 50 MB of new memory between two samples.
constexpr int64_t kLookMs = 25;
constexpr int64_t kIdleLookMs = 1000;
// A record is marked in advance once it has run this long, or has grown the process by this much.
constexpr int64_t kSlowMs = 200;
constexpr uint64_t kGrownBytes = 16 << 20;
constexpr int64_t kStallMs = 1000;
constexpr int64_t kStallLogIntervalMsMax = 60'000;
// A record counts as deadlocked if it uses no CPU time for this long. The limit is kDiskWaitFactor
// times higher while the record may be waiting for the disk.
constexpr int64_t kBlockedMsMax = 10'000;
constexpr int64_t kDiskWaitFactor = 30;
constexpr int64_t kLooksPerFileRetry = 5000 / kLookMs;
constexpr uint32_t kDoublingsMax = 10;

// No correct record needs more memory than the sum of these allowances, apart from the buffers of
// clients: a fixed minimum, a multiple of its growth budget, a multiple of its input and of the
// data, and room for Lua's heap and buffers. The factor for data is large, because a command such
// as SORT unpacks elements of two bytes.
constexpr double kRecordBytesMin = 64 << 20;
constexpr double kBytesPerGrowthByte = 2;
constexpr uint64_t kBytesPerDataByte = 100;
constexpr uint64_t kScriptBytes = 4 * lua::Heap::kBytes;

constexpr std::array kFatalSignals = {SIGSEGV, SIGBUS, SIGILL, SIGFPE, SIGTRAP, SIGABRT};
std::array<struct sigaction, NSIG> g_previous_actions;

int VerdictSignal() { return SIGRTMIN; }

// Points to the watch while this thread applies an entry. It is thread-local, so that a crash on
// another thread is not blamed on the record.
thread_local ApplyWatch* t_applying = nullptr;

constexpr off_t kMarkFileBytes = 134;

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

// Returns true if a record that has grown the process by `grown_bytes` is about to bring it to the
// kernel's OOM killer. A record is not to blame on a machine that was nearly full anyway, so it
// must have used at least half of the room that it found. The pages of the program's files do not
// count, because the kernel drops them before it kills.
bool NearMemoryLimit(uint64_t private_bytes, uint64_t grown_bytes) {
  constexpr uint64_t kMarginBytes = 64 << 20;
  const uint64_t machine =
      private_bytes + memory::AvailableBytes().value_or(memory::PhysicalBytes());
  const uint64_t limit = std::min(machine, memory::CgroupLimitBytes().value_or(machine));
  // The kernel also charges page tables and sockets, so the margin grows with the limit.
  const uint64_t margin = std::max(limit / 32, std::min(kMarginBytes, limit / 8));
  return private_bytes + std::min(margin, grown_bytes) > limit;
}

// Measures the processor time of a record. It also counts the samples in which the record used
// none, instead of reading a clock. So neither a busy machine nor a paused process looks like a
// hang.
class HangMeter {
 public:
  HangMeter(clockid_t clock, int64_t patience)
      : clock_(clock), patience_(patience), begin_ns_(ProcessorNs(clock)) {}

  // Takes a sample, and returns true if the record hangs.
  bool Hangs(const ApplyWatch::Probe& probe) {
    const int64_t before_ns = std::exchange(used_ns_, ProcessorNs(clock_) - begin_ns_);
    const int64_t look_us = kLookMs * 1000 / (probe.writes_checkpoint ? kDiskWaitFactor : 1);
    blocked_us_ = used_ns_ == before_ns ? blocked_us_ + look_us : 0;
    return used_ns_ / 1'000'000 / patience_ > probe.processor_ms_max ||
           blocked_us_ / 1000 / patience_ > std::min(kBlockedMsMax, probe.processor_ms_max);
  }

 private:
  const clockid_t clock_;
  const int64_t patience_;
  const int64_t begin_ns_;
  int64_t used_ns_ = 0;
  int64_t blocked_us_ = 0;
};

// Replaces the process image. Returns only on failure. A signal handler may call this.
void Reexecute(char* const* argv) {
  // The mask and pending signals survive exec, and a late verdict would kill the new image.
  signal(VerdictSignal(), SIG_IGN);
  sigset_t verdict;
  sigemptyset(&verdict);
  sigaddset(&verdict, VerdictSignal());
  pthread_sigmask(SIG_UNBLOCK, &verdict, nullptr);
  execv("/proc/self/exe", argv);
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
  Write(rule_.Stop(index_), last_run_.command);
  if (fd_ >= 0) close(fd_);
}

raft::ApplyMark ApplyWatch::Open(const std::string& dir, uint64_t disk_id,
                                 raft::LogIndex last_index) {
  dir_ = dir;
  disk_id_ = disk_id;
  last_run_ = datadir::ReadApplyMark(dir, disk_id);
  replay_end_ = last_index;
  trace_end_ = last_run_.replaying ? last_index : 0;
  if (const raft::ApplyMark& mark = last_run_.mark; mark.names_record()) {
    KIWI_LOG(kError,
             "the last run ended while it applied a command {:s} failures={} kills={} action={}",
             last_run_.Describe(), mark.failures, mark.kills, mark.stuck ? "hold" : "retry");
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
    // A second verdict must not interrupt the handler of the first, which may hold file_mu_.
    action.sa_flags &= ~SA_NODEFER;
    sigaction(VerdictSignal(), &action, nullptr);
  });

  if (const Status s = thread_.StartLoop([this] { Run(); }); !s.ok())
    KIWI_LOG(kWarn, "cannot watch for commands that hang error=\"{}\"", s.message());
}

// --- the mark file ---

Status ApplyWatch::Store(const raft::MarkRule& rule) {
  if (dir_.empty()) return {};
  MutexLock lock(file_mu_);
  rule_ = rule;
  return StoreIdle();
}

Status ApplyWatch::StoreIdle() {
  bound_index_ = rule_.idle.bound.index;
  Status status = OpenAndSync();
  // If the mark could not be written, try to remove the mark file and continue. A stale file could
  // falsely prove that a record was never applied, whereas a missing one only keeps this node from
  // skipping poison records.
  if (status.ok() || rule_.idle.promises() || !datadir::RemoveApplyMark(dir_).ok()) return status;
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
  const uint8_t flags =
      (mark.stuck ? datadir::kMarkStuck : 0) | (replaying_ ? datadir::kMarkReplaying : 0);
  datadir::MarkedCommandName name{};
  if (mark.names_record()) command.copy(name.data(), name.size());
  const MarkBytes bytes(disk_id_, mark.position.index, mark.position.record, mark.term,
                        mark.poison_skip_index, mark.poison_skip_term, mark.failures, flags, name,
                        mark.kills, mark.bound.index, mark.bound.record);
  return pwrite(fd_, bytes.view().data(), bytes.view().size(), 0) == std::ssize(bytes.view());
}

// Does not sync the file, because the mark that is on disk stays true.
void ApplyWatch::MarkInAdvance(const Sample& sample) {
  MutexLock lock(file_mu_);
  must_withdraw_ = true;
  const raft::Ending ending = restarts_ ? raft::Ending::kKill : raft::Ending::kStop;
  Write(rule_.End(sample.position, sample.term, ending), sample.name);
}

void ApplyWatch::Trace(const char* name) {
  const raft::RecordPosition position{.index = index_, .record = record_};
  if (position == last_run_.mark.position) retry_private_bytes_ = memory::PrivateBytes();
  MutexLock lock(file_mu_);
  Write(rule_.End(position, term_, raft::Ending::kTracedKill), name);
}

void ApplyWatch::Withdraw() {
  if (dir_.empty()) return;
  MutexLock lock(file_mu_);
  if (!rule_.Finish({.index = index_, .record = record_})) {
    Write(rule_.idle, last_run_.command);
  } else if (const Status stored = StoreIdle(); !stored.ok()) {
    // The stored mark denies that the record has finished, so nobody may see its result.
    KIWI_LOG(kError, "restarting, because the apply mark cannot be updated error=\"{}\"",
             stored.message());
    FlushLog();
    if (restarts_) Reexecute(restart_argv_.data());
    _exit(1);
  }
  must_withdraw_ = index_ >= bound_index_;
}

// --- the applying thread ---

void ApplyWatch::BeginEntry(const raft::Entry& entry) {
  thread_local const ApplyingThread thread;
  thread_id_.store(thread.id, std::memory_order_relaxed);
  thread_clock_.store(thread.clock, std::memory_order_relaxed);
  index_.store(entry.index, std::memory_order_relaxed);
  term_.store(entry.term, std::memory_order_relaxed);
  must_withdraw_.store(WillSync(entry), std::memory_order_relaxed);
  tracing_ = entry.index <= trace_end_;
  if (entry.index == last_run_.mark.position.index) [[unlikely]] {
    tracing_ = true;
    const bool may_run_script = entry.bytes().find(commands::kLoggedScript) != std::string::npos;
    retry_entry_bytes_ =
        kBytesPerDataByte * entry.bytes().size() + (may_run_script ? kScriptBytes : 0);
  }
  t_applying = this;
}

void ApplyWatch::EndEntry() {
  t_applying = nullptr;
  if (!tracing_) return;
  MutexLock lock(file_mu_);
  Write(rule_.idle, last_run_.command);
}

ApplyWatch::Suspension::Suspension()
    : name_(t_applying != nullptr ? t_applying->name_.exchange(nullptr) : nullptr) {}

ApplyWatch::Suspension::~Suspension() {
  if (name_ != nullptr) t_applying->name_ = name_;
}

// Handles fatal signals and the watchdog's signal. Failed checks and uncaught exceptions, such
// as bad_alloc, arrive here as SIGABRT.
void ApplyWatch::OnSignal(int number, siginfo_t* info, void* /*context*/) {
  ApplyWatch* const watch = t_applying;
  const Sample sample = watch != nullptr ? watch->TakeSample() : Sample();
  const bool judged = number == VerdictSignal();
  const char* what = "crashed";
  if (judged) {
    // Ignore the watchdog's signal if the record finished before the signal arrived.
    if (sample.name == nullptr || sample.position.index != watch->judged_index_ ||
        sample.position.record != watch->judged_record_) {
      return;
    }
    const Verdict verdict = watch->verdict_;
    if (verdict == Verdict::kSlow) {
      const int error = errno;
      watch->MarkInAdvance(sample);
      errno = error;
      return;
    }
    what = verdict == Verdict::kHung ? "hung" : "ran out of memory";
  }
  if (!judged) CrashNote::Write();
  // Clear this first, so that a second crash inside this handler just ends the process.
  t_applying = nullptr;
  if (watch != nullptr) {
    const ShortText where = sample.name != nullptr
                                ? NameRecord(sample.position, sample.name)
                                : ShortText("index={}, between commands", sample.position.index);
    WriteBestEffort(
        STDERR_FILENO,
        ShortText("{} while applying the log signal={} {}\n", what, number, where.view()).view());
    if (sample.name != nullptr) watch->Fail(sample);
  }
  if (judged) _exit(1);
  // Pass the signal on to the previous handler, which writes the core dump or a sanitizer's report.
  // A hardware fault recurs when this handler returns; other signals must be raised again.
  sigaction(number, &g_previous_actions[static_cast<size_t>(number)], nullptr);
  if (info->si_code <= 0 || number == SIGTRAP) raise(number);
}

void ApplyWatch::Fail(const Sample& sample) {
  file_mu_.Lock();
  const bool marked =
      Write(rule_.End(sample.position, sample.term, raft::Ending::kFailure), sample.name);
  WriteBacktrace();
  // Restart only if the mark was written. Without it, the next run would fail in the same way.
  if (marked && restarts_) Reexecute(restart_argv_.data());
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
  for (Sample last; thread_.Sleep((thread_.Idle() ? kIdleLookMs : kLookMs) * 1ms);) {
    if (file_missing_ || replaying) thread_.NoteActivity();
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
    if (sample.name != nullptr) thread_.NoteActivity();
    if (std::exchange(last, sample) == sample && sample.name != nullptr) Follow(sample);
  }
}

void ApplyWatch::Follow(const Sample& sample) {
  const std::string command(NameRecord(sample.position, sample.name).view());
  const int64_t since_ns = SystemClock().MonotonicNs();
  const uint64_t first_bytes = memory::PrivateBytes();
  HangMeter meter(thread_clock_, Patience(sample));
  Probe probe;
  std::optional<bool> marked_as_kill;  // A shutdown turns the mark into that of a stop.
  for (int64_t log_at_ms = kStallMs; thread_.Sleep(kLookMs * 1ms) && TakeSample() == sample;) {
    const uint64_t data_bytes = probe.data_bytes;
    probe = probe_();
    probe.data_bytes = std::max(probe.data_bytes, data_bytes);  // The record may delete its input.
    const int64_t ms = (SystemClock().MonotonicNs() - since_ns) / 1'000'000 + kLookMs;
    const uint64_t bytes = memory::PrivateBytes();
    const bool grown = bytes > first_bytes + kGrownBytes;
    if (meter.Hangs(probe) && restarts_) {
      Signal(sample, Verdict::kHung);
    } else if (grown && restarts_ && OverrunsMemory(sample, probe, bytes, bytes - first_bytes)) {
      Signal(sample, Verdict::kOutOfMemory);
    } else if ((grown || ms >= kSlowMs) && marked_as_kill != restarts_.load()) {
      marked_as_kill = restarts_;
      Signal(sample, Verdict::kSlow);
    }

    if (ms >= kStallMs) SetStall(Stall{.command = command, .ms = ms});
    if (ms < log_at_ms) continue;
    KIWI_LOG(kWarn, "a command holds up all writes {:s} running_ms={}", command, ms);
    log_at_ms = ms + std::min(ms, kStallLogIntervalMsMax);
  }
  SetStall(std::nullopt);
}

// Each failure doubles the limits, so a record that is only slow on this machine eventually
// finishes.
int64_t ApplyWatch::Patience(const Sample& sample) const {
  const uint32_t failures =
      sample.position == last_run_.mark.position ? last_run_.mark.failures : 0;
  return int64_t{1} << std::min(std::max(failures, 1u) - 1, kDoublingsMax);
}

bool ApplyWatch::OverrunsMemory(const Sample& sample, const Probe& probe, uint64_t private_bytes,
                                uint64_t grown_bytes) const {
  {
    // Without proof the record cannot be skipped anyway, so it gets every chance to fit.
    MutexLock lock(file_mu_);
    if (sample.position < rule_.bound) return false;
  }
  if (NearMemoryLimit(private_bytes, grown_bytes)) return true;
  // The process cannot see every limit. The allowances apply only to a retry after a restart,
  // because then no client waits for a reply or a message, whose sizes they do not cover.
  if (sample.position != last_run_.mark.position || retry_private_bytes_ == 0) return false;
  const double allowed =
      kRecordBytesMin + kBytesPerGrowthByte * static_cast<double>(probe.growth_bytes) +
      static_cast<double>(kBytesPerDataByte * probe.data_bytes + retry_entry_bytes_);
  const double taken =
      static_cast<double>(private_bytes) - static_cast<double>(retry_private_bytes_);
  return taken > allowed * static_cast<double>(Patience(sample));
}

void ApplyWatch::Signal(const Sample& sample, Verdict verdict) {
  if (dir_.empty()) return;
  verdict_ = verdict;
  judged_record_ = sample.position.record;
  judged_index_ = sample.position.index;
  tgkill(getpid(), thread_id_, VerdictSignal());
}

void ApplyWatch::SetStall(std::optional<Stall> stall) {
  MutexLock lock(mu_);
  stall_ = std::move(stall);
}

std::optional<ApplyWatch::Stall> ApplyWatch::stall() const {
  MutexLock lock(mu_);
  return stall_;
}

}  // namespace kiwi::engine
