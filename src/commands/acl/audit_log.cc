#include "commands/acl/audit_log.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <nlohmann/json.hpp>
#include <string>
#include <string_view>
#include <utility>

#include "base/clock.h"
#include "base/log.h"
#include "base/log_file.h"
#include "base/mutex.h"
#include "base/status.h"
#include "base/thread.h"
#include "commands/core/once_call.h"
#include "commands/core/spec.h"
#include "net/resp/reply_check.h"

namespace kiwi::acl {

// --- the file ---
//
// Queues the lines of the audit log, and appends them to a file on a thread of its own. A slow or
// full disk never delays the caller. The lines wait in memory, and those that do not fit are
// counted.

// The priority of an audit line, which depends on who can cause it. Each class may fill a smaller
// share of the queue than the class before it, so a flood of low-priority lines cannot displace
// more important ones.
enum class AuditClass : uint8_t {
  kAction,  // A permitted command. May use the whole queue.
  kAccess,  // A user's login or denial. May use half of the queue.
  // Caused by an unauthenticated client. May use a quarter of the queue, at a limited rate.
  kUnauthenticated,
};

// Appends lines to the audit log file on a writer thread. Thread-safe.
class AuditFile {
 public:
  // Returns the line that reports `count` lost lines.
  using DescribeLoss = std::function<std::string(std::string_view reason, uint64_t count)>;

  // Fails if the path cannot be opened for any reason other than a full disk.
  static Result<std::unique_ptr<AuditFile>> Open(const std::string& path, size_t queue_bytes,
                                                 DescribeLoss describe_loss);
  // Waits at most two seconds for the queued lines to be written.
  ~AuditFile();
  AuditFile(const AuditFile&) = delete;
  AuditFile& operator=(const AuditFile&) = delete;

  // Queues `line`, which ends with its only newline, or counts it as lost.
  void Add(std::string_view line, AuditClass line_class);
  AuditStats stats() const;

 private:
  class Queue;

  explicit AuditFile(std::shared_ptr<Queue> queue) : queue_(std::move(queue)) {}

  // Shared with the writer thread, which may be stuck in disk I/O and outlive this object.
  const std::shared_ptr<Queue> queue_;
};

namespace {

// The rate limit for lines caused by unauthenticated clients: a burst of kUnauthenticatedBurst
// lines, and then one line per interval.
constexpr int64_t kUnauthenticatedBurst = 1000;
constexpr int64_t kUnauthenticatedIntervalNs = 100'000'000;
// The interval at which the writer syncs the file and reports losses.
constexpr int64_t kAuditSyncNs = 1'000'000'000;
constexpr int64_t kAuditStopNs = 2'000'000'000;
// The writer thread polls the queue at this interval, so that callers need not wake it.
constexpr std::chrono::milliseconds kAuditPause(20);

void ToCategories(const config::Value& value, uint32_t* categories) {
  for (const std::string& name : value.words) {
    if (name == "all") *categories = ~uint32_t{0};
    if (const auto category = commands::CategoryByName(name)) *categories |= *category;
  }
}

}  // namespace

class AuditFile::Queue {
 public:
  Queue(std::unique_ptr<LogFile> file, size_t bytes_max, DescribeLoss describe_loss)
      : bytes_max_(bytes_max), file_(std::move(file)), describe_loss_(std::move(describe_loss)) {}

  void Add(std::string_view line, AuditClass line_class) KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    if (line_class == AuditClass::kUnauthenticated && !AdmitUnauthenticated()) {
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

  // Asks the writer to finish and waits for it for a limited time.
  void Stop() KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    const int64_t now_ns = SystemClock().MonotonicNs();
    stop_by_ns_ = now_ns + kAuditStopNs / 2;
    changed_.NotifyAll();
    while (!ended_ && SystemClock().MonotonicNs() < now_ns + kAuditStopNs)
      changed_.WaitFor(mu_, kAuditPause);
  }

 private:
  bool AdmitUnauthenticated() KIWI_REQUIRES(mu_) {
    const int64_t now_ns = SystemClock().MonotonicNs();
    if (unauthenticated_paid_ns_ - now_ns >= kUnauthenticatedBurst * kUnauthenticatedIntervalNs)
      return false;
    unauthenticated_paid_ns_ =
        std::max(unauthenticated_paid_ns_, now_ns) + kUnauthenticatedIntervalNs;
    return true;
  }

  // Sleeps for up to kAuditPause. Returns the deadline for the last writes if Stop was called, or
  // else 0.
  int64_t Pause() KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    changed_.WaitFor(mu_, kAuditPause);
    return stop_by_ns_;
  }

  // Writes the queued lines, and syncs the file if `syncs` is set. Returns false if some lines
  // could not be written.
  bool WriteRound(bool syncs) KIWI_EXCLUDES(mu_) {
    if (!taken_.empty() && !WriteTaken()) return false;
    Take(/*with_losses=*/syncs);
    // When syncing, write even if nothing is queued. The write reopens the path, which releases a
    // file that was rotated or deleted.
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
  // Rate limiter state for AdmitUnauthenticated: the time at which a full burst is allowed again.
  int64_t unauthenticated_paid_ns_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t stop_by_ns_ KIWI_GUARDED_BY(mu_) = 0;
  bool ended_ KIWI_GUARDED_BY(mu_) = false;
};

Result<std::unique_ptr<AuditFile>> AuditFile::Open(const std::string& path, size_t queue_bytes,
                                                   DescribeLoss describe_loss) {
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<LogFile> file, LogFile::Open(path, 0600));
  auto queue = std::make_shared<Queue>(std::move(file), queue_bytes, std::move(describe_loss));
  KIWI_RETURN_IF_ERROR(StartDetachedThread("kiwi-audit", [queue] { queue->Run(); }));
  return std::unique_ptr<AuditFile>(new AuditFile(queue));
}

AuditFile::~AuditFile() {
  queue_->Stop();
  if (const uint64_t bytes = stats().queued_bytes; bytes != 0)
    KIWI_LOG(kWarn, "stopping without the end of the audit log lost_bytes={}", bytes);
}

void AuditFile::Add(std::string_view line, AuditClass line_class) { queue_->Add(line, line_class); }

AuditStats AuditFile::stats() const { return queue_->stats(); }

// --- the lines ---

namespace {

using AuditLine = nlohmann::ordered_json;

constexpr size_t kAuditKeysMax = 16;
// The maximum total size of the names in one line. It is large enough for a CONFIG SET of all
// options, and small enough that the line fits into the smallest queue.
constexpr size_t kAuditNamesBytesMax = 16 << 10;
constexpr size_t kAuditNameBytesMax = 256;

// Escapes `bytes` as printable ASCII. A long text is truncated, and then ends with "\...".
std::string AuditText(std::string_view bytes) {
  std::string text;
  for (const char c : bytes.substr(0, kAuditNameBytesMax)) {
    if (c >= ' ' && c <= '~' && c != '\\') {
      text += c;
    } else {
      text += fmt::format("\\x{:02x}", static_cast<unsigned char>(c));
    }
  }
  return bytes.size() > kAuditNameBytesMax ? text + "\\..." : text;
}

// Adds names[first] and every `step`th name after it to `call`.
void AddAuditNames(const auto& names, size_t first, size_t step, AuditCall* call) {
  size_t bytes = 0;
  for (size_t i = first; i < names.size(); i += step) {
    ++call->name_count;
    if (bytes >= kAuditNamesBytesMax) continue;
    bytes += call->names.emplace_back(AuditText(names[i])).size() + 3;  // Two quotes and a comma.
  }
}

void AddNamingArgs(const commands::Command& command, commands::Args args, AuditCall* call) {
  const commands::KeyRange range = command.spec->audited;
  if (range.first == 0) return;
  const size_t step = range.last < 0 ? static_cast<size_t>(range.step) : args.size();
  AddAuditNames(args, static_cast<size_t>(range.first), step, call);
}

void WriteAuditNames(const AuditCall& call, AuditLine& line) {
  if (!call.names.empty()) line["names"] = call.names;
  if (call.name_count > call.names.size()) line["name_count"] = call.name_count;
}

void AddAuditKeys(const commands::Command& command, commands::Args args, AuditCall* call) {
  std::vector<int> positions;
  if (!commands::CommandTable::ArityOk(command, args.size()) ||
      !commands::CommandTable::KeyPositions(command, args, &positions)) {
    return;
  }
  call->key_count = positions.size();
  positions.resize(std::min(positions.size(), kAuditKeysMax));
  for (const int i : positions) call->keys.push_back(AuditText(args[static_cast<size_t>(i)]));
}

AuditLine BeginAuditLine(Clock& clock, uint64_t node_id, std::string_view event) {
  AuditLine line;
  line["time"] = UtcText(clock.WallUs());
  line["node"] = node_id;
  line["event"] = event;
  return line;
}

void AddAuditClient(const AuditClient& client, AuditLine& line) {
  line["user"] = client.user ? AuditLine(AuditText(*client.user)) : AuditLine();
  line["client"] = AuditText(client.address);
  line["client_id"] = client.id;
  if (client.sentinel_port) line["port"] = "sentinel";
}

std::string EndAuditLine(const AuditLine& line) {
  return line.dump(-1, ' ', true, AuditLine::error_handler_t::replace) + '\n';
}

}  // namespace

AuditLog::AuditLog(AuditOptions options, Clock* clock)
    : options_(std::move(options)), clock_(clock) {}

AuditLog::~AuditLog() = default;

AuditStats AuditLog::stats() const { return enabled() ? file_->stats() : AuditStats(); }

Status AuditLog::Open() {
  if (options_.file.empty()) return {};
  // Use the system clock, because a writer that is stuck in disk I/O may outlive clock_.
  auto describe_loss = [node = options_.node_id](std::string_view reason, uint64_t count) {
    AuditLine line = BeginAuditLine(SystemClock(), node, "lost");
    line["reason"] = reason;
    line["count"] = count;
    return EndAuditLine(line);
  };
  auto file = AuditFile::Open(options_.file, options_.queue_bytes, describe_loss);
  if (!file.ok()) return file.status().WithContext("log.audit-file");
  file_ = std::move(*file);
  file_->Add(EndAuditLine(BeginAuditLine(*clock_, options_.node_id, "start")), AuditClass::kAction);
  return {};
}

void AuditLog::Close() {
  if (!enabled()) return;
  file_->Add(EndAuditLine(BeginAuditLine(*clock_, options_.node_id, "stop")), AuditClass::kAction);
  file_.reset();
}

std::optional<AuditCall> AuditLog::Describe(const commands::Command& command, commands::Args args,
                                            AuditResult result, std::string_view error,
                                            const Denied& denied) const {
  const std::optional<commands::InnerCall> once = commands::FindInnerCall(command, args);
  const commands::InnerCall inner = once.value_or(commands::InnerCall{command, args});
  const bool script = inner.command.Is(commands::kScript);
  // Ignore the error code of a script or a ONCE call. The client can choose that code, and so could
  // forge a denial in the audit log.
  if (result == AuditResult::kError && (script || once)) error = {};
  if (denied) error = "NOPERM";
  const bool anonymous = resp::ErrorCode(error) == "NOAUTH";
  if (denied || anonymous || (result == AuditResult::kRefused && error.ends_with(kOptionDenied)))
    result = AuditResult::kDenied;

  // Always record denials. Also always record a script with an unknown outcome, because it may have
  // called any command.
  const bool always = result == AuditResult::kDenied || (script && result == AuditResult::kUnknown);
  const uint32_t categories = AclCategories(*command.spec) | AclCategories(*inner.command.spec);
  if (!always && (categories & options_.categories) == 0) return std::nullopt;

  AuditCall call;
  call.command = &inner.command;
  call.result = result;
  call.error = AuditText(resp::ErrorCode(error));
  call.denied = denied.kind;
  if (once) call.context = "once";
  // Record the arguments only if the call was valid. In a malformed call, a password may be where a
  // name is expected. A detached write, such as FT.DROPINDEX DD, can fail after some of its steps.
  const bool partial = result == AuditResult::kError && command.spec->detached;
  if (result == AuditResult::kOk || result == AuditResult::kUnknown || partial)
    AddNamingArgs(inner.command, inner.args, &call);
  if (!options_.keys || anonymous) return call;
  if (denied.kind == DeniedKind::kKey || denied.kind == DeniedKind::kChannel) {
    (denied.kind == DeniedKind::kKey ? call.keys : call.names).push_back(AuditText(denied.object));
  } else {
    AddAuditKeys(command, args, &call);
  }
  return call;
}

void AuditLog::AddCall(const AuditClient& client, const AuditCall& call) {
  static constexpr std::string_view kResults[] = {"ok", "error", "refused", "denied", "unknown"};
  if (!enabled()) return;
  AuditLine line = BeginAuditLine(*clock_, options_.node_id, "command");
  AddAuditClient(client, line);
  line["db"] = call.db;
  line["command"] = call.command->full_name;
  if (!call.context.empty()) line["context"] = call.context;
  if (!call.keys.empty()) line["keys"] = call.keys;
  if (call.key_count > call.keys.size()) line["key_count"] = call.key_count;
  WriteAuditNames(call, line);
  line["result"] = kResults[static_cast<size_t>(call.result)];
  if (!call.error.empty()) line["error"] = call.error;
  if (call.denied != DeniedKind::kNothing) line["reason"] = DeniedReason(call.denied);
  if (call.log_index != 0) line["index"] = call.log_index;
  if (call.count > 1) line["count"] = call.count;
  const AuditClass of_user =
      call.result == AuditResult::kDenied ? AuditClass::kAccess : AuditClass::kAction;
  file_->Add(EndAuditLine(line), client.user ? of_user : AuditClass::kUnauthenticated);
}

void AuditLog::AddLogin(const AuditClient& client, bool accepted, LoginMethod method) {
  if (!enabled()) return;
  AuditLine line = BeginAuditLine(*clock_, options_.node_id, "login");
  AddAuditClient(client, line);
  if (method == LoginMethod::kCertificate) line["method"] = "certificate";
  line["result"] = accepted ? "ok" : "denied";
  // Rate-limit even successful logins on the Sentinel port, because that port may have no password.
  const bool unauthenticated = !accepted || client.sentinel_port;
  file_->Add(EndAuditLine(line),
             unauthenticated ? AuditClass::kUnauthenticated : AuditClass::kAccess);
}

void AuditLog::AddAdmission(uint64_t member, std::string_view address) {
  if (!enabled()) return;
  AuditLine line = BeginAuditLine(*clock_, options_.node_id, "admission");
  line["member"] = member;
  line["address"] = AuditText(address);
  file_->Add(EndAuditLine(line), AuditClass::kAction);
}

void AuditLog::AddRecovery(std::string_view request) {
  if (!enabled()) return;
  AuditLine line = BeginAuditLine(*clock_, options_.node_id, "recovery");
  line["request"] = request;
  file_->Add(EndAuditLine(line), AuditClass::kAction);
}

void AuditLog::AddPoisonSkip(std::string_view position, std::string_view command) {
  if (!enabled()) return;
  AuditLine line = BeginAuditLine(*clock_, options_.node_id, "skip_poison");
  line["position"] = position;
  line["command"] = AuditText(command);
  file_->Add(EndAuditLine(line), AuditClass::kAction);
}

void AuditLog::AddUsersLoaded(const AuditClient& client, const std::vector<std::string>& users) {
  if (!enabled()) return;
  AuditLine line = BeginAuditLine(*clock_, options_.node_id, "users_loaded");
  AddAuditClient(client, line);
  AuditCall call;
  AddAuditNames(users, 0, 1, &call);
  WriteAuditNames(call, line);
  file_->Add(EndAuditLine(line), AuditClass::kAction);
}

void AuditLog::AddRevocation(const AuditClient& client) {
  if (!enabled()) return;
  AuditLine line = BeginAuditLine(*clock_, options_.node_id, "login_revoked");
  AddAuditClient(client, line);
  file_->Add(EndAuditLine(line), AuditClass::kAccess);
}

config::Rows AuditRows(AuditOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Text("log.audit-file", &o.file, "", 0,
           "File of the audit log, which records logins, denials and chosen commands as JSON "
           "lines; empty: none."),
      EnumSet("log.audit-categories", Via<ToCategories>(&o.categories), "admin dangerous",
              "none|all|admin|dangerous|read|write|keyspace|string|list|set|sortedset|hash|bitmap|"
              "hyperloglog|geo|stream|pubsub|fast|slow|blocking|connection|transaction|scripting",
              0, "ACL categories whose commands the audit log records."),
      Bool("log.audit-keys", &o.keys, kFromField, 0,
           "Include the names of keys and channels in the audit log. Turn this off if the names "
           "are sensitive."),
      Bytes("log.audit-queue-bytes", &o.queue_bytes, "16mb", 64 * kKiB, 1024 * kMiB, kTestOnly,
            "Memory for audit lines that wait for a slow or full disk. When it is full, further "
            "lines are dropped and counted."),
  };
}

void AuditLog::AddStats(metrics::Report& out) const {
  const metrics::Rows rows(out, metrics::kPageRuntime);
  if (!rows) return;
  const AuditStats totals = stats();
  rows.Counter({"kiwi_audit_lines_total", "Lines written to the audit log."}, totals.written_lines);
  rows.Counters({"kiwi_audit_lost_lines_total",
                 "Audit lines that were dropped, by reason: overflow (the queue was full) or rate "
                 "(unauthenticated clients caused too many)."},
                [&](metrics::Samples& samples) {
                  samples.Add({{"reason", "overflow"}}, totals.lost_by_overflow);
                  samples.Add({{"reason", "rate"}}, totals.lost_by_rate);
                });
  rows.Gauge({"kiwi_audit_queued_bytes", "Size of the audit lines that wait for the disk."},
             totals.queued_bytes);
  rows.Counter({"kiwi_audit_write_errors_total", "Failed attempts to write or sync the audit log."},
               totals.write_errors);
}

}  // namespace kiwi::acl
