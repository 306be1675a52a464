#include "server/faults.h"

#include <spdlog/fmt/ranges.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <climits>
#include <cmath>
#include <csignal>
#include <ctime>
#include <set>
#include <utility>

#include "base/fault/index_faults.h"
#include "base/log.h"
#include "base/numbers.h"
#include "base/random.h"
#include "commands/core/args.h"

namespace kiwi::server {
namespace {

using commands::EqualsIgnoreCase;

// --- parsing ---

struct FaultKind {
  enum Part : uint8_t { kLink, kProcess, kDisk, kOther };

  std::string_view name;
  Part part;
  std::string_view unit = {};  // Empty if the fault takes no amount.
  int64_t min = 0;
  int64_t max = 0;

  bool takes_probability() const { return part == kLink && name != "partition"; }
};

constexpr int64_t kSkewMsMax = int64_t{365} * 24 * 3600 * 1000;
constexpr FaultKind kFaultKinds[] = {
    {"delay", FaultKind::kLink, "ms", 1, 600'000},
    {"drop", FaultKind::kLink},
    {"partition", FaultKind::kLink},
    {"duplicate", FaultKind::kLink},
    {"reorder", FaultKind::kLink, "ms", 1, 600'000},
    {"crash", FaultKind::kProcess},
    {"pause", FaultKind::kProcess, "ms", 1, 60'000},
    {"fsync-error", FaultKind::kDisk},
    {"disk-full", FaultKind::kDisk, "bytes", 0, int64_t{1} << 50},
    {"slow-disk", FaultKind::kDisk, "ms", 0, 60'000},
    {"clock-skew", FaultKind::kOther, "ms", -kSkewMsMax, kSkewMsMax},
    {"clock-drift", FaultKind::kOther, "percent", -90, 900},
    {"stale-index", FaultKind::kOther},
    {"stalled-indexer", FaultKind::kOther},
};

// Returns null for an unknown name.
const FaultKind* FindFaultKind(std::string_view name) {
  const auto* const kind = std::ranges::find_if(
      kFaultKinds, [name](const FaultKind& each) { return EqualsIgnoreCase(name, each.name); });
  return kind != std::end(kFaultKinds) ? kind : nullptr;
}

Status BadFault(std::string message) { return {StatusCode::kInvalidArgument, std::move(message)}; }

Status UsageOf(const FaultKind& kind) {
  std::string usage = "FAULT.INJECT " + std::string(kind.name);
  if (!kind.unit.empty()) usage += " [" + std::string(kind.unit) + "] <n>";
  if (kind.part == FaultKind::kLink) usage += " [from <id|*>] [to <id|*>]";
  if (kind.takes_probability()) usage += " [probability <p>]";
  usage += kind.name == "crash" ? " [node <id>]" : " [node <id>] [for <ms>]";
  return BadFault("syntax error, or a value out of range; usage: " + usage);
}

bool ParseAmount(const FaultKind& kind, std::string_view text, FaultOrder* order) {
  int64_t amount = 0;
  if (kind.unit.empty() || !ParseInt64(text, &amount) || amount < kind.min || amount > kind.max)
    return false;
  order->amount = amount;
  return true;
}

// Parses a node id, or "*" as 0.
bool ParseLinkEnd(std::string_view text, uint64_t* id) {
  *id = 0;
  return text == "*" || (ParseUint64(text, id) && *id != 0);
}

uint32_t ChanceOf(double probability) {
  return static_cast<uint32_t>(std::max(1.0, std::round(probability * FaultOrder::kCertain)));
}

Status ParseFaultOption(const FaultKind& kind, std::string_view name, std::string_view value,
                        FaultOrder* order) {
  constexpr int64_t kDurationMsMax = int64_t{7} * 24 * 3600 * 1000;
  const auto is = [name](std::string_view option) { return EqualsIgnoreCase(name, option); };
  bool valid = false;
  if (is("node")) {
    if (ParseUint64(value, &order->node) && order->node != 0) return {};
    return BadFault("NODE needs the id of one node");
  }
  // A pause lasts for its amount.
  if ((!kind.unit.empty() && is(kind.unit)) || (is("for") && kind.part == FaultKind::kProcess)) {
    valid = ParseAmount(kind, value, order);
  } else if (is("for")) {
    int64_t& ms = order->duration_ms;
    if (ParseInt64(value, &ms) && ms >= 1 && ms <= kDurationMsMax) return {};
    return BadFault(fmt::format("FOR needs a duration of 1 to {} milliseconds", kDurationMsMax));
  } else if (kind.part == FaultKind::kLink && (is("from") || is("to"))) {
    valid = ParseLinkEnd(value, is("from") ? &order->from : &order->to);
  } else if (double p = 0; kind.takes_probability() && is("probability")) {
    valid = ParseDouble(value, &p) && p > 0 && p <= 1;
    if (valid) order->chance = ChanceOf(p);
  }
  return valid ? Status() : UsageOf(kind);
}

// If a link fault names only one other node, fills in order->node as the other end. Fails for a
// link between two other nodes, because a node can disturb only its own links. `names_all` is true
// if FROM or TO was given as "*".
Status CompleteEnds(bool names_all, FaultOrder* order) {
  const uint64_t own = order->node;
  if (order->from != 0 && order->from == order->to)
    return BadFault("FROM and TO name the same node");
  if (order->from == own || order->to == own) return {};
  if (names_all || (order->from != 0 && order->to != 0)) {
    return BadFault(
        fmt::format("node {} can disturb only its own links: name it in FROM or TO, or "
                    "name one of the nodes concerned in NODE",
                    own));
  }
  if (order->from != 0) {
    order->to = own;
  } else if (order->to != 0) {
    order->from = own;
  }
  return {};
}

// --- effects ---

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
                     name(order.from), name(order.to), order.probability(), order.amount, id);
}

[[noreturn]] void Crash() {
  FlushLog();
  while (true) kill(getpid(), SIGKILL);
}

Status NoDisk() {
  return {StatusCode::kFailedPrecondition,
          "this node keeps its data only in memory, so a fault of the disk would have no effect"};
}

}  // namespace

Faults::Faults(Clock* clock, FaultOptions options)
    : options_(std::move(options)),
      real_clock_(*clock),
      skewed_clock_(clock),
      links_(EntropySeed()),
      fault_fs_(options_.file_layer ? std::make_unique<storage::FaultInjectionFs>() : nullptr),
      disk_(fault_fs_ ? fault_fs_->faults() : storage::DiskFaults()) {}

Faults::~Faults() {
  timer_.Stop();
  disk_.Clear();
}

Result<FaultOrder> Faults::Parse(std::span<const std::string_view> words) const {
  // Without an end, a partition would lock out whoever can reach the node only through its peers.
  constexpr int64_t kDurationWithNodeMs = 60'000;
  const FaultKind* const kind = words.empty() ? nullptr : FindFaultKind(words[0]);
  if (kind == nullptr) {
    std::string names;
    for (const FaultKind& k : kFaultKinds)
      names += (names.empty() ? "" : ", ") + std::string(k.name);
    return BadFault("unknown fault; known: " + names);
  }
  FaultOrder order{.kind = std::string(kind->name)};
  if (const auto amount = options_.amounts.find(order.kind); amount != options_.amounts.end())
    order.amount = amount->second;
  if (kind->takes_probability()) order.chance = ChanceOf(options_.probability_percent / 100.0);
  for (size_t at = 1; at < words.size(); ++at) {
    if (ParseAmount(*kind, words[at], &order)) continue;
    if (++at == words.size()) return UsageOf(*kind);
    KIWI_RETURN_IF_ERROR(ParseFaultOption(*kind, words[at - 1], words[at], &order));
  }
  if (order.node != 0 && order.duration_ms == 0 && kind->part != FaultKind::kProcess)
    order.duration_ms = kDurationWithNodeMs;
  if (order.node == 0) order.node = node();
  if (kind->part == FaultKind::kLink) {
    KIWI_RETURN_IF_ERROR(CompleteEnds(std::ranges::count(words, "*") != 0, &order));
  } else {
    order.from = order.to = order.node;
  }
  return order;
}

// --- beginning and ending ---

Result<ActiveFault> Faults::Prepare(const FaultOrder& order) {
  constexpr int64_t kBeginAfterMs = 1000;
  if (FindFaultKind(order.kind)->part == FaultKind::kDisk && !options_.has_disk) return NoDisk();
  MutexLock lock(mu_);
  if (entries_.size() >= kFaultsMax)
    return Status(StatusCode::kBusy, "too many faults are active; FAULT.CLEAR ends them");
  KIWI_RETURN_IF_ERROR(timer_.Start(runtime::Service::kNever, [this] { RunDue(); }));
  Schedule(entries_[++last_id_] = {.order = order}, kBeginAfterMs);
  const int64_t duration_ms = order.kind == "pause" ? order.amount : order.duration_ms;
  return ActiveFault{
      .id = last_id_, .order = order, .left_ms = duration_ms != 0 ? duration_ms : -1};
}

void Faults::Schedule(Entry& entry, int64_t delay_ms) {
  entry.due_ns = delay_ms == 0 ? 0 : real_clock_.MonotonicNs() + delay_ms * 1'000'000;
  timer_.Wake();
}

Status Faults::Begin(uint64_t id) {
  FaultOrder order;
  {
    MutexLock lock(mu_);
    const auto found = entries_.find(id);
    if (found == entries_.end() || found->second.begun) return {};
    order = found->second.order;
    if (FindFaultKind(order.kind)->part != FaultKind::kProcess) {
      Apply(found);
      return {};
    }
    entries_.erase(found);
    LogBegin(id, order);  // Log first, because the fault kills or stops this process.
  }
  if (order.kind == "crash") Crash();
  Status paused = PauseProcess(order.amount);
  MutexLock lock(mu_);
  LogEnd(id, {.order = order}, "expire");
  return paused;
}

void Faults::Apply(Entries::iterator fault) {
  auto& [id, entry] = *fault;
  const FaultOrder& order = entry.order;
  if (fault::LinkFaultKind kind; fault::ParseLinkFaultKind(order.kind, &kind)) {
    entry.rule = links_.Inject({.from = order.from,
                                .to = order.to,
                                .kind = kind,
                                .probability = order.probability(),
                                .delay_ms = order.amount});
  } else {
    // The new fault replaces an active one of the same kind, without a gap between them.
    const auto old = std::ranges::find_if(entries_, [&order](const auto& other) {
      return other.second.begun && other.second.order.kind == order.kind;
    });
    if (old != entries_.end()) {
      LogEnd(old->first, old->second, "clear");
      entries_.erase(old);
    }
    Switch(order, true);
  }
  entry.begun = true;
  Schedule(entry, order.duration_ms);
  LogBegin(id, order);
}

void Faults::Switch(const FaultOrder& order, bool on) {
  const int64_t amount = on ? order.amount : 0;
  if (order.kind == "clock-skew") {
    skewed_clock_.SetSkewMs(amount);
  } else if (order.kind == "clock-drift") {
    skewed_clock_.SetDriftPercent(static_cast<int>(amount));
  } else if (order.kind == "fsync-error") {
    disk_.FailAllSyncs(on);
  } else if (order.kind == "slow-disk") {
    disk_.SlowSyncs(std::chrono::milliseconds(amount));
  } else if (order.kind == "disk-full") {
    on ? disk_.LimitSpace(static_cast<uint64_t>(amount)) : disk_.UnlimitSpace();
  } else {
    (order.kind == "stale-index" ? fault::g_stale_index : fault::g_stalled_indexer) = on;
  }
}

void Faults::End(Entries::iterator fault, std::string_view verb) {
  if (const auto& [id, entry] = *fault; entry.begun) {
    LogEnd(id, entry, verb);
    entry.rule != 0 ? void(links_.Clear(entry.rule)) : Switch(entry.order, false);
  }
  entries_.erase(fault);
}

void Faults::RunDue() {
  std::vector<uint64_t> overdue;
  {
    MutexLock lock(mu_);
    const int64_t now_ns = real_clock_.MonotonicNs();
    for (auto next = entries_.begin(); next != entries_.end();) {
      const auto fault = next++;
      const Entry& entry = fault->second;
      if (entry.due_ns == 0) continue;
      if (entry.due_ns > now_ns) {
        timer_.WakeAfter(runtime::Duration(entry.due_ns - now_ns));
      } else if (entry.begun) {
        End(fault, "expire");
      } else {
        overdue.push_back(fault->first);
      }
    }
  }
  for (const uint64_t id : overdue) {
    if (const Status begun = Begin(id); !begun.ok())
      KIWI_LOG(kWarn, "cannot inject a fault id={} error=\"{}\"", id, begun.message());
  }
}

uint64_t Faults::Clear(std::optional<uint64_t> id) {
  MutexLock lock(mu_);
  const size_t before = entries_.size();
  if (!id) {
    while (!entries_.empty()) End(entries_.begin(), "clear");
    disk_.Clear();
  } else if (const auto found = entries_.find(*id); found != entries_.end()) {
    End(found, "clear");
  }
  return before - entries_.size();
}

Status Faults::SetDisk(std::string_view fault, std::string_view value) {
  if (!options_.has_disk && fault != "clear") return NoDisk();
  if (fault_fs_ == nullptr && (fault.starts_with("lie-") || fault == "flip-reads")) {
    return {StatusCode::kFailedPrecondition,
            std::string(fault) + " needs fault.file-layer yes in the configuration, and a restart"};
  }
  KIWI_RETURN_IF_ERROR(disk_.Set(fault, value));
  KIWI_LOG(kWarn, "fault injected node={} kind=disk fault=\"{}\" value=\"{}\"", node(), fault,
           value);
  return {};
}

// --- reporting ---

void Faults::LogBegin(uint64_t id, const FaultOrder& order) {
  const std::string duration =
      order.duration_ms == 0 ? "" : fmt::format(" for_ms={}", order.duration_ms);
  KIWI_LOG(kWarn, "fault injected node={} {:s}{:s}", node(), DescribeFault(id, order), duration);
  Record(fmt::format("inject {} id={} amount={}{}", order.kind, id, order.amount, duration), order);
}

void Faults::LogEnd(uint64_t id, const Entry& entry, std::string_view verb) {
  const std::string hits =
      entry.rule == 0 ? "" : fmt::format(" hits={}", links_.HitsOf(entry.rule));
  KIWI_LOG(kWarn, "fault cleared node={} {:s}{:s}", node(), DescribeFault(id, entry.order), hits);
  Record(fmt::format("{} {} id={}{}", verb, entry.order.kind, id, hits), entry.order);
}

void Faults::Record(std::string what, const FaultOrder& order) {
  if (events_.size() == kEventsKept) events_.pop_front();
  events_.push_back({real_clock_.WallMs(), std::move(what), order.from, order.to});
}

std::vector<ActiveFault> Faults::List() const {
  std::vector<ActiveFault> faults;
  MutexLock lock(mu_);
  const int64_t now_ns = real_clock_.MonotonicNs();
  for (const auto& [id, entry] : entries_) {
    if (!entry.begun) continue;
    const int64_t left_ms = std::max<int64_t>(0, entry.due_ns - now_ns) / 1'000'000;
    faults.push_back(
        {id, entry.order, links_.HitsOf(entry.rule), entry.due_ns != 0 ? left_ms : -1});
  }
  return faults;
}

std::vector<FaultEvent> Faults::Events(size_t count) const {
  MutexLock lock(mu_);
  return {events_.end() - static_cast<ptrdiff_t>(std::min(count, events_.size())), events_.end()};
}

std::string Faults::Describe() const {
  std::set<std::string_view> kinds;
  bool explains_disk = false;
  MutexLock lock(mu_);
  for (const auto& [id, entry] : entries_) {
    if (!entry.begun) continue;
    kinds.insert(entry.order.kind);
    explains_disk |= FindFaultKind(entry.order.kind)->part == FaultKind::kDisk;
  }
  if (disk_.active() && !explains_disk) kinds.insert("FAULT.DISK");
  return kinds.empty() ? "" : fmt::format("injected faults are active: {}", fmt::join(kinds, ", "));
}

// --- options ---

Status FaultsDisabled() {
  return {StatusCode::kFailedPrecondition,
          "fault injection is disabled: set fault.enabled yes in the configuration and restart the "
          "server"};
}

config::Rows FaultRows(FaultOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Bool("fault.enabled", &o.enabled, "no", 0,
           "Accept FAULT commands, which let an administrator stop or cut off this node. Nothing "
           "else changes until a fault is injected.",
           "raft.fault_injection.enabled"),
      Bool("fault.file-layer", &o.file_layer, "no", kTestOnly,
           "Keep unsynced data in memory, and never sync the real files, so that killing the "
           "process loses what a power cut would. Needs fault.enabled."),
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
          "Milliseconds by which a slow-disk fault delays each sync, and each read of the cold "
          "store."),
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
  if (options.file_layer) conflicts.push_back({"fault.file-layer", kReason});
  return conflicts;
}

}  // namespace kiwi::server
