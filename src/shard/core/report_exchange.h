#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <utility>
#include <vector>

#include "shard/core/directory.h"
#include "shard/core/directory_change.h"
#include "shard/core/report.h"
#include "shard/core/slots.h"
#include "shard/core/summary_table.h"

namespace kiwi::shard {

inline constexpr int64_t kReportPeriodMs = 1000;

// Decides which reports a node sends, and what it learns from those of others. Not thread-safe.
// Times are monotonic.
class ReportExchange {
 public:
  struct Outgoing {
    ShardId to = kNoShard;  // whose leader gets the report
    Report report;
  };

  // Sets this node's own facts. On a leader, a majority must have synced `directory`. Call first,
  // after changes, and once in each period.
  void SetOwn(Report own, const Directory& directory, int64_t now_ms);

  // Returns the reports to send now. Call OnReply once for each of them.
  std::vector<Outgoing> TakeDue(int64_t now_ms);
  // Takes the reply to a report, or nullopt if the call has failed.
  void OnReply(ShardId from, std::optional<ReportReply> reply, int64_t now_ms);
  // Takes the report of another node. Returns nullopt unless this node leads.
  std::optional<ReportReply> OnReport(Report report, int64_t now_ms);

  // Returns, once in each term that this node leads, a report for all nodes of the other shards.
  std::optional<Report> TakeAnnouncement();
  void OnAnnouncement(const Report& report, int64_t now_ms);

  // Returns the changes that this leader should log. A change that is lost comes up again.
  std::vector<DirectoryChange> TakeChanges();
  bool has_changes() const { return !directories_.empty(); }

  const Directory& directory() const { return directory_; }
  const SummaryTable& table() const { return table_; }
  // Returns the last report of each listed node that has reported to this leader in its term.
  std::vector<ReceivedReport> Reports(int64_t now_ms) const;

 private:
  // The state of the exchange with another shard's leader.
  struct Link {
    bool due = true;      // This node has news.
    bool busy = false;    // A report awaits its reply.
    bool answers = true;  // The last report got a reply.
    int64_t sent_ms = 0;
    uint64_t digest = 0;  // of the other leader's directory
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
  // The latest directory from each shard, until TakeChanges.
  std::map<ShardId, Directory> directories_;
};

}  // namespace kiwi::shard
