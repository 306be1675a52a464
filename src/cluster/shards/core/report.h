// The reports that shards exchange, and the rules for exchanging them. This file does no I/O.
//
// Each node sends a report to one leader, called the hub, once a second and immediately after a
// change. The reply holds the hub's table of shard leaders. Reports keep the directory up to date,
// tell who leads each shard, and supply the balancer with measurements.
//
// The hub is normally the leader of shard 1. While that leader is unreachable, the leader of the
// lowest-numbered reachable shard takes its place, so nodes keep learning of new leaders and moved
// slots without additional traffic.
//
// Two leaders exchange their directories only while the directory digests differ. The leader of
// shard 1 also pushes its directory without being asked, so the other shards receive the directory
// even if shard 1's nodes have new addresses.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <tuple>
#include <utility>
#include <vector>

#include "cluster/shards/core/directory_change.h"
#include "cluster/shards/core/slots.h"
#include "cluster/shards/core/state.h"

namespace kiwi::shards {

// The size of a node's memory or disk. Both numbers are 0 if it is unknown.
struct Space {
  uint64_t total_bytes = 0;
  uint64_t free_bytes = 0;

  static auto Fields(auto& s) { return std::tie(s.total_bytes, s.free_bytes); }
};

// A leader's view of another member of its shard.
struct FollowerVitals {
  uint64_t node = 0;
  bool heard = false;  // The member has responded in the last few seconds.
  bool caught_up = false;
  uint64_t lag_ms = 0;  // Age of the oldest entry that the member lacks.

  static auto Fields(auto& f) { return std::tie(f.node, f.heard, f.caught_up, f.lag_ms); }
};

// A node's measurements, which the balancer uses to score its health and to distribute the data.
struct Vitals {
  std::string host;           // identifies the machine
  std::string zone;           // may be empty
  std::string fault;          // why the node accepts no writes, or empty
  uint64_t sync_us = 0;       // Mean duration of recent log syncs, or 0 if there were none.
  uint64_t load_percent = 0;  // the machine's load average per core
  Space memory;
  Space disk;
  Space maxmemory;
  bool evicts = false;    // The node evicts keys to stay under maxmemory.
  bool gave_way = false;  // The node has lately given up the leadership for a fault of its own.
  // Only a leader sends the following fields. The last three cover the slots that its shard owns.
  std::vector<FollowerVitals> followers;
  uint64_t slots = 0;
  uint64_t data_bytes = 0;
  uint64_t largest_slot_bytes = 0;

  static auto Fields(auto& v) {
    return std::tie(v.host, v.zone, v.fault, v.sync_us, v.load_percent, v.memory, v.disk,
                    v.maxmemory, v.followers, v.slots, v.data_bytes, v.largest_slot_bytes, v.evicts,
                    v.gave_way);
  }
};

struct Report {
  ShardId shard = kNoShard;
  bool serves = false;  // True once the node has checked in. Until then its reports are ignored.
  uint64_t node = 0;
  uint64_t term = 0;
  uint64_t leader = 0;  // 0 if the node knows no leader of this term
  // Hash of the directory. Comparing versions alone would miss changes to the slot map.
  uint64_t directory_digest = 0;
  // TableDigest of the sender's leader table. The reply omits the table if the receiver's has the
  // same digest.
  uint64_t table_digest = 0;
  std::vector<uint64_t> failed;  // The members of its shard that the sender considers failed.
  uint64_t keys = 0;
  uint64_t bytes = 0;
  bool migrating = false;
  // Included only by a leader, and only while the receiver's directory or slot map differs.
  std::optional<Directory> directory;
  Vitals vitals;
  bool archived = false;  // An archiver has fetched entries from this node.

  bool leads() const { return leader != 0 && leader == node; }
  static auto Fields(auto& r) {
    return std::tie(r.shard, r.serves, r.node, r.term, r.leader, r.directory_digest, r.table_digest,
                    r.failed, r.keys, r.bytes, r.migrating, r.directory, r.vitals, r.archived);
  }
};

// A summary of the latest report from a shard's leader.
struct ShardSummary {
  ShardId id = kNoShard;
  uint64_t term = 0;
  uint64_t leader = 0;  // 0 if no leader has reported yet
  bool ok = false;      // The leader has reported recently.
  std::vector<uint64_t> failed;
  bool migrating = false;
  uint64_t keys = 0;
  uint64_t bytes = 0;
  bool archived = false;

  static auto Fields(auto& s) {
    return std::tie(s.id, s.term, s.leader, s.ok, s.failed, s.migrating, s.keys, s.bytes,
                    s.archived);
  }
};

struct ReportReply {
  uint64_t directory_digest = 0;
  std::optional<Directory> directory;  // Sent only to a leader whose directory may be older.
  std::vector<ShardSummary> table;     // empty if the reporting node has the same table

  static auto Fields(auto& r) { return std::tie(r.directory_digest, r.directory, r.table); }
};

// A node's latest report, as kept in memory by the leader of shard 1.
struct ReceivedReport {
  Report report;
  int64_t age_ms = 0;
};

// A shard counts as failed once its leader has been silent for this long.
inline constexpr int64_t kLeaderSilenceMs = 4000;

// Remembers who leads each shard, and when that leader was last heard. Not thread-safe. Times are
// monotonic.
class SummaryTable {
 public:
  // Stores a summary, unless a leader with a later term is already known for the shard. Once that
  // leader has gone silent, an earlier term is accepted too, because a shard restarts with a lower
  // term after being restored from a backup.
  void Note(const ShardSummary& summary, int64_t now_ms);
  // Sets the last-heard time to `now_ms` for every leader that still counts as alive.
  void Confirm(int64_t now_ms);

  // Returns the shard's summary. If the shard is unknown, the summary names no leader.
  ShardSummary Of(ShardId id, int64_t now_ms) const;
  // Returns a summary for each shard, in directory order.
  std::vector<ShardSummary> List(const Directory& directory, int64_t now_ms) const;

 private:
  struct Entry {
    ShardSummary summary;
    int64_t heard_ms = 0;

    bool alive(int64_t now_ms) const { return summary.ok && now_ms - heard_ms <= kLeaderSilenceMs; }
  };

  std::map<ShardId, Entry> entries_;
};

// Returns a hash of the summaries. It ignores `keys` and `bytes`, which change all the time.
uint64_t TableDigest(std::vector<ShardSummary> table);

inline constexpr int64_t kReportPeriodMs = 1000;

// Decides which reports a node sends, and what it learns from other nodes' reports. Not
// thread-safe. Times are monotonic.
class ReportExchange {
 public:
  struct Outgoing {
    ShardId to = kNoShard;  // The shard whose leader gets the report.
    Report report;
  };

  // Sets this node's own report and directory. On a leader, a majority must have synced
  // `directory`. Call SetOwn before any other method, after each change, and at least once per
  // kReportPeriodMs.
  void SetOwn(Report own, const Directory& directory, int64_t now_ms);

  // Returns the reports to send now. Call OnReply once for each of them.
  std::vector<Outgoing> TakeDue(int64_t now_ms);
  // Handles the reply to a report. `reply` is nullopt if the call has failed.
  void OnReply(ShardId from, std::optional<ReportReply> reply, int64_t now_ms);
  // Handles another node's report, and returns the reply. Returns nullopt unless this node leads.
  std::optional<ReportReply> OnReport(Report report, int64_t now_ms);

  // Returns the report with which a new leader announces itself to all nodes of the other shards.
  // Returns it only once per term, and nullopt on all other calls.
  std::optional<Report> TakeAnnouncement();
  void OnAnnouncement(const Report& report, int64_t now_ms);

  // Returns the directory changes that this leader should log. If logging fails, later reports
  // produce them again.
  std::vector<DirectoryChange> TakeChanges();
  bool has_changes() const { return !directories_.empty(); }

  const Directory& directory() const { return directory_; }
  const SummaryTable& table() const { return table_; }
  // Returns the latest report from each node in the directory. Omits nodes that have not reported
  // to this leader during its current term.
  std::vector<ReceivedReport> Reports(int64_t now_ms) const;

 private:
  // The state of the exchange with another shard's leader.
  struct Link {
    bool due = true;      // True if the next report must be sent at once, ahead of the period.
    bool busy = false;    // A report is in flight.
    bool answers = true;  // The last report got a reply.
    int64_t sent_ms = 0;
    uint64_t digest = 0;  // The digest of the other leader's directory.
  };
  struct Kept {
    Report report;
    int64_t received_ms = 0;
  };

  bool keeps_directory() const { return own_.shard == kFirstShard && own_.leads(); }
  void SendIfDue(ShardId to, int64_t period_ms, int64_t now_ms, std::vector<Outgoing>* out);
  void Learn(Report report, int64_t now_ms);

  Report own_;
  Directory directory_;
  int64_t sizes_asked_ms_ = 0;
  uint64_t announced_term_ = 0;
  SummaryTable table_;
  std::map<ShardId, Link> links_;
  std::map<std::pair<ShardId, uint64_t>, Kept> reports_;
  // The latest directory received from each shard. TakeChanges empties the map.
  std::map<ShardId, Directory> directories_;
};

}  // namespace kiwi::shards
