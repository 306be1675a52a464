#include "monitoring/command_log.h"

#include <algorithm>
#include <limits>
#include <utility>

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/redact.h"
#include "commands/core/server_view.h"
#include "commands/core/spec.h"
#include "monitoring/services.h"

namespace kiwi::monitoring {
namespace {

std::string CutArg(std::string_view arg) {
  if (arg.size() <= CommandLog::kArgBytesMax) return std::string(arg);
  return std::string(arg.substr(0, CommandLog::kArgBytesMax)) + "... (" +
         std::to_string(arg.size() - CommandLog::kArgBytesMax) + " more bytes)";
}

}  // namespace

void CommandLog::SetMaxLength(size_t entries) {
  MutexLock lock(mu_);
  max_length_ = entries;
  if (entries_.size() > entries) entries_.resize(entries);
}

void CommandLog::Record(std::span<const std::string_view> args, int64_t amount, int64_t unix_s,
                        std::string_view client_address, std::string_view client_name,
                        std::string_view user) {
  CommandLogEntry entry;
  entry.unix_s = unix_s;
  entry.amount = amount;
  entry.client_address = client_address;
  entry.client_name = client_name;
  entry.user = user;
  const bool cut = args.size() > kArgsMax;
  const size_t kept = cut ? kArgsMax - 1 : args.size();
  entry.args.reserve(kept + 1);
  for (const std::string_view arg : args.first(kept)) entry.args.push_back(CutArg(arg));
  if (cut) {
    entry.args.push_back("... (" + std::to_string(args.size() - kept) + " more arguments)");
  }

  MutexLock lock(mu_);
  if (max_length_ == 0) return;
  if (entries_.size() >= max_length_) entries_.resize(max_length_ - 1);
  entry.id = next_id_++;
  entries_.push_front(std::move(entry));
}

std::vector<CommandLogEntry> CommandLog::Newest(size_t count_max) const {
  MutexLock lock(mu_);
  const size_t count = std::min(count_max, entries_.size());
  return {entries_.begin(), entries_.begin() + static_cast<std::ptrdiff_t>(count)};
}

size_t CommandLog::length() const {
  MutexLock lock(mu_);
  return entries_.size();
}

void CommandLog::Reset() {
  MutexLock lock(mu_);
  entries_.clear();
}

SlowCallRecorder::SlowCallRecorder(request::CommandRecorder* recorder, CommandLogs* logs,
                                   LatencyMonitor* latency, Clock* clock)
    : recorder_(recorder), logs_(*logs), latency_(latency), clock_(clock) {}

void SlowCallRecorder::SetThresholds(const Thresholds& thresholds) {
  latency_->SetThresholdMs(thresholds.latency_ms);
  logs_[CommandLogKind::kSlow].SetThreshold(thresholds.slow_us);
  logs_[CommandLogKind::kLargeRequest].SetThreshold(thresholds.request_bytes);
  logs_[CommandLogKind::kLargeReply].SetThreshold(thresholds.reply_bytes);
  const auto scaled = [](int64_t amount, int64_t factor) {
    constexpr int64_t kNever = std::numeric_limits<int64_t>::max();
    return amount < 0 || amount > kNever / factor ? kNever : amount * factor;
  };
  const int64_t latency_ms = thresholds.latency_ms > 0 ? thresholds.latency_ms : -1;
  recorder_->SetThresholds(
      {.elapsed_ns = std::min(scaled(thresholds.slow_us, 1000), scaled(latency_ms, 1'000'000)),
       .request_bytes = scaled(thresholds.request_bytes, 1),
       .reply_bytes = scaled(thresholds.reply_bytes, 1)});
}

void SlowCallRecorder::Record(const commands::Command& command,
                              const request::SessionState* session, std::string_view user,
                              commands::Args args, const request::CallSize& size) {
  const int64_t unix_s = clock_->WallMs() / 1000;
  if (latency_->Wants(size.elapsed_ns)) {
    latency_->Record(command.Is(commands::kFast) ? "fast-command" : "command", size.elapsed_ns,
                     unix_s);
  }
  const auto record = [&](CommandLogKind kind, int64_t amount) {
    if (!logs_[kind].Wants(amount) || command.Is(commands::kSkipSlowlog)) return;
    commands::ClientInfo client;
    if (session != nullptr) client = session->Describe();
    logs_[kind].Record(commands::RedactedArgs(command, args), amount, unix_s, client.address,
                       client.name, user);
  };
  record(CommandLogKind::kSlow, size.elapsed_ns / 1000);
  if (session == nullptr) return;
  record(CommandLogKind::kLargeRequest, size.request_bytes);
  record(CommandLogKind::kLargeReply, size.reply_bytes);
}

}  // namespace kiwi::monitoring

// --- COMMANDLOG and SLOWLOG ---

namespace kiwi::commands {
namespace {

using monitoring::CommandLogEntry;
using monitoring::CommandLogKind;
using monitoring::kCommandLogKinds;

constexpr int64_t kDefaultCount = 10;

void ReplyEntries(Context& ctx, CommandLogKind kind, size_t count, bool with_users) {
  const auto entries = ctx.server->monitoring->command_logs[kind].Newest(count);
  ctx.reply.Array(entries.size());
  for (const CommandLogEntry& entry : entries) {
    ctx.reply.Array(with_users ? 7 : 6);
    ctx.reply.Integer(entry.id);
    ctx.reply.Integer(entry.unix_s);
    ctx.reply.Integer(entry.amount);
    ctx.reply.Array(entry.args.size());
    for (const std::string& arg : entry.args) ctx.reply.Bulk(arg);
    ctx.reply.Bulk(entry.client_address);
    ctx.reply.Bulk(entry.client_name);
    if (with_users) ctx.reply.Bulk(entry.user);
  }
}

// Parses the log name, which is the last argument of COMMANDLOG. For SLOWLOG, the name is always
// "slow". On failure, writes an error reply and returns false.
bool LogKindArg(Context& ctx, CommandLogKind* kind) {
  static constexpr std::string_view kNames[kCommandLogKinds] = {"slow", "large-request",
                                                                "large-reply"};
  const std::string_view name = EqualsIgnoreCase(ctx.args[0], "slowlog") ? "slow" : ctx.args.back();
  for (size_t i = 0; i < kCommandLogKinds; ++i) {
    *kind = static_cast<CommandLogKind>(i);
    if (EqualsIgnoreCase(name, kNames[i])) return true;
  }
  ctx.reply.Error("ERR type should be one of the following: slow, large-request, large-reply");
  return false;
}

void ReplyLog(Context& ctx, bool with_users) {
  int64_t count = kDefaultCount;
  if (ctx.args.size() > 2 && (!ParseInt64(ctx.args[2], &count) || count < -1)) {
    return ctx.reply.Error("ERR count should be greater than or equal to -1");
  }
  CommandLogKind kind{};
  if (!LogKindArg(ctx, &kind)) return;
  ReplyEntries(ctx, kind,
               count < 0 ? std::numeric_limits<size_t>::max() : static_cast<size_t>(count),
               with_users);
}

void CommandLogGet(Context& ctx) { ReplyLog(ctx, /*with_users=*/false); }

// The user appears only on request, because client libraries expect entries of six elements.
void SlowlogGet(Context& ctx) {
  const bool with_users = ctx.args.size() == 4 && EqualsIgnoreCase(ctx.args[3], "withusers");
  if (ctx.args.size() > 3 && !with_users) return ReplyArityError(ctx, "slowlog|get");
  ReplyLog(ctx, with_users);
}

void CommandLogLen(Context& ctx) {
  CommandLogKind kind{};
  if (!LogKindArg(ctx, &kind)) return;
  ctx.reply.Integer(static_cast<int64_t>(ctx.server->monitoring->command_logs[kind].length()));
}

void CommandLogReset(Context& ctx) {
  CommandLogKind kind{};
  if (!LogKindArg(ctx, &kind)) return;
  ctx.server->monitoring->command_logs[kind].Reset();
  ctx.reply.Ok();
}

constexpr Flags kLogFlags = kAdmin | kLoading | kStale;
constexpr std::string_view kPerEntry = "O(N) where N is the number of entries";
constexpr std::string_view kGetTips = "request_policy:all_nodes nondeterministic_output";
constexpr std::string_view kLenTips =
    "request_policy:all_nodes response_policy:agg_sum nondeterministic_output";
constexpr std::string_view kLogSyntax = "(SLOW | LARGE-REQUEST | LARGE-REPLY)";

constexpr CommandSpec kSlowlogSubcommands[] = {
    Spec("get", SlowlogGet, -2, kLogFlags, kNoKeys,
         {"[count [WITHUSERS]]", "2.2.12", kPerEntry,
          "Returns the newest entries of the log, optionally each with its ACL user."},
         {.tips = kGetTips}),
    Help("2.2.12"),
    Spec("len", CommandLogLen, 2, kLogFlags, kNoKeys,
         {"", "2.2.12", "O(1)", "Returns the number of entries in the log."}, {.tips = kLenTips}),
    Spec("reset", CommandLogReset, 2, kLogFlags, kNoKeys,
         {"", "2.2.12", kPerEntry, "Removes all entries of the log."}, {.tips = kTipsForAllNodes}),
};

constexpr CommandSpec kCommandLogSubcommands[] = {
    Spec("get", CommandLogGet, 4, kLogFlags, kNoKeys,
         {"count (SLOW | LARGE-REQUEST | LARGE-REPLY)", "8.1.0", kPerEntry,
          "Returns the newest entries of the log."},
         {.tips = kGetTips}),
    Help("8.1.0"),
    Spec("len", CommandLogLen, 3, kLogFlags, kNoKeys,
         {kLogSyntax, "8.1.0", "O(1)", "Returns the number of entries in the log."},
         {.tips = kLenTips}),
    Spec("reset", CommandLogReset, 3, kLogFlags, kNoKeys,
         {kLogSyntax, "8.1.0", kPerEntry, "Removes all entries of the log."},
         {.tips = kTipsForAllNodes}),
};

constexpr CommandSpec kCommandLogCommands[] = {
    Container("commandlog", kCommandLogSubcommands, "8.1.0",
              "Shows the commands that took long, or had large requests or replies."),
    Container("slowlog", kSlowlogSubcommands, "2.2.12", "Shows the commands that took long."),
};

}  // namespace

Family CommandLogCommands() { return {Group::kServer, kCommandLogCommands}; }

}  // namespace kiwi::commands
