// Appends, commit and snapshots (dissertation 3.5, 3.6.2, 5; pipelining 10.2.1).
#include <algorithm>
#include <utility>

#include "base/check.h"
#include "raft/core/core.h"

namespace kiwi::raft {

Status Core::CanPropose(uint64_t bytes) const {
  if (role_ != Role::kLeader) return Status(StatusCode::kNotLeader, "this node does not lead");
  if (Transferring()) {
    return Status(StatusCode::kNotLeader, "the leadership is being transferred");
  }
  // If no bytes are uncommitted, accept a proposal of any size. Otherwise a proposal larger than
  // the limit could never be accepted.
  if (uncommitted_bytes_ > 0 && uncommitted_bytes_ + bytes > options_.max_uncommitted_bytes) {
    return Status(StatusCode::kBusy, "too many uncommitted bytes");
  }
  // An empty entry always fits, because a leader whose disk hangs needs one to hand over.
  if (bytes > 0 && MemoryFull())
    return Status(StatusCode::kBusy, "too many bytes wait for the disk");
  return Status::Ok();
}

Result<ProposeResult> Core::Propose(Payload data) {
  KIWI_RETURN_IF_ERROR(CanPropose(data ? data->size() : 0));
  const LogIndex index = AppendOwn(EntryType::kNormal, std::move(data));
  return ProposeResult{term_, index};
}

LogIndex Core::AppendOwn(EntryType type, Payload data) {
  const LogIndex index = log_.LastIndex() + 1;
  if (type == EntryType::kConfChange) conf_entries_.push_back(index);
  if (data) uncommitted_bytes_ += data->size();
  log_.Append({.term = term_, .index = index, .type = type, .data = std::move(data)});
  appends_wanted_ |= progress_.size() > 1;
  return index;
}

// Counts the leader's own durable entries towards the commit index.
void Core::AckOwnLog() {
  Progress* self = FindProgress(id());
  if (self != nullptr && self->OnAck(log_.persisted())) MaybeCommit();
}

// Returns the highest index that a quorum has acknowledged.
LogIndex Core::QuorumIndex() {
  return QuorumValue(conf_, [this](NodeId node) {
    const Progress* pr = FindProgress(node);
    return pr == nullptr ? 0 : pr->match;
  });
}

bool Core::MaybeCommit() {
  const LogIndex index = HoldBack(QuorumIndex());
  if (index <= commit_) return false;
  // Only entries of the current term commit by counting replicas (3.6.2, Figure 8).
  if (!log_.Matches(index, term_)) return false;
  CommitTo(index);
  return true;
}

void Core::CommitTo(LogIndex index) {
  if (index <= commit_) return;
  if (role_ == Role::kLeader) {
    // uncommitted_bytes_ counts only entries of this term.
    for (LogIndex i = std::max(commit_ + 1, own_from_); i <= index; ++i) {
      uncommitted_bytes_ -= log_.BytesInTail(i);
    }
    appends_wanted_ |= progress_.size() > 1;
  }
  commit_ = index;
  if (role_ == Role::kLeader && !committed_in_term_ && log_.Matches(index, term_)) {
    committed_in_term_ = true;
    if (!committed_before_start_) committed_before_start_ = own_from_ - 1;
    ReleaseEarlyReads();
  }
}

// Sends pending entries and the commit index to the followers. Runs once per Ready, so that new
// entries are batched.
void Core::FlushAppends() {
  if (!appends_wanted_) return;
  appends_wanted_ = false;
  for (Progress& pr : progress_) {
    if (pr.id == id()) continue;
    if (pr.state == ProgressState::kProbe && !pr.Paused()) SendAppend(pr, true);
    if (pr.state != ProgressState::kReplicate) continue;
    while (!pr.Paused() && pr.next <= log_.LastIndex()) {
      if (!SendAppend(pr, false)) break;
    }
    if (pr.state == ProgressState::kReplicate) SendCommit(pr);
  }
}

// Tells the follower the commit index, unless an append has. If the notice is lost, the next
// heartbeat does.
void Core::SendCommit(Progress& pr) {
  const LogIndex commit = std::min(commit_, pr.next - 1);
  if (commit <= pr.sent_commit || pr.diverged) return;
  pr.sent_commit = commit;
  Message m;
  m.type = MessageType::kCommit;
  m.to = pr.id;
  m.commit = commit;
  m.context = log_.TermAt(commit).value_or(0);
  // A membership change may end this leader's contact with the follower.
  m.awaits_commit = pr.awaits_commit || HasUnappliedCommittedChange();
  Send(std::move(m));
}

void Core::NoteAwaitsCommit(Progress& pr, bool awaits, LogIndex follower_commit) {
  if (std::exchange(pr.awaits_commit, awaits) || !awaits) return;
  // The host may still be delaying the last notice, so repeat it.
  pr.sent_commit = std::min(pr.sent_commit, follower_commit);
  appends_wanted_ = true;
}

bool Core::SendAppend(Progress& pr, bool force, bool entries) {
  if (pr.diverged) return false;
  Message m;
  m.type = MessageType::kAppend;
  m.to = pr.id;
  m.index = pr.next - 1;
  m.commit = commit_;
  m.compacted = log_.FirstIndex() - 1;
  const std::optional<Term> term = log_.TermAt(m.index);
  if (!term || pr.next < log_.FirstIndex() || pr.snapshot_from != 0) {
    SendSnapshot(pr);
    return false;
  }
  m.log_term = *term;
  const bool full = pr.state == ProgressState::kReplicate && pr.Paused();
  if (entries && !full) {
    const Status read =
        log_.Read(pr.next, log_.LastIndex() + 1, options_.max_message_bytes, &m.entries);
    if (read.code() == StatusCode::kCompacted) {
      SendSnapshot(pr);
      return false;
    }
    if (!read.ok()) {
      const bool fetching = read.code() == StatusCode::kBusy;
      if (error_.ok() && !fetching) error_ = read.WithContext("reading entries for a follower");
      return false;
    }
  }
  if (m.entries.empty() && !force) return false;
  uint64_t bytes = 0;
  for (const Entry& e : m.entries) bytes += e.bytes().size();
  pr.OnSend(m.index + m.entries.size(), bytes);
  pr.sent_commit = std::min<LogIndex>(commit_, m.index + m.entries.size());
  Send(std::move(m));
  return true;
}

void Core::SendSnapshot(Progress& pr) {
  if (!pr.recently_active) return;  // The follower seems to be down.
  if (log_.snapshot_pending()) return;
  auto meta = log_.Snapshot();
  // No snapshot is available yet. The next heartbeat response retries.
  if (!meta.ok()) return;
  if (!MaySend(*meta)) return RequireSnapshot(pr, std::max<LogIndex>(conf_.index, 1));
  if (meta->index < pr.snapshot_from) return;
  pr.BecomeSnapshot(meta->index);
  Message m;
  m.type = MessageType::kSnapshot;
  m.to = pr.id;
  m.set_snapshot(std::move(*meta));
  Send(std::move(m));
}

// Returns true if the snapshot may be sent to a follower: it belongs to the current
// Membership::generation, and its index is at least that of the membership it carries.
//
// A generation's first membership is not in any log entry, and only the node whose data seeded the
// generation has the entries that precede it. With an older snapshot, a follower would keep an
// outdated membership, or could be elected without those entries.
bool Core::MaySend(const SnapshotMeta& snapshot) const {
  const Membership& m = snapshot.membership;
  return m.cluster_id == conf_.cluster_id && m.generation == conf_.generation &&
         snapshot.index >= m.index;
}

// Stops sending entries to the follower until it has a snapshot that covers `index`.
void Core::RequireSnapshot(Progress& pr, LogIndex index) {
  if (pr.snapshot_from >= index) return;
  pr.match = 0;
  if (pr.pending_snapshot < index) pr.BecomeProbe();
  pr.snapshot_from = index;
  // Append an empty entry, so that the log reaches `index` even if no client writes.
  if (log_.LastIndex() < index) AppendOwn(EntryType::kNormal, nullptr);
  appends_wanted_ = true;
}

LogIndex Core::SnapshotWanted() const {
  LogIndex wanted = 0;
  for (const Progress& pr : progress_) wanted = std::max(wanted, pr.snapshot_from);
  if (wanted == 0) return 0;
  const auto snapshot = log_.Snapshot();
  if (snapshot.ok() && MaySend(*snapshot) && snapshot->index >= wanted) return 0;
  return std::max(wanted, conf_.index);
}

bool Core::NeedsSnapshot(NodeId follower, LogIndex commit) const {
  const auto pr = std::ranges::find(progress_, follower, &Progress::id);
  if (pr == progress_.end()) return false;
  // The follower's acknowledgement of the snapshot may have overtaken its report of `commit`.
  if (commit < pr->last_snapshot) return true;
  const LogIndex sent = pr->state == ProgressState::kReplicate ? pr->next - 1 : pr->match;
  return std::max(sent, commit) + 1 < log_.FirstIndex();
}

void Core::SendHeartbeats() {
  for (const Progress& pr : progress_) {
    if (pr.id == id()) continue;
    Message m;
    m.type = MessageType::kHeartbeat;
    m.to = pr.id;
    m.index = pr.match;
    m.log_term = log_.TermAt(pr.match).value_or(0);
    // Cap the commit index at the match index, because the follower's log may differ beyond it.
    m.commit = std::min(commit_, pr.match);
    m.context = round_;
    m.compacted = log_.FirstIndex() - 1;
    Send(std::move(m));
  }
}

void Core::AppendEntries(Message& m) {
  // Ignore appends while this node's term may be outdated (recovery.cc). A node without a
  // membership also ignores appends that begin at the start of the log. It needs a snapshot
  // instead, because the first membership is not in any entry.
  if (!TermKnown() || (m.index == 0 && conf_.voters.empty())) return;
  if (ConflictsWithCommitted(m)) {
    diverged_ = true;
    return AckCommitted(m.from);
  }
  if (AwaitsReplacement()) return RequestReplacement();
  append_discarded_ = true;
  if (MemoryFull()) return;
  Message response;
  response.type = MessageType::kAppendResponse;
  response.to = m.from;
  if (m.index < commit_) {
    NoteMatch(std::min<LogIndex>(commit_, m.index + m.entries.size()));
    return AckCommitted(m.from);
  }
  if (!log_.Matches(m.index, m.log_term)) {
    response.reject = true;
    response.index = m.index;
    response.reject_hint = log_.FindConflict(m.index, m.log_term);
    response.log_term = log_.TermAt(response.reject_hint).value_or(0);
    AttachCommitIndex(&response);
    Send(std::move(response));
    return;
  }
  MergeEntries(m);
  diverged_ = append_discarded_ = false;
  const LogIndex last_new = m.index + m.entries.size();
  CommitTo(std::min(m.commit, last_new));
  response.index = last_new;
  response.commit = commit_;
  if (!m.entries.empty()) SendReceipt(last_new);
  Send(std::move(response));
  NoteMatch(last_new);
}

// Appends the message's new entries, truncating the log only if an entry conflicts. If all of the
// message's entries match, later entries in the log are kept, because the message may be a delayed
// one.
void Core::MergeEntries(Message& m) {
  size_t known = 0;
  while (known < m.entries.size() && log_.Matches(m.entries[known].index, m.entries[known].term)) {
    ++known;
  }
  if (known == m.entries.size()) return;
  const LogIndex from = m.entries[known].index;
  if (from <= log_.LastIndex()) {
    KIWI_CHECK(from > commit_, "a committed entry is never replaced");
    TruncateFrom(from);
  }
  for (size_t i = known; i < m.entries.size(); ++i) AppendForeign(std::move(m.entries[i]));
}

void Core::AppendForeign(Entry entry) {
  if (entry.type == EntryType::kConfChange) conf_entries_.push_back(entry.index);
  log_.Append(std::move(entry));
}

void Core::TruncateFrom(LogIndex index) {
  while (!conf_entries_.empty() && conf_entries_.back() >= index) conf_entries_.pop_back();
  log_.TruncateFrom(index);
}

void Core::HandleHeartbeat(const Message& m) {
  DetectLostEntries(m);
  // The leader derives m.commit from this node's acknowledgements, but this node may have lost
  // those entries since. During a recovery, commit only as far as the log is known to match the
  // leader's. Otherwise, trust m.commit only if the heartbeat allowed DetectLostEntries to check
  // for a loss.
  if (recovery_) {
    CommitTo(std::min(m.commit, CurrentRecovery().matched));
  } else if (!diverged() && (m.log_term != 0 || m.index == 0)) {
    CommitTo(std::min(m.commit, log_.LastIndex()));
  }
  const uint64_t promise_ms = Promise();
  if (TermKnown()) {
    Message response;
    response.type = MessageType::kHeartbeatResponse;
    response.to = m.from;
    response.context = m.context;
    response.promise_ms = promise_ms;
    response.reject = diverged();
    response.wants_snapshot = conf_.voters.empty();
    AttachCommitted(&response);
    Send(std::move(response));
    RequestReplacement();
  }
  RequestRecovery();
  ReportSlowDisk();
}

// The leader's flow control follows the responses to appends, which wait for this node's disk. So
// while a write is overdue, each heartbeat gets a receipt for the committed entries instead.
void Core::ReportSlowDisk() {
  if (persisting_.empty() || persisting_.front().tick + 1 >= now_) return;
  if (recovery_ || diverged_ || log_.UnpersistedBytes() >= options_.max_unpersisted_bytes) return;
  Message m;
  m.type = MessageType::kReceipt;
  m.to = leader_;
  m.index = commit_;
  m.reject = append_discarded_;
  Send(std::move(m));
}

// Keeps entries flowing to a follower that cannot acknowledge them yet. Leaves `match` unchanged.
void Core::ContinueAfterReceipt(Progress& pr, const Message& receipt) {
  if (pr.state == ProgressState::kSnapshot || pr.snapshot_from != 0 || pr.diverged) return;
  if (receipt.index < pr.match || receipt.index + 1 < log_.FirstIndex()) return;
  if (pr.state == ProgressState::kProbe || receipt.reject) {
    pr.BecomeReplicate();
    pr.next = receipt.index + 1;
  }
  pr.inflights.FreeUpTo(receipt.index);
  appends_wanted_ = true;
}

void Core::HandleSnapshot(const Message& m) {
  const SnapshotMeta& meta = m.snapshot();
  if (ConflictsWithCommitted(m)) diverged_ = true;
  if (diverged_) return AckCommitted(m.from);
  const bool stale = meta.index <= commit_;
  const bool replaces = AwaitsReplacement() && meta.index >= log_.LastIndex();
  if (!stale || replaces) {
    if (log_.Matches(meta.index, meta.term) && !replaces) {
      // The log already has the snapshot's entries, and applying them is cheaper than loading it.
      CommitTo(meta.index);
    } else {
      log_.Restore(meta);
      if (ReplacesState()) state_trust_ = StateTrust::kDistrusted;
      conf_entries_.clear();
      commit_ = applied_ = handed_out_ = meta.index;
      applying_.clear();
      applying_bytes_ = 0;
      SetConf(meta.membership);
    }
  }
  NoteMatch(meta.index);
  AckCommitted(m.from);
}

std::vector<Core::PeerProgress> Core::GetProgress() const {
  std::vector<PeerProgress> peers;
  peers.reserve(progress_.size());
  for (const Progress& pr : progress_) {
    peers.push_back(
        {pr.id, pr.match, pr.next, pr.diverged ? "diverged" : ProgressStateName(pr.state),
         pr.recently_active || pr.active_before || pr.id == id(), pr.unreachable, pr.learner,
         pr.pending_snapshot,
         pr.silent_checks * static_cast<uint64_t>(options_.election_ticks) * options_.tick_ms});
  }
  return peers;
}

void Core::HandleAppendResponse(const Message& m) {
  Progress* pr = FindProgress(m.from);
  if (pr == nullptr) return;
  pr->recently_active = true;
  pr->unreachable = false;
  if (m.force) return HandleReplacementRequest(*pr, m);
  const auto [committed, committed_term] =
      m.reject ? std::pair(m.commit, m.context) : std::pair(m.index, m.log_term);
  if (LacksEntry(committed, committed_term))
    return OnFollowerDiverged(*pr, committed, committed_term);
  if (m.index > log_.LastIndex()) return;   // The index is beyond this leader's log.
  if (m.index < pr->snapshot_from) return;  // The follower still needs its snapshot.
  if (m.reject) {
    LogIndex hint = std::min(m.reject_hint, log_.LastIndex());
    // The follower's entry at `hint` has term m.log_term, so none of our entries with a later term
    // can match. Skipping them limits the search to one probe per term.
    if (m.log_term > 0) hint = log_.FindConflict(hint, m.log_term);
    if (pr->OnReject(m.index, hint)) appends_wanted_ = true;
    return;
  }
  pr->snapshot_from = 0;
  NoteAwaitsCommit(*pr, m.awaits_commit, m.commit);
  const bool advanced = pr->OnAck(m.index);
  if (!advanced && !(pr->state == ProgressState::kProbe && pr->match == m.index)) return;
  switch (pr->state) {
    case ProgressState::kProbe:
      pr->BecomeReplicate();
      break;
    case ProgressState::kSnapshot:
      if (pr->match + 1 >= log_.FirstIndex()) pr->BecomeReplicate();
      break;
    case ProgressState::kReplicate:
      pr->inflights.FreeUpTo(m.index);
      break;
  }
  appends_wanted_ = true;
  MaybeCommit();
  if (transferee_ == m.from && pr->match == log_.LastIndex()) ContinueTransfer();
}

void Core::HandleHeartbeatResponse(const Message& m) {
  Progress* pr = FindProgress(m.from);
  if (pr == nullptr || m.context > round_) return;
  pr->recently_active = true;
  pr->unreachable = false;
  pr->acked_round = std::max(pr->acked_round, m.context);
  NotePromise(*pr, m);
  CheckDivergence(*pr, m);
  // A repeated probe carries no entries, because those of the first probe may be large and still in
  // transit.
  const bool repeated = pr->probe_sent;
  pr->probe_sent = false;
  // If the in-flight window is full, free one slot. Otherwise lost appends would keep it full
  // forever.
  if (pr->state == ProgressState::kReplicate && pr->inflights.Full()) pr->inflights.FreeFirst();
  if (pr->state != ProgressState::kSnapshot && !pr->probe_sent &&
      (pr->match < log_.LastIndex() || pr->state == ProgressState::kProbe)) {
    SendAppend(*pr, true, !repeated);
  }
  OnRoundAnswered();
}

}  // namespace kiwi::raft
