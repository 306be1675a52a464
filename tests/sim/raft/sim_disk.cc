#include "sim/raft/sim_disk.h"

#include <algorithm>

#include "base/check.h"
#include "base/coding.h"
#include "base/fields.h"
#include "base/hash.h"

namespace kiwi::sim {
namespace {

using raft::Entry;
using raft::LogIndex;
using raft::SnapshotMeta;
using raft::Term;

constexpr uint8_t kHasHardState = 1;
constexpr uint8_t kHasMembership = 2;
constexpr uint8_t kHasSnapshot = 4;
constexpr uint8_t kHasCheckpoint = 8;

std::string EncodeBatch(const DiskBatch& b) {
  std::string out;
  out.push_back(
      static_cast<char>((b.hard_state ? kHasHardState : 0) | (b.membership ? kHasMembership : 0) |
                        (b.snapshot ? kHasSnapshot : 0) | (b.checkpoint ? kHasCheckpoint : 0)));
  if (b.hard_state) Put(&out, *b.hard_state);
  if (b.membership) Put(&out, *b.membership);
  if (b.snapshot) {
    Put(&out, *b.snapshot);
    PutFixed(&out, b.snapshot_state->applied);
    PutFixed(&out, b.snapshot_state->digest);
    for (uint64_t v : b.snapshot_state->values) PutFixed(&out, v);
    for (uint64_t v : b.snapshot_state->expiries) PutFixed(&out, v);
    PutFixed(&out, b.snapshot_state->global);
  }
  if (b.checkpoint) Put(&out, *b.checkpoint);
  PutVarint(&out, b.compact_to);
  PutVarint(&out, b.entries.size());
  for (const Entry& e : b.entries) {
    Put(&out, e.term);
    Put(&out, e.index);
    Put(&out, e.type);
    PutLengthPrefixed(&out, e.bytes());
  }
  return out;
}

bool DecodeBatch(std::string_view in, DiskBatch* b) {
  uint8_t flags = 0;
  if (!GetFixed(&in, &flags)) return false;
  if ((flags & kHasHardState) && !Get(&in, &b->hard_state.emplace())) return false;
  if ((flags & kHasMembership) && !Get(&in, &b->membership.emplace())) return false;
  if (flags & kHasSnapshot) {
    Machine state;
    if (!Get(&in, &b->snapshot.emplace()) || !GetFixed(&in, &state.applied) ||
        !GetFixed(&in, &state.digest)) {
      return false;
    }
    const auto get = [&in](uint64_t& v) { return GetFixed(&in, &v); };
    if (!std::ranges::all_of(state.values, get) || !std::ranges::all_of(state.expiries, get) ||
        !get(state.global))
      return false;
    b->snapshot_state = std::make_shared<const Machine>(state);
  }
  if ((flags & kHasCheckpoint) && !Get(&in, &b->checkpoint.emplace())) return false;
  uint64_t count = 0;
  if (!GetVarint(&in, &b->compact_to) || !GetVarint(&in, &count)) return false;
  for (uint64_t i = 0; i < count; ++i) {
    Entry& e = b->entries.emplace_back();
    std::string data;
    if (!Get(&in, &e.term) || !Get(&in, &e.index) || !Get(&in, &e.type) || !Get(&in, &data))
      return false;
    if (!data.empty()) e.data = std::make_shared<const std::string>(std::move(data));
  }
  return in.empty();
}

// Takes one record off the front; false when it is cut short or damaged.
bool GetRecord(std::string_view* in, std::string_view* payload) {
  std::string_view rest = *in;
  uint64_t checksum = 0;
  if (!GetLengthPrefixed(&rest, payload) || !GetFixed(&rest, &checksum) ||
      checksum != Checksum64(*payload)) {
    return false;
  }
  *in = rest;
  return true;
}

}  // namespace

void SimLog::Apply(const DiskBatch& batch) {
  if (batch.snapshot && batch.snapshot->index > snapshot_.index) {
    snapshot_ = *batch.snapshot;
    state_.membership = snapshot_.membership;
    entries_.clear();
    first_ = snapshot_.index + 1;
    before_first_ = snapshot_.term;
  }
  if (!batch.entries.empty()) {
    const LogIndex from = batch.entries.front().index;
    KIWI_CHECK(from >= first_ && from <= LastIndex() + 1, "a batch leaves a gap in the log");
    entries_.resize(from - first_);
    entries_.insert(entries_.end(), batch.entries.begin(), batch.entries.end());
  }
  if (batch.hard_state) state_.hard_state = *batch.hard_state;
  if (batch.membership) state_.membership = *batch.membership;
  if (batch.checkpoint && batch.checkpoint->index > snapshot_.index) snapshot_ = *batch.checkpoint;
  if (batch.compact_to >= first_) {
    const LogIndex to = std::min({batch.compact_to, snapshot_.index, LastIndex()});
    if (to < first_) return;
    before_first_ = entries_[to - first_].term;
    entries_.erase(entries_.begin(), entries_.begin() + static_cast<ptrdiff_t>(to + 1 - first_));
    first_ = to + 1;
  }
}

Result<std::vector<Entry>> SimLog::Entries(LogIndex lo, LogIndex hi, uint64_t max_bytes) const {
  if (lo < first_) return Status(StatusCode::kCompacted, "compacted");
  if (hi > LastIndex() + 1) return Status(StatusCode::kUnavailable, "behind the last entry");
  if (slow_ && lo < hi && lo != fetched_) {
    if (wanted_ == 0) wanted_ = lo;
    return Status(StatusCode::kBusy, "to be fetched");
  }
  std::vector<Entry> out;
  uint64_t bytes = 0;
  for (; lo < hi; ++lo) {
    const Entry& e = entries_[lo - first_];
    bytes += e.bytes().size();
    if (!out.empty() && bytes > max_bytes) break;
    out.push_back(e);
  }
  return out;
}

Result<Term> SimLog::TermAt(LogIndex index) const {
  if (index + 1 == first_) return before_first_;
  if (index < first_) return Status(StatusCode::kCompacted, "compacted");
  if (index > LastIndex()) return Status(StatusCode::kUnavailable, "behind the last entry");
  return entries_[index - first_].term;
}

Result<SnapshotMeta> SimLog::GetSnapshot() const {
  if (snapshot_busy_) {
    return Status(StatusCode::kSnapshotTemporarilyUnavailable, "being made");
  }
  return snapshot_;
}

size_t SimDisk::Write(const DiskBatch& batch) {
  const std::string payload = EncodeBatch(batch);
  PutLengthPrefixed(&bytes_, payload);
  PutFixed<uint64_t>(&bytes_, Checksum64(payload));
  return bytes_.size();
}

SimDisk::Loss SimDisk::Crash(Random* random) {
  const size_t unsynced = bytes_.size() - synced_;
  if (unsynced == 0) return Loss::kNone;
  // Keeping nothing or everything is as likely as all cases in between.
  size_t kept = random->Below(unsynced + 1);
  if (random->OneIn(4)) kept = 0;
  if (random->OneIn(4)) kept = unsynced;
  bytes_.resize(synced_ + kept);
  Loss loss = kept == unsynced ? Loss::kNone : Loss::kTail;
  if (kept > 0 && random->OneIn(4)) {
    char& byte = bytes_[synced_ + random->Below(kept)];
    byte = static_cast<char>(byte ^ (1 << random->Below(8)));
    loss = Loss::kTorn;
  }
  // The rest of the last record does not decode: a torn write.
  std::string_view rest = std::string_view(bytes_).substr(synced_);
  std::string_view payload;
  while (GetRecord(&rest, &payload)) {
  }
  if (!rest.empty()) {
    loss = Loss::kTorn;
    bytes_.resize(bytes_.size() - rest.size());
  }
  synced_ = bytes_.size();
  return loss;
}

bool SimDisk::LoseEnd(Random* random) {
  SimLog log;
  std::vector<size_t> ends;  // offsets at which the disk may be cut
  std::string_view rest = bytes_;
  std::string_view payload;
  raft::HardState hard;
  while (GetRecord(&rest, &payload)) {
    DiskBatch batch;
    if (!DecodeBatch(payload, &batch)) return false;
    // Like a real node at startup, replace a log that contradicts its checkpoint before the core
    // sees it.
    const bool corrects =
        !batch.entries.empty() &&
        batch.entries.front().index <= std::min(log.LastIndex(), checkpoint_->applied);
    log.Apply(batch);
    const raft::HardState now = log.hard_state();
    const bool change = std::any_of(batch.entries.begin(), batch.entries.end(), [](const Entry& e) {
      return e.type == raft::EntryType::kConfChange;
    });
    if (now.term != hard.term || now.vote != hard.vote || batch.snapshot || change || corrects) {
      ends.clear();
    }
    hard = now;
    // The entries in a checkpoint were durable before it.
    if (log.LastIndex() >= checkpoint_->applied) ends.push_back(bytes_.size() - rest.size());
  }
  if (ends.size() < 2) return false;
  bytes_.resize(ends[random->OneIn(2) ? 0 : random->Below(ends.size() - 1)]);
  synced_ = bytes_.size();
  return true;
}

bool SimDisk::FlipDurableBit(Random* random) {
  // Skip the last synced record, because damage there could pass for a torn write.
  std::string_view rest = std::string_view(bytes_).substr(0, synced_);
  std::string_view payload;
  size_t end = 0;
  for (size_t at = 0; GetRecord(&rest, &payload); at = synced_ - rest.size()) end = at;
  if (end == 0) return false;
  char& byte = bytes_[random->Below(end)];
  byte = static_cast<char>(byte ^ (1 << random->Below(8)));
  return true;
}

Status SimDisk::Recover(SimLog* log, MachinePtr* state) {
  *state = checkpoint_;
  std::string_view rest = bytes_;
  std::string_view payload;
  while (GetRecord(&rest, &payload)) {
    DiskBatch batch;
    if (!DecodeBatch(payload, &batch)) return {StatusCode::kCorruption, "a record does not decode"};
    log->Apply(batch);
    if (batch.snapshot && batch.snapshot_state->applied > (*state)->applied) {
      *state = batch.snapshot_state;
    }
  }
  if (!rest.empty()) return {StatusCode::kCorruption, "a record's checksum is wrong"};
  return Status::Ok();
}

}  // namespace kiwi::sim
