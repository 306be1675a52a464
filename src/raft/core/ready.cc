// Creates Readys, which list the work for the host, and handles their completion.
#include <algorithm>

#include "base/check.h"
#include "raft/core/core.h"
#include "raft/core/invariants.h"

namespace kiwi::raft {
namespace {

// Bytes that each entry adds to applying_bytes_, in addition to its payload.
constexpr uint64_t kApplyChargePerEntry = 64;

}  // namespace

void Ready::Clear() {
  soft_state.reset();
  hard_state.reset();
  snapshot.reset();
  entries.clear();
  messages.clear();
  messages_after_persist.clear();
  committed_entries.clear();
  read_states.clear();
  read_tokens_dropped.clear();
}

bool Core::HardStateChanged() const {
  if (term_ != last_hard_.term || vote_ != last_hard_.vote) return true;
  if (commit_ == last_hard_.commit) return false;
  // A new commit index alone is not worth a write, because the node relearns it after a crash. But
  // the commit index must be stored along with new entries. Otherwise a restarted node could revert
  // to a membership older than the one under which those entries were appended.
  return log_.HasUnpersisted() || conf_changed_;
}

LogIndex Core::ApplicableIndex() const {
  if (!error_.ok() || fetching_ || ReplacesState()) return handed_out_;
  if (!applying_.empty() && applying_bytes_ >= options_.max_committed_bytes) return handed_out_;
  return std::max(handed_out_, std::min(commit_, DiskAllowsApplying()));
}

// Returns the last entry that need not wait for this node's disk. The host installs a snapshot only
// once that is durable. A membership change waits too, so that a node never acts on a membership
// that it could not derive from its log after a crash.
LogIndex Core::DiskAllowsApplying() const {
  if (!applies_unpersisted_ || log_.snapshot_pending()) return log_.persisted();
  for (size_t i = 0; i < conf_entries_.size(); ++i) {
    if (conf_entries_[i] > log_.persisted()) return conf_entries_[i] - 1;
  }
  return kNoLimit;
}

LogIndex Core::StoredCommit() const {
  return log_.snapshot_pending() ? 0 : std::min(commit_, log_.persisted());
}

bool Core::WaitsForDisk() const {
  return commit_ > DiskAllowsApplying() || log_.snapshot_pending() ||
         log_.UnpersistedBytes() >= options_.max_unpersisted_bytes;
}

bool Core::HasReady() const {
#if defined(KIWI_RAFT_INVARIANTS) || !defined(NDEBUG)
  NodeInvariants::Check(*this);  // Hosts call HasReady after every step.
#endif
  if (ready_taken_) return false;
  return log_.HasUnpersisted() || ApplicableIndex() > handed_out_ || HardStateChanged() ||
         !messages_.empty() || !messages_after_persist_.empty() || appends_wanted_ ||
         round_wanted_ || !read_states_.empty() || !dropped_tokens_.empty() ||
         last_soft_ != SoftState{leader_, role_};
}

void Core::TakeReady(Ready* out) {
  KIWI_CHECK(!ready_taken_, "TakeReady before Advance of the last one");
  FlushAppends();
  if (round_wanted_) StartRound();

  Ready& ready = *out;
  ready_taken_ = true;
  ready.number = ++ready_number_;
  if (const SoftState soft{leader_, role_}; soft != last_soft_) {
    ready.soft_state = last_soft_ = soft;
  }
  bool persists = false;
  if (HardStateChanged()) {
    persists = true;
    last_hard_ = {term_, vote_, commit_};
    ready.hard_state = last_hard_;
  }
  conf_changed_ = false;
  if (log_.HasUnpersisted()) {
    persists = true;
    log_.TakeUnpersisted(ready.number, &ready.entries, &ready.snapshot);
  }
  TakeCommitted(&ready);
  ready.messages.swap(messages_);
  ready.messages_after_persist.swap(messages_after_persist_);
  if (persists) {
    persisting_.push_back({ready.number, term_, vote_, now_});
  } else if (persisting_.empty() && !ready.messages_after_persist.empty()) {
    // No write is outstanding, so the messages that wait for persistence can be sent at once.
    ready.messages.insert(ready.messages.end(),
                          std::make_move_iterator(ready.messages_after_persist.begin()),
                          std::make_move_iterator(ready.messages_after_persist.end()));
    ready.messages_after_persist.clear();
  }
  ready.read_states.swap(read_states_);
  ready.read_tokens_dropped.swap(dropped_tokens_);
}

void Core::TakeCommitted(Ready* ready) {
  const LogIndex to = ApplicableIndex();
  if (to <= handed_out_) return;
  const Status read =
      log_.Read(handed_out_ + 1, to + 1, options_.max_committed_bytes, &ready->committed_entries);
  fetching_ = read.code() == StatusCode::kBusy;
  if (!read.ok()) {
    if (error_.ok() && !fetching_) error_ = read.WithContext("reading committed entries");
    ready->committed_entries.clear();
    return;
  }
  uint64_t bytes = 0;
  for (const Entry& e : ready->committed_entries) bytes += e.bytes().size() + kApplyChargePerEntry;
  handed_out_ += ready->committed_entries.size();
  applying_.push_back({handed_out_, bytes});
  applying_bytes_ += bytes;
}

void Core::Advance(uint64_t ready_number) {
  KIWI_CHECK(ready_taken_ && ready_number == ready_number_, "Advance of a Ready not taken");
  ready_taken_ = false;
}

void Core::OnPersisted(uint64_t ready_number) {
  KIWI_CHECK(ready_number <= ready_number_, "a Ready is durable that was never taken");
  log_.OnPersisted(ready_number);
  bool news = false;
  while (!persisting_.empty() && persisting_.front().number <= ready_number) {
    durable_term_ = persisting_.front().term;
    durable_vote_ = persisting_.front().vote;
    persisting_.pop_front();
    news = true;
  }
  if (!news) return;
  MaybeFinishRecovery();
  if (role_ == Role::kLeader) {
    AckOwnLog();
  } else if (role_ == Role::kCandidate) {
    CountOwnVote();
  }
  log_.TrimTail(commit_);
}

void Core::OnEntriesFetched() {
  fetching_ = false;
  appends_wanted_ |= role_ == Role::kLeader && progress_.size() > 1;
}

void Core::ReadAgain() {
  error_ = {};
  OnEntriesFetched();
}

void Core::OnApplied(LogIndex index) {
  KIWI_CHECK(index <= handed_out_, "more is applied than was handed out");
  if (index <= applied_) return;
  applied_ = index;
  while (!applying_.empty() && applying_.front().last <= index) {
    applying_bytes_ -= applying_.front().bytes;
    applying_.pop_front();
  }
  // Forget changes that the host skipped without calling ApplyConfChange.
  while (!conf_entries_.empty() && conf_entries_.front() <= index) conf_entries_.pop_front();
  MaybeAppendOwnChange();
}

}  // namespace kiwi::raft
