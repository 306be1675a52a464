// Decides what a node does about a poison record: a command, transaction or script on which the
// applier crashes or hangs. Every node applies it, and applies it again at each start, so it would
// stop the cluster permanently (docs/decisions/048-poison-records.md). The terms are:
//
// - Mark: a node that fails in record P stores a mark and restarts. If it fails there again, it is
//   stuck. A node that is killed in P twice is stuck too, but only until its next retry.
// - Hold: a stuck node applies no commands. It still follows the log and applies membership
//   changes, so it can vote and lead. When the hold ends, it reads the skipped entries from the
//   log.
// - Proof: a node has proof if none of its runs can have finished P. The mark carries the proof
//   from run to run as a bound, which a run withdraws before it finishes a record at or after it.
// - Promise: a node that is stuck by its own failures, and has proof, never tries P again. So its
//   report stays true however late it arrives.
// - Skip: if every member since P has promised, no node has acknowledged P or anything after it.
//   The leader logs a skip entry, and all nodes skip P and the later records of clients, among
//   which there may be more poison. On less evidence, only an operator may skip P, and only P.
//
// No checkpoint ends between a record and its skip entry. So if a node meets a skip entry for a
// record that its state already covers, it must have executed that record. Its state is then
// invalid (`executed_poison`), and it stays on hold until a snapshot replaces the state.
//
// Nothing in this file does I/O, reads a clock or is thread-safe.
#pragma once

#include <cstdint>
#include <limits>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <utility>
#include <vector>

#include "raft/core/types.h"
#include "raft/node/entry_codec.h"

namespace kiwi::raft {

inline constexpr RecordPosition kNoBound = {.index = std::numeric_limits<LogIndex>::max()};

// Each run of a node (one lifetime of its process) stores a mark for the next run.
struct ApplyMark {
  RecordPosition position;  // The record in which the run ended, if any.
  Term term = 0;            // The term of the entry that contains the record.
  uint32_t failures = 0;    // Runs that failed by themselves without getting further.
  uint32_t kills = 0;       // Consecutive runs that were killed in the record, up to this one.
  bool stuck = false;       // The next run must not try the record.
  RecordPosition bound = kNoBound;  // No run has finished this record or a later one.
  // Index and term of the newest skip entry. The next run scans the log up to that entry before it
  // applies anything.
  LogIndex poison_skip_index = 0;
  Term poison_skip_term = 0;

  bool names_record() const { return position.index != 0; }
  bool promises() const { return stuck && kills == 0 && bound <= position; }
};

// The ways in which a run can end in a record.
enum class Ending : uint8_t {
  kFailure,     // The record crashes, hangs or exhausts memory.
  kKill,        // The process is killed.
  kStop,        // An orderly stop does not wait for the record.
  kTracedKill,  // Like kKill, but the mark may outlast the record, so it adds no proof.
};

// Tells the host which ApplyMark to store: `idle` normally, and End() if the run ends in a record.
// The methods are async-signal-safe.
struct MarkRule {
  ApplyMark idle;
  ApplyMark last_run;
  RecordPosition bound = kNoBound;  // No earlier run has finished this record or a later one.

  // Returns the mark for a run that ends in this record. The host may store it in advance. Unless
  // `ending` is kTracedKill, it must then call Finish if the record finishes after all.
  ApplyMark End(RecordPosition position, Term term, Ending ending) const;
  // Call before any effect of the record becomes visible, if it was marked in advance or is not
  // before idle.bound. Returns true if the host must first store `idle` durably.
  bool Finish(RecordPosition position);
  // Returns the mark for a run that stops between entries. `last` is the last one that it applied.
  ApplyMark Stop(LogIndex last) const;
};

struct RecordSummary {
  std::string command;  // Empty if the record was not seen yet.
  // True if the server logged the record for its own use, and may depend on it being applied.
  bool internal = false;
};

// The reason why a node applies no commands.
struct Hold {
  // The position of the record at which the node is stuck. If the node is on hold because it
  // executed a record that the cluster skipped, the position of the skip entry instead.
  RecordPosition position;
  RecordSummary record;
  bool disk_left = false;  // A member may have been removed or replaced since the record.
  uint32_t kills = 0;      // Not 0 if the node is stuck only because it was killed so often.
};

// A node's status with respect to a poison record. A node on hold sends its report to all members,
// and each replies with its own report.
struct PoisonReport {
  uint64_t disk_id = 0;
  LogIndex applied = 0;
  RecordPosition stuck;
  Term term = 0;
  bool promise = false;
  bool executed_poison = false;
  bool retries = false;  // The node will try the record again by itself.

  bool holds() const { return stuck.index != 0 || executed_poison; }
  // Returns a copy of the report with `applied` set to `index`. Leaves `applied` unset if this node
  // has stopped applying, or has not yet applied the entry at `poison_skip_index`. In both cases, a
  // snapshot from this node would not get a peer past the poison record.
  PoisonReport WithApplied(LogIndex index, LogIndex poison_skip_index) const;
  static auto Fields(auto& r) {
    return std::tie(r.disk_id, r.applied, r.stuck.index, r.stuck.record, r.term, r.promise,
                    r.executed_poison, r.retries);
  }
};

struct PoisonVerdict {
  // Voters that have got past the record. One of them should become leader.
  std::vector<NodeId> ahead;
  // The reason why the leader may not skip the record automatically, so that an operator must
  // decide. Empty if the leader may skip it.
  std::string obstacle;
};

// Uses the members' reports to decide whether the cluster may skip the record that node `self` is
// stuck at. `reports` must include that node's own report. Only a leader that has applied or
// skipped its whole log may act on the verdict.
PoisonVerdict JudgePoison(NodeId self, const Hold& hold, const Membership& membership,
                          const std::map<NodeId, PoisonReport>& reports);
// Returns true if a follower on hold needs its leader's snapshot to continue. `seen` is the last
// log index that the follower has seen.
bool NeedsSnapshot(const Hold& hold, LogIndex seen, const PoisonReport& leader);

// Watches the committed entries during one run of the node, and decides whether they may be
// applied.
class PoisonTracker {
 public:
  PoisonTracker() = default;
  // `applied` is the state machine's index at start.
  PoisonTracker(const ApplyMark& last_run, LogIndex applied);

  // Returns the rule that says which mark to store. Call it between entries. The host must store
  // its `idle` mark durably before it applies an entry or sends a report with `promise`. The host
  // must store the mark again after each On...() call below, except after an OnCommitted call that
  // returns false.
  MarkRule rule(LogIndex applied) const;
  // Call once for each committed entry, in order, before it is applied or skipped. If it is a skip
  // entry, the host must skip the record that it names. Returns true if the mark must be stored
  // again.
  bool OnCommitted(const Entry& entry, LogIndex applied);
  void OnSnapshot(const SnapshotMeta& meta);
  // Notes that no entry after `index` was committed when this run began, so that no earlier run has
  // finished one. The end of the log proves no such thing, because a run may apply entries that
  // never reach its disk.
  void OnCommittedBeforeStart(LogIndex index) { committed_before_start_ = index; }
  // Notes that the disk has lost data, so the last run's mark may be outdated and is no proof.
  void DistrustMark() { mark_bound_ = kNoBound; }
  // Stops applying permanently, because this node was removed. The cluster skips poison records
  // without asking removed nodes, so this node must not execute any later record.
  void OnRemoved();
  // Stores the summary of the record at which this node is stuck.
  void SetRecord(RecordSummary record) { record_ = std::move(record); }

  // Returns false while the host must skip entries.
  bool may_apply() const { return !stuck_ && !executed_poison_ && !removed_ && !LooksAhead(); }
  // Returns false if `applied` lies between a poison record and its skip entry.
  bool MayCheckpoint(LogIndex applied) const;
  LogIndex committed_before_start() const { return committed_before_start_; }
  bool mark_gives_bound() const { return mark_bound_ != kNoBound; }
  LogIndex seen() const { return seen_index_; }
  LogIndex poison_skip_index() const { return poison_skip_index_; }
  // Returns nullopt unless the node is stuck, or has executed a record that the cluster skipped.
  std::optional<Hold> hold() const;
  // Returns this node's report, without `disk_id` and `applied`, which the caller fills in.
  PoisonReport report() const;

 private:
  bool LooksAhead() const {
    return seen_index_ < poison_skip_index_ && seen_term_ <= poison_skip_term_;
  }
  void OnPoisonSkip(const Entry& entry, RecordPosition position, LogIndex applied);

  ApplyMark last_run_;
  RecordPosition mark_bound_ = kNoBound;
  LogIndex committed_before_start_ = kNoBound.index;
  LogIndex seen_index_ = 0;
  Term seen_term_ = 0;
  LogIndex poison_skip_index_ = 0;
  Term poison_skip_term_ = 0;
  // Log index of the earliest record that the pending skip entries skip, or 0 if no record was ever
  // skipped. Stale once poison_skip_index_ has been applied.
  LogIndex first_skipped_ = 0;
  bool stuck_ = false;  // True if stuck at the record last_run_.position.
  bool executed_poison_ = false;
  bool removed_ = false;
  bool disk_left_ = false;
  RecordSummary record_;
};

}  // namespace kiwi::raft
