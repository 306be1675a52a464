// The faults that are injected into this process, on behalf of the FAULT commands. The Faults
// object exists only if fault.enabled is set at startup, and outlives the components that it
// affects. Until the first injection, it changes nothing and has no thread.
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/fault/link_faults.h"
#include "base/fault/skewed_clock.h"
#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "config/option.h"
#include "storage/fs/fault_injection_fs.h"

namespace kiwi::server {

struct FaultOptions {
  bool enabled = false;
  uint64_t node = 0;     // The id of this node.
  bool has_disk = true;  // False for a cache without a cold store.
  bool file_layer = false;
  std::string boot_id;
  bool poison = false;
  int probability_percent = 0;  // The default probability of link faults.
  // The default FaultOrder::amount for each kind of fault.
  std::map<std::string, int64_t> amounts = {};
};

config::Rows FaultRows(FaultOptions& o);
std::vector<config::Conflict> FindConflicts(const FaultOptions& options);
Status FaultsDisabled();  // Returns the error of a node without fault.enabled.

// The arguments of FAULT.INJECT.
struct FaultOrder {
  static constexpr uint32_t kCertain = 1'000'000'000;

  std::string kind;   // In lower case.
  uint64_t node = 0;  // The node that suffers the fault.
  // The node ids at the ends of a link, or 0 for any node. For other kinds of faults, both are
  // `node`.
  uint64_t from = 0;
  uint64_t to = 0;
  uint32_t chance = kCertain;  // That a link fault hits a message, in billionths.
  int64_t amount = 0;          // In the kind's unit: milliseconds, percent or bytes.
  int64_t duration_ms = 0;     // 0 until the fault is cleared.

  double probability() const { return static_cast<double>(chance) / kCertain; }
  static auto Fields(auto& o) {
    return std::tie(o.kind, o.node, o.from, o.to, o.chance, o.amount, o.duration_ms);
  }
};

struct ActiveFault {
  uint64_t id = 0;  // Unique within the process of order.node.
  FaultOrder order;
  uint64_t hits = 0;     // The number of messages that a link fault has hit.
  int64_t left_ms = -1;  // -1 if the fault does not end by itself.

  static auto Fields(auto& f) { return std::tie(f.id, f.order, f.hits, f.left_ms); }
};

struct FaultEvent {
  int64_t unix_ms = 0;
  std::string what;  // Such as "inject delay id=3 amount=10" or "expire delay id=3 hits=120".
  uint64_t from = 0;
  uint64_t to = 0;

  static auto Fields(auto& e) { return std::tie(e.unix_ms, e.what, e.from, e.to); }
};

// Thread-safe.
class Faults {
 public:
  static constexpr size_t kFaultsMax = 1024;
  static constexpr size_t kEventsKept = 4096;

  // `clock` also times the faults, so that a drift does not change their duration.
  Faults(Clock* clock, FaultOptions options);
  ~Faults();

  uint64_t node() const { return options_.node; }
  Clock& clock() { return skewed_clock_; }
  fault::LinkFaults& links() { return links_; }
  storage::FaultInjectionFs* fault_fs() { return fault_fs_.get(); }  // Null without the file layer.

  // Parses the words after FAULT.INJECT, and takes omitted values from this node's options. Returns
  // kInvalidArgument with a message for the client.
  Result<FaultOrder> Parse(std::span<const std::string_view> words) const;
  // Accepts a parsed fault of this node, which begins at Begin, or else after a second. Returns
  // kBusy if too many faults are active, and kFailedPrecondition if this one could have no effect.
  Result<ActiveFault> Prepare(const FaultOrder& order) KIWI_EXCLUDES(mu_);
  // Begins a prepared fault, unless it has begun or was cleared. For "pause", returns once the
  // process resumes; for "crash", never returns.
  Status Begin(uint64_t id) KIWI_EXCLUDES(mu_);
  // Calls storage::FileFaults::Set for FAULT.DISK. Returns kFailedPrecondition if the fault could
  // have no effect.
  Status SetDisk(std::string_view fault, std::string_view value);

  // Ends one fault, or with nullopt all, including those of FAULT.DISK. Returns the number of ended
  // faults that had an id.
  uint64_t Clear(std::optional<uint64_t> id) KIWI_EXCLUDES(mu_);

  std::vector<ActiveFault> List() const KIWI_EXCLUDES(mu_);  // Sorted by id.
  // Returns the latest `count` beginnings and ends of faults, oldest first.
  std::vector<FaultEvent> Events(size_t count) const KIWI_EXCLUDES(mu_);
  // Names the kinds of the active faults for the node's condition. Empty if there are none.
  std::string Describe() const KIWI_EXCLUDES(mu_);

 private:
  struct Entry {
    FaultOrder order;
    bool begun = false;
    int64_t due_ns = 0;  // When it begins or, once begun, ends. 0 for never.
    uint64_t rule = 0;   // The id of a link fault's rule in links_.
  };
  using Entries = std::map<uint64_t, Entry>;  // By id.

  // Turns a fault of the clock, the disk or the indexes on or off.
  void Switch(const FaultOrder& order, bool on);
  // Begins a fault that is neither a pause nor a crash.
  void Apply(Entries::iterator fault) KIWI_REQUIRES(mu_);
  void RunDue() KIWI_EXCLUDES(mu_);
  void Schedule(Entry& entry, int64_t delay_ms) KIWI_REQUIRES(mu_);
  // `verb` is "clear" or "expire".
  void End(Entries::iterator fault, std::string_view verb) KIWI_REQUIRES(mu_);
  // These two methods write to the server's log and to FAULT.LOG.
  void LogBegin(uint64_t id, const FaultOrder& order) KIWI_REQUIRES(mu_);
  void LogEnd(uint64_t id, const Entry& entry, std::string_view verb) KIWI_REQUIRES(mu_);
  void Record(std::string what, const FaultOrder& order) KIWI_REQUIRES(mu_);

  const FaultOptions options_;
  Clock& real_clock_;
  fault::SkewedClock skewed_clock_;
  fault::LinkFaults links_;
  const std::unique_ptr<storage::FaultInjectionFs> fault_fs_;
  storage::FileFaults& disk_;  // Those of fault_fs_, or else of the real files.

  mutable Mutex mu_;
  uint64_t last_id_ KIWI_GUARDED_BY(mu_) = 0;
  Entries entries_ KIWI_GUARDED_BY(mu_);
  std::deque<FaultEvent> events_ KIWI_GUARDED_BY(mu_);

  runtime::Service timer_{"kiwi-faults"};
};

}  // namespace kiwi::server
