// Followers ask for read leases, and read from their own state with a real raft::ReadLease. A wrong
// lease shows only briefly, so the checks run after every step, whether or not a client reads.
#include <algorithm>
#include <vector>

#include "raft/core/quorum.h"
#include "sim/raft/simulation.h"

namespace kiwi::sim {
namespace {

// Two of the keys share a stripe.
uint16_t SlotOfKey(size_t key) {
  return static_cast<uint16_t>(key * raft::ReadLease::kStripeSlots / 2);
}

Violation HolderViolation(NodeId holder, const std::string& what) {
  return Violation("read lease: node " + std::to_string(holder) + " has one, but " + what);
}

}  // namespace

int64_t Simulation::OwnClockNs(const Node& node) const {
  return static_cast<int64_t>(now_) * node.tick_ns / static_cast<int64_t>(node.tick_us);
}

bool Simulation::HoldsLease(const Node& node) const {
  return node.up && OwnClockNs(node) < node.lease->end_ns();
}

void Simulation::TickLeases(Node& node) {
  if (!profile_.read_leases) return;
  if (node.raw->role() == raft::Role::kLeader) return CheckHoldsEnd(node);
  if (const size_t key = random_.Below(kKeys); HoldsLease(node) && ReadsLocally(node, key)) {
    ++report_.reads_by_holder;
    const size_t op = history_.Begin(false, key, 0, ++sequence_);
    history_.End(op, node.machine.values[key], ++sequence_);
    TraceOp("held", node, op);
  }
  if (!node.raw->MayHoldLease() || random_.OneIn(4)) return;
  const int64_t asked_ns = OwnClockNs(node);
  const Result<uint64_t> token = node.raw->ReadIndex(/*wants_lease=*/true);
  if (!token.ok()) return;
  node.lease_tokens.insert(*token);
  node.lease->OnAsked(*token, asked_ns);
  AfterStep(node);
}

// Whatever a holder does, an entry that a quorum has must commit once its last grant has expired.
void Simulation::CheckHoldsEnd(Node& leader) {
  const raft::Core& core = *leader.raw;
  const LogIndex quorum = raft::QuorumValue(core.membership(), [&core](NodeId id) {
    const auto found = std::ranges::find(core.progress(), id, &raft::Progress::id);
    return found != core.progress().end() ? found->match : 0;
  });
  if (leader.quorum_watched <= core.commit_index() || leader.quorum_watched > quorum ||
      !core.log().Matches(leader.quorum_watched, core.term())) {
    leader.quorum_watched = quorum;
    leader.quorum_waits = 0;
    return;
  }
  ++report_.commits_held;
  if (++leader.quorum_waits > 2 + leader.hold_ticks_max)
    throw Violation("liveness: a read lease holds back a commit for too long");
}

void Simulation::MarkEntries(Node& node, const raft::Ready& ready) {
  if (ready.snapshot) node.lease->MarkAll(ready.snapshot->index);
  for (const Entry& entry : ready.entries) {
    raft::Stripes stripes = entry.type == raft::EntryType::kNormal ? 0 : raft::kEveryStripe;
    const bool scans = (entry.index + node.id) % 4 != 0;  // Each node decides that for itself.
    std::vector<uint16_t> slots;
    for (const Record& record : RecordsOf(entry)) {
      const uint16_t slot = SlotOfKey(record.write.key);
      if (record.write.global()) {
        stripes = raft::kEveryStripe;
      } else if (scans) {
        slots.push_back(slot);
      } else {
        stripes |= raft::Stripes{1} << (slot / raft::ReadLease::kStripeSlots);
      }
    }
    node.lease->Mark(entry.index, stripes, {.now_ms = static_cast<int64_t>(entry.index)}, slots);
  }
  node.lease->OnAnswers(ready, OwnClockNs(node));
  node.lease->Update(*node.raw, node.machine.applied);
}

// Crashes a holder that has just sent a receipt. Its next grant may arrive before the lost entries.
void Simulation::LoseReceived(Node& holder) {
  ++report_.crash_after_receipt;
  CrashNode(holder, /*restart=*/true);
  holder.lost_type = raft::MessageType::kAppend;
  holder.lost_until = now_ + random_.Below(100000);
}

// A key that is due would be deleted through the log first.
bool Simulation::ReadsLocally(const Node& node, size_t key) {
  const Machine& machine = node.machine;
  const uint16_t slots[] = {SlotOfKey(key)};
  const bool marked = !node.lease->Unmarked(slots, machine.applied);
  report_.holder_reads_marked += marked;
  return !marked && (machine.Expired(key, machine.applied) ||
                     !machine.Expired(key, static_cast<LogIndex>(node.lease->newest_ms())));
}

void Simulation::CheckHolders() {
  if (!profile_.read_leases) return;
  for (const auto& holder : nodes_) {
    const bool leads = holder->up && holder->missed_ticks == 0 && holder->raw->LeaseReadAllowed();
    if (!leads && !HoldsLease(*holder)) continue;
    if (holder->raw->last_index() < newest_commit_)
      throw HolderViolation(holder->id, "lacks a committed entry");
    for (size_t key = 0; key < kKeys; ++key) {
      if (ReadsLocally(*holder, key) && holder->machine.View(key) != newest_.View(key))
        throw HolderViolation(holder->id, "would read key " + std::to_string(key) + " stale");
    }
    if (!leads) CheckGrantor(*holder);
  }
}

// A lease is wrong as soon as another leader could be elected, or a commit could pass the holder.
void Simulation::CheckGrantor(const Node& holder) const {
  for (const auto& node : nodes_) {
    if (!node->up || node->raw->role() != raft::Role::kLeader) continue;
    if (node->raw->term() > holder.raw->term())
      throw HolderViolation(holder.id, "a later term has a leader");
    if (node->raw->term() < holder.raw->term()) continue;
    if (const char* const why = raft::NodeInvariants::DisregardsHolder(*node->raw, holder.id))
      throw HolderViolation(holder.id, std::string("its leader ") + why);
    const auto progress = std::ranges::find(node->raw->progress(), holder.id, &raft::Progress::id);
    if (progress != node->raw->progress().end() && progress->received > holder.raw->last_index())
      throw HolderViolation(holder.id, "its leader trusts a receipt for a lost entry");
  }
  // The holder's membership is the leader's, because it has applied the index of its grant.
  if (!IsPromised(holder.raw->membership(), raft::kNoNode))
    throw HolderViolation(holder.id, "it outlasts the promises");
}

}  // namespace kiwi::sim
