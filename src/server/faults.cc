#include "server/faults.h"

#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <climits>
#include <csignal>
#include <ctime>
#include <string>
#include <utility>

#include "base/fault/index_faults.h"
#include "base/log.h"
#include "base/numbers.h"
#include "base/random.h"
#include "commands/core/args.h"
#include "commands/core/operator_commands.h"
#include "commands/core/server_view.h"
#include "commands/core/spec.h"

namespace kiwi::server {
namespace {

// Stops the whole process for `ms`, to simulate an overloaded machine. A stopped process cannot
// wake itself, so a forked child wakes it.
Status PauseProcess(int64_t ms) {
  const pid_t self = getpid();
  const timespec pause{.tv_sec = ms / 1000, .tv_nsec = ms % 1000 * 1'000'000};
  const pid_t child = fork();
  if (child < 0) return {StatusCode::kIo, "cannot fork"};
  if (child == 0) {
    // The parent has threads, so only async-signal-safe calls are allowed here. The child closes
    // all descriptors, because neither the data directory's lock nor a port may outlive the parent.
    close_range(0, UINT_MAX, 0);
    kill(self, SIGSTOP);
    nanosleep(&pause, nullptr);
    if (getppid() == self) kill(self, SIGCONT);
    _exit(0);
  }
  while (waitpid(child, nullptr, 0) < 0 && errno == EINTR) {
  }
  return {};
}

std::string DescribeFault(uint64_t id, const FaultOrder& order) {
  const auto name = [](uint64_t node) { return node == 0 ? "*" : std::to_string(node); };
  return fmt::format("kind={} from={} to={} probability={} amount={} id={}", order.kind,
                     name(order.from), name(order.to), order.probability, order.amount, id);
}

Status NeedsFaultInjectionFs(std::string_view fault) {
  return {StatusCode::kUnavailable,
          std::string(fault) +
              " needs fault.file-layer auto or yes in the configuration, and a restart"};
}

// If a link fault names only one other node, fills in this node as the other end. Fails for a link
// between two other nodes, because a node can inject faults only into its own links.
Status CompleteEnds(uint64_t self, FaultOrder* order) {
  if (order->from != 0 && order->from == order->to) {
    return {StatusCode::kInvalidArgument, "FROM and TO name the same node"};
  }
  if (order->from == self || order->to == self) return {};
  if (order->names_all || (order->from != 0 && order->to != 0)) {
    return {StatusCode::kInvalidArgument,
            fmt::format("node {} can disturb only its own links: name it in FROM or TO, or send "
                        "the command to one of the nodes concerned",
                        self)};
  }
  if (order->from != 0) {
    order->to = self;
  } else if (order->to != 0) {
    order->from = self;
  }
  return {};
}

[[noreturn]] void Crash() {
  FlushLog();
  while (true) kill(getpid(), SIGKILL);
}

}  // namespace

Faults::Faults(Clock* clock, FaultOptions options)
    : options_(std::move(options)),
      clock_(clock),
      links_(EntropySeed(), clock),
      fault_fs_(options_.file_layer != "no" ? std::make_unique<storage::FaultInjectionFs>()
                                            : nullptr) {}

int64_t Faults::DefaultAmount(std::string_view kind) const {
  const auto it = options_.amounts.find(std::string(kind));
  return it == options_.amounts.end() ? 0 : it->second;
}

Result<uint64_t> Faults::Inject(const FaultOrder& given) {
  FaultOrder order = given;
  fault::LinkFaultKind kind;
  if (fault::ParseLinkFaultKind(order.kind, &kind)) {
    KIWI_RETURN_IF_ERROR(CompleteEnds(options_.node, &order));
    return InjectLink(order, kind);
  }
  order.from = order.to = options_.node;
  const uint64_t id = links_.TakeId();
  if (order.kind == "crash" || order.kind == "pause") {
    LogBegin(id, order);  // Log first, because the fault may kill or stop this process.
    if (order.kind == "crash") Crash();
    const Status paused = PauseProcess(order.amount);
    LogEnd(id, order);
    KIWI_RETURN_IF_ERROR(paused);
    return id;
  }
  MutexLock lock(mu_);
  KIWI_RETURN_IF_ERROR(SetNodeFault(order, true));
  // The new fault replaces an active one of the same kind.
  std::erase_if(active_, [&](const Entry& e) {
    if (e.fault.order.kind != order.kind) return false;
    LogEnd(e.fault.id, e.fault.order);
    return true;
  });
  LogBegin(id, order);
  active_.push_back({.fault = {.id = id, .order = std::move(order)}});
  return id;
}

void Faults::LogBegin(uint64_t id, const FaultOrder& order) {
  KIWI_LOG(kWarn, "fault injected node={} {}", options_.node, DescribeFault(id, order));
  links_.Record("inject " + order.kind + " id=" + std::to_string(id) +
                    " amount=" + std::to_string(order.amount),
                order.from, order.to);
}

void Faults::LogEnd(uint64_t id, const FaultOrder& order) {
  KIWI_LOG(kWarn, "fault cleared node={} {}", options_.node, DescribeFault(id, order));
  links_.Record("clear " + order.kind + " id=" + std::to_string(id), order.from, order.to);
}

Result<uint64_t> Faults::InjectLink(const FaultOrder& order, fault::LinkFaultKind kind) {
  const uint64_t id = links_.Inject({.from = order.from,
                                     .to = order.to,
                                     .kind = kind,
                                     .probability = order.probability,
                                     .delay_ms = order.amount});
  if (id == 0) {
    return Status(StatusCode::kBusy, "too many faults are active; FAULT.CLEAR ends them");
  }
  KIWI_LOG(kWarn, "fault injected node={} {}", options_.node, DescribeFault(id, order));
  MutexLock lock(mu_);
  active_.push_back({.fault = {.id = id, .order = order}, .link = true});
  return id;
}

Status Faults::SetNodeFault(const FaultOrder& order, bool on) {
  const int64_t amount = on ? order.amount : 0;
  if (order.kind == "clock-skew") {
    clock_.SetSkewMs(amount);
    return {};
  }
  if (order.kind == "clock-drift") {
    clock_.SetDriftPercent(static_cast<int>(amount));
    return {};
  }
  if (order.kind == "stale-index" || order.kind == "stalled-indexer") {
    (order.kind == "stale-index" ? fault::g_stale_index : fault::g_stalled_indexer) = on;
    return {};
  }
  if (fault_fs_ == nullptr) return NeedsFaultInjectionFs(order.kind);
  storage::FileFaults& disk = fault_fs_->faults();
  if (order.kind == "fsync-error") {
    disk.FailAllSyncs(on);
  } else if (order.kind == "slow-disk") {
    disk.SlowSyncs(std::chrono::milliseconds(amount));
  } else if (order.kind == "disk-full") {
    if (on) {
      disk.LimitSpace(static_cast<uint64_t>(amount));
    } else {
      disk.UnlimitSpace();
    }
  } else {
    return {StatusCode::kInvalidArgument, "unknown fault " + order.kind};
  }
  return {};
}

Status Faults::SetDisk(std::string_view fault, std::string_view value) {
  if (fault_fs_ == nullptr) return NeedsFaultInjectionFs(fault);
  KIWI_RETURN_IF_ERROR(fault_fs_->faults().Set(fault, value));
  KIWI_LOG(kWarn, "fault injected node={} kind=disk fault=\"{}\" value=\"{}\"", options_.node,
           fault, value);
  return {};
}

std::vector<ActiveFault> Faults::List() const {
  const std::vector<fault::LinkFaultEntry> rules = links_.List();
  std::vector<ActiveFault> faults;
  MutexLock lock(mu_);
  for (const Entry& entry : active_) {
    faults.push_back(entry.fault);
    const auto rule = std::find_if(rules.begin(), rules.end(),
                                   [&entry](const auto& r) { return r.id == entry.fault.id; });
    if (rule != rules.end()) faults.back().hits = rule->hits;
  }
  return faults;
}

void Faults::End(const Entry& entry) {
  const FaultOrder& order = entry.fault.order;
  if (entry.link) {
    KIWI_LOG(kWarn, "fault cleared node={} {}", options_.node,
             DescribeFault(entry.fault.id, order));
    (void)links_.Clear(entry.fault.id);
    return;
  }
  LogEnd(entry.fault.id, order);
  const Status ended = SetNodeFault(order, false);
  KIWI_CHECK(ended.ok(), "an active fault can always be ended");
}

bool Faults::Clear(uint64_t id) {
  MutexLock lock(mu_);
  const auto it = std::find_if(active_.begin(), active_.end(),
                               [id](const Entry& e) { return e.fault.id == id; });
  if (it == active_.end()) return false;
  End(*it);
  active_.erase(it);
  return true;
}

size_t Faults::ClearAll() {
  MutexLock lock(mu_);
  const size_t count = active_.size();
  for (const Entry& entry : active_) End(entry);
  active_.clear();
  if (fault_fs_ != nullptr) fault_fs_->faults().Clear();
  return count;
}

config::Rows FaultRows(FaultOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Bool("fault.enabled", &o.enabled, "no", 0,
           "Accept FAULT commands. Never enable this in production."),
      Enum("fault.file-layer", &o.file_layer, "auto", "auto|yes|no", kTestOnly,
           "Let the storage backends use a file layer that can inject faults. When the process is "
           "killed, unsynced data are then lost, as in a power cut. auto: if fault.enabled is yes. "
           "yes needs fault.enabled, too."),
      Text("fault.boot-id", &o.boot_id, "", kTestOnly,
           "Replaces the machine's boot id, to simulate a reboot in tests. Needs fault.enabled. "
           "Empty: the real boot id."),
      Bool("fault.poison", &o.poison, "no", kTestOnly,
           "Hang or crash while applying a write that has the argument poison:hang, poison:spin, "
           "poison:segfault, poison:stack-overflow, poison:failed-check, poison:bad-alloc, "
           "poison:leak or poison:kill. The search indexer does the same at a key such as "
           "index-poison:segfault. Needs fault.enabled."),
      Int("fault.probability-percent", &o.probability_percent, "100", 1, 100, 0,
          "Percentage of messages affected by a delay, drop, duplicate or reorder fault if "
          "FAULT.INJECT names no probability. The options below are defaults for its amount."),
      Int("fault.delay-ms", &o.amounts["delay"], "10", 1, 600000, 0,
          "Milliseconds by which a delay fault delays each message."),
      Int("fault.reorder-ms", &o.amounts["reorder"], "10", 1, 600000, 0,
          "Maximum milliseconds by which a reorder fault delays a message."),
      Int("fault.pause-ms", &o.amounts["pause"], "1000", 1, 60000, 0,
          "Milliseconds for which a pause fault stops the process."),
      Int("fault.slow-disk-ms", &o.amounts["slow-disk"], "100", 0, 60000, 0,
          "Milliseconds by which a slow-disk fault delays each sync."),
      Bytes("fault.disk-full-bytes", &o.amounts["disk-full"], "4096", 0, int64_t{1} << 50, 0,
            "Free space that a disk-full fault leaves."),
      Int("fault.clock-skew-ms", &o.amounts["clock-skew"], "1000", -31536000000, 31536000000, 0,
          "Milliseconds by which a clock-skew fault moves the wall clock."),
      Int("fault.clock-drift-percent", &o.amounts["clock-drift"], "5", -90, 900, 0,
          "Percentage by which a clock-drift fault speeds up the clock."),
  };
}

std::vector<config::Conflict> FindConflicts(const FaultOptions& options) {
  std::vector<config::Conflict> conflicts;
  constexpr const char* kReason = "needs fault.enabled yes";
  if (options.enabled) return conflicts;
  if (!options.boot_id.empty()) conflicts.push_back({"fault.boot-id", kReason});
  if (options.poison) conflicts.push_back({"fault.poison", kReason});
  if (options.file_layer == "yes") conflicts.push_back({"fault.file-layer", kReason, "auto or no"});
  return conflicts;
}

}  // namespace kiwi::server

namespace kiwi::commands {
namespace {

struct FaultKind {
  std::string_view name;
  bool link;              // Accepts FROM, TO and PROBABILITY.
  std::string_view unit;  // Empty if the fault takes no amount.
  int64_t min = 0;
  int64_t max = 0;
};

constexpr int64_t kYearMs = int64_t{365} * 24 * 3600 * 1000;
constexpr FaultKind kKinds[] = {
    {"delay", true, "ms", 1, 600'000},
    {"drop", true, ""},
    {"partition", true, ""},
    {"duplicate", true, ""},
    {"reorder", true, "ms", 1, 600'000},
    {"crash", false, ""},
    {"pause", false, "ms", 1, 60'000},
    {"fsync-error", false, ""},
    {"disk-full", false, "bytes", 0, int64_t{1} << 50},
    {"slow-disk", false, "ms", 0, 60'000},
    {"clock-skew", false, "ms", -kYearMs, kYearMs},
    {"clock-drift", false, "percent", -90, 900},
    {"stale-index", false, ""},
    {"stalled-indexer", false, ""},
};

void ReplyStatus(Context& ctx, const Status& status) {
  if (status.ok()) return ctx.reply.Ok();
  ctx.reply.Error("ERR " + std::string(status.message()));
}

// Returns the fault injector. If fault injection is disabled, replies with an error and returns
// null.
server::Faults* RequireFaults(Context& ctx) {
  server::Faults* const faults = ctx.server->faults;
  if (faults == nullptr) {
    ctx.reply.Error(
        "ERR fault injection is disabled: set fault.enabled yes in the configuration and restart "
        "the server");
  }
  return faults;
}

bool NodeArg(std::string_view text, uint64_t* id) {
  int64_t value = 0;
  if (text == "*") {
    *id = 0;
    return true;
  }
  if (!ParseInt64(text, &value) || value < 1) return false;
  *id = static_cast<uint64_t>(value);
  return true;
}

// Parses the argument at `*at`, which is either the fault's amount or an option, and advances `*at`
// past it. Returns false if the argument is invalid.
bool ParseWord(Args args, const FaultKind& kind, size_t* at, server::FaultOrder* order) {
  const auto amount = [&](std::string_view text) {
    return !kind.unit.empty() && ParseInt64(text, &order->amount) && order->amount >= kind.min &&
           order->amount <= kind.max;
  };
  const std::string_view word = args[*at];
  if (amount(word)) {
    *at += 1;
    return true;
  }
  if (*at + 1 >= args.size()) return false;
  const std::string_view value = args[*at + 1];
  *at += 2;
  if (!kind.unit.empty() && EqualsIgnoreCase(word, kind.unit)) return amount(value);
  if (!kind.link) return false;
  order->names_all |= value == "*";
  if (EqualsIgnoreCase(word, "from")) return NodeArg(value, &order->from);
  if (EqualsIgnoreCase(word, "to")) return NodeArg(value, &order->to);
  return EqualsIgnoreCase(word, "probability") && kind.name != "partition" &&
         ParseDouble(value, &order->probability) && order->probability > 0 &&
         order->probability <= 1;
}

void Inject(Context& ctx) {
  server::Faults* const faults = RequireFaults(ctx);
  if (faults == nullptr) return;
  const auto* const kind =
      std::find_if(std::begin(kKinds), std::end(kKinds),
                   [&](const FaultKind& k) { return EqualsIgnoreCase(ctx.args[1], k.name); });
  if (kind == std::end(kKinds)) {
    std::string names;
    for (const FaultKind& k : kKinds) names += (names.empty() ? "" : ", ") + std::string(k.name);
    return ctx.reply.Error("ERR unknown fault; known: " + names);
  }
  server::FaultOrder order{.kind = std::string(kind->name)};
  if (!kind->unit.empty()) order.amount = faults->DefaultAmount(kind->name);
  if (kind->link && kind->name != "partition") order.probability = faults->DefaultProbability();
  for (size_t at = 2; at < ctx.args.size();) {
    if (ParseWord(ctx.args, *kind, &at, &order)) continue;
    std::string usage = "FAULT.INJECT " + order.kind;
    if (!kind->unit.empty()) usage += " [" + std::string(kind->unit) + "] <n>";
    if (kind->link) usage += " [from <id|*>] [to <id|*>]";
    if (kind->link && kind->name != "partition") usage += " [probability <p>]";
    return ctx.reply.Error("ERR syntax error, or a value out of range; usage: " + usage);
  }
  const Result<uint64_t> id = faults->Inject(order);
  if (!id.ok()) return ReplyStatus(ctx, id.status());
  ctx.reply.Integer(static_cast<int64_t>(*id));
}

void ReplyNode(Context& ctx, std::string_view name, uint64_t id) {
  ctx.reply.Bulk(name);
  ctx.reply.Bulk(id == 0 ? "*" : std::to_string(id));
}

void FaultList(Context& ctx) {
  server::Faults* const faults = RequireFaults(ctx);
  if (faults == nullptr) return;
  const std::vector<server::ActiveFault> active = faults->List();
  ctx.reply.Array(active.size());
  for (const server::ActiveFault& each : active) {
    ReplyMap(ctx.reply, {{"id", each.id}, {"kind", each.order.kind}}, /*further=*/5);
    ReplyNode(ctx, "from", each.order.from);
    ReplyNode(ctx, "to", each.order.to);
    ctx.reply.Bulk("probability");
    ctx.reply.Double(each.order.probability);
    ctx.reply.Bulk("amount");
    ctx.reply.Integer(each.order.amount);
    ctx.reply.Bulk("hits");
    ctx.reply.Integer(static_cast<int64_t>(each.hits));
  }
}

void Clear(Context& ctx) {
  server::Faults* const faults = RequireFaults(ctx);
  if (faults == nullptr) return;
  if (ctx.args.size() > 2) return ReplyArityError(ctx, "fault.clear");
  if (ctx.args.size() == 1 || EqualsIgnoreCase(ctx.args[1], "all")) {
    return ctx.reply.Integer(static_cast<int64_t>(faults->ClearAll()));
  }
  int64_t id = 0;
  if (!IntArg(ctx, ctx.args[1], &id)) return;
  ctx.reply.Integer(id > 0 && faults->Clear(static_cast<uint64_t>(id)) ? 1 : 0);
}

void FaultLog(Context& ctx) {
  server::Faults* const faults = RequireFaults(ctx);
  if (faults == nullptr) return;
  if (ctx.args.size() > 2) return ReplyArityError(ctx, "fault.log");
  int64_t count = 100;
  if (ctx.args.size() == 2 && !RangeArg(ctx, ctx.args[1], 0, 1 << 20, &count)) return;
  const std::vector<fault::LinkFaultEvent> events = faults->links().Events();
  const size_t shown = std::min(events.size(), static_cast<size_t>(count));
  ctx.reply.Array(shown);
  for (size_t i = events.size() - shown; i < events.size(); ++i) {
    ReplyMap(ctx.reply, {{"time", events[i].wall_ms}, {"event", events[i].what}}, /*further=*/2);
    ReplyNode(ctx, "from", events[i].from);
    ReplyNode(ctx, "to", events[i].to);
  }
}

void Disk(Context& ctx) {
  server::Faults* const faults = RequireFaults(ctx);
  if (faults != nullptr) ReplyStatus(ctx, faults->SetDisk(ctx.args[1], ctx.args[2]));
}

constexpr uint32_t kFaultFlags = kAdmin | kNoScript | kLoading | kStale | kNoMulti;

constexpr CommandSpec kFaultCommands[] = {
    Spec("fault.clear", Clear, -1, kFaultFlags, kNoKeys,
         {"[id | ALL]", "7.0.0", "O(N) where N is the number of faults",
          "Ends one injected fault, or all."},
         {.special = Special::kFault}),
    Spec("fault.disk", Disk, 3, kAdmin | kNoScript | kLoading | kStale, kNoKeys,
         {"(FAIL-SYNC | FAIL-ALL-SYNCS | LIE-SYNC | LIE-ALL-SYNCS | SPACE-LEFT | SLOW-SYNC-MS | "
          "SLOW-READ-MS | FLIP-READS | PATHS | CLEAR) value",
          "7.0.0", "O(1)",
          "Makes the disk under this server fail, lie, fill up or slow down, for tests."},
         {.special = Special::kFault}),
    Spec("fault.inject", Inject, -2, kFaultFlags, kNoKeys,
         {"fault [amount] [FROM id] [TO id] [PROBABILITY p]", "7.0.0", "O(1)",
          "Breaks links, disk, clocks or the server itself, for tests. Returns the fault's id."},
         {.special = Special::kFault}),
    Spec("fault.list", FaultList, 1, kFaultFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the number of faults", "Lists the active injected faults."},
         {.special = Special::kFault}),
    Spec("fault.log", FaultLog, -1, kFaultFlags, kNoKeys,
         {"[count]", "7.0.0", "O(N) where N is the number of events",
          "Returns the latest fault injection events: which faults were injected, and what they "
          "affected."},
         {.special = Special::kFault}),
};

}  // namespace

Family FaultCommands() { return {Group::kServer, kFaultCommands}; }

}  // namespace kiwi::commands
