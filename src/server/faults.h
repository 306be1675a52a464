// Injects faults into this process for tests, on behalf of the FAULT commands. The Faults object
// exists only if fault.enabled is set at startup, and outlives the components that it affects.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/fault/link_faults.h"
#include "base/fault/skewed_clock.h"
#include "base/mutex.h"
#include "base/status.h"
#include "config/option.h"
#include "storage/fs/fault_injection_fs.h"

namespace kiwi::server {

struct FaultOptions {
  bool enabled = false;
  uint64_t node = 0;  // The id of this node.
  std::string file_layer;
  std::string boot_id;
  bool poison = false;
  int probability_percent = 0;  // The default probability of link faults.
  // The default FaultOrder::amount for each kind of fault.
  std::map<std::string, int64_t> amounts = {};
};

config::Rows FaultRows(FaultOptions& o);
std::vector<config::Conflict> FindConflicts(const FaultOptions& options);

struct FaultOrder {
  std::string kind;  // In lower case.
  // The node ids at the ends of a link, or 0 for any node. For other kinds of faults, Inject sets
  // both to this node.
  uint64_t from = 0;
  uint64_t to = 0;
  double probability = 1.0;  // The chance that a link fault hits a message.
  int64_t amount = 0;        // In the kind's unit: milliseconds, percent or bytes.
  bool names_all = false;    // True if FROM or TO was given as "*".
};

struct ActiveFault {
  uint64_t id = 0;
  FaultOrder order;
  uint64_t hits = 0;  // The number of messages that a link fault has hit.
};

// Thread-safe.
class Faults {
 public:
  Faults(Clock* clock, FaultOptions options);

  Clock& clock() { return clock_; }
  fault::LinkFaults& links() { return links_; }
  storage::FaultInjectionFs* fault_fs() { return fault_fs_.get(); }  // May be null.

  // These two methods return the configured values for arguments that FAULT.INJECT omits.
  int64_t DefaultAmount(std::string_view kind) const;
  double DefaultProbability() const { return options_.probability_percent / 100.0; }
  // Starts a fault and returns its id, which is never reused. Returns kUnavailable if the fault
  // needs a FaultInjectionFs and there is none, kBusy if too many faults are active, and
  // kInvalidArgument for a link between two other nodes. For "pause", returns once the process
  // resumes; for "crash", never returns.
  Result<uint64_t> Inject(const FaultOrder& given);
  // Calls storage::FileFaults::Set for FAULT.DISK. Returns kUnavailable without a FaultInjectionFs.
  Status SetDisk(std::string_view fault, std::string_view value);
  // Returns the active faults, sorted by id.
  std::vector<ActiveFault> List() const;
  // Ends one fault. Returns false if there is no such fault.
  bool Clear(uint64_t id);
  // Ends all faults, including those set by FAULT.DISK. Returns the number of faults ended, not
  // counting the FAULT.DISK ones.
  size_t ClearAll();

 private:
  struct Entry {
    ActiveFault fault;
    bool link = false;  // True for a link fault, which has a rule with the same id in links_.
  };

  Result<uint64_t> InjectLink(const FaultOrder& order, fault::LinkFaultKind kind)
      KIWI_EXCLUDES(mu_);
  // Starts or ends a clock or disk fault.
  Status SetNodeFault(const FaultOrder& order, bool on);
  // These two methods record the start or end of a non-link fault, in the server's log and in
  // FAULT.LOG.
  void LogBegin(uint64_t id, const FaultOrder& order);
  void LogEnd(uint64_t id, const FaultOrder& order);
  void End(const Entry& entry);

  const FaultOptions options_;
  fault::SkewedClock clock_;
  fault::LinkFaults links_;
  const std::unique_ptr<storage::FaultInjectionFs> fault_fs_;
  mutable Mutex mu_;
  std::vector<Entry> active_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::server
