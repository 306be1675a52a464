// Every fault that tests inject into this process, behind the FAULT commands. Made at start-up when
// fault.enabled says so, and outlives whatever it breaks.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "base/status.h"
#include "fault/link_faults.h"
#include "fault/skewed_clock.h"
#include "storage/fs/fault_injection_fs.h"

namespace kiwi::server {

struct FaultOptions {
  uint64_t node = 0;         // this one
  bool fault_fs = true;      // a layer that can fail is to be put under the backends
  double probability = 1.0;  // of a fault of links that names none
  std::map<std::string, int64_t> amounts = {};  // by kind, likewise
};

struct FaultOrder {
  std::string kind;          // of the table, in lower case
  uint64_t from = 0;         // of a link: node ids; 0: any. Else this node's, once it is injected
  uint64_t to = 0;           //
  double probability = 1.0;  // of a link, of each message
  int64_t amount = 0;        // in the kind's unit: milliseconds, percent or bytes
  bool names_all = false;    // An end of the link was given as "*".
};

struct ActiveFault {
  uint64_t id = 0;
  FaultOrder order;
  uint64_t hits = 0;  // of a link: messages it has met
};

struct FaultEvent {
  int64_t wall_ms = 0;
  std::string what;
  uint64_t from = 0;
  uint64_t to = 0;
};

// The class is thread-safe.
class Faults {
 public:
  Faults(Clock* clock, FaultOptions options);

  Clock& clock() { return clock_; }
  fault::LinkFaults& links() { return links_; }
  storage::FaultInjectionFs* fault_fs() { return fault_fs_.get(); }  // may be null

  // What stands for what an order leaves out: the configuration's.
  int64_t DefaultAmount(std::string_view kind) const;
  double DefaultProbability() const { return options_.probability; }
  // The fault's id, never used again. kUnavailable: it needs the FaultInjectionFs; kBusy: too many;
  // kInvalidArgument: it names links of other nodes.
  // "pause" returns once the process runs again; "crash" does not.
  Result<uint64_t> Inject(const FaultOrder& given);
  // FAULT.DISK, by the names of storage::FileFaults::Set. kUnavailable: it needs the FaultInjectionFs.
  Status SetDisk(std::string_view fault, std::string_view value);
  std::vector<ActiveFault> List() const;
  // ascending by id
  bool Clear(uint64_t id);
  // false: no such fault
  size_t ClearAll();
  // those of FAULT.DISK as well
  std::vector<FaultEvent> Events() const;

 private:
  struct Entry {
    ActiveFault fault;
    bool link = false;  // a rule of links_, with the same id
  };

  Result<uint64_t> InjectLink(const FaultOrder& order, fault::LinkFaultKind kind)
      KIWI_EXCLUDES(mu_);
  // Begins a fault of the node, or ends it.
  Status SetNodeFault(const FaultOrder& order, bool on);
  // Tell of a fault of the node, in the log and in FAULT.LOG.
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
