#include "request/stages/redirect.h"

#include <algorithm>
#include <optional>
#include <string_view>

#include "engine/command_kind.h"
#include "engine/errors.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using commands::kNoSlot;
using Wait = Placement::Wait;

namespace {

constexpr std::string_view kCrossSlot = "CROSSSLOT Keys in request don't hash to the same slot";
constexpr std::string_view kClusterDown = "CLUSTERDOWN The cluster is down";
constexpr std::string_view kSlotUnserved = "CLUSTERDOWN Hash slot not served";

}  // namespace

bool Redirect::Needs::Add(const Command& command, Args args) {
  // A script that declares no keys may access any slot.
  any_slot = any_slot || commands::ChangesAllSlots(command) ||
             (command.Is(commands::kScript) && args[2] == "0");
  return MergeSlots(command, args, &slot);
}

bool Redirect::Needs::Add(const engine::QueuedCommands& queue) {
  return std::ranges::all_of(queue.commands(),
                             [this](const engine::QueuedCommands::Queued& queued) {
                               return Add(*queued.command, queued.args);
                             });
}

Placement Redirect::Check(const SessionState& session, const Command& command, Args args) const {
  const bool exec = command.Is(commands::Special::kExec);
  if (exec && (!session.in_transaction() || session.multi.queue.empty())) return {};
  Needs needs;
  if (!(exec ? needs.Add(session.multi.queue) : needs.Add(command, args)))
    return {.error = std::string(kCrossSlot)};

  // Check which shard owns the slot before checking for a leader, so that a leaderless shard can
  // still redirect clients to other shards.
  Placement placement = CheckShard(session, needs);
  if (!placement.error.empty()) return placement;
  // Pub/sub commands need no redirect to the leader, because any node delivers messages to all
  // nodes. Neither do detached commands, which concern no slot and propose their own writes.
  if (!command.Is(commands::kPubsub) && !command.spec->detached) {
    const bool write = exec ? session.multi.queue.has_data_write() : engine::IsDataWrite(command);
    Placement on_node = CheckNode(session, needs.slot, write);
    if (!on_node.error.empty()) return on_node;
    placement.on_replica = on_node.on_replica;
  }
  // Inside MULTI, accept the command for now. EXEC will wait for the slot if necessary, and report
  // any ClusterModeError.
  if (session.multi.Queues(command)) return {};
  if (const std::string_view error = ClusterModeError(command, args); !error.empty())
    return {.error = std::string(error)};
  return placement;
}

Placement Redirect::Recheck(const SessionState& session, const Command& command, Args args,
                            const engine::QueuedCommands* queue) const {
  Needs needs;
  if (!(queue != nullptr ? needs.Add(*queue) : needs.Add(command, args)))
    return {.error = std::string(kCrossSlot)};
  return CheckShard(session, needs);
}

Placement Redirect::CheckShard(const SessionState& session, const Needs& needs) const {
  using keyspace::SlotState;
  if (!slots_.sharded()) return {};
  const auto slot = static_cast<uint16_t>(needs.slot);
  const SlotState state = needs.slot == kNoSlot ? SlotState::kServed : slots_.of(slot);
  if (state != SlotState::kForeign) {
    const bool waits = state != SlotState::kServed || (needs.any_slot && slots_.handing_over());
    return {.wait = waits ? Wait::kHandover : Wait::kNone};
  }
  const std::string owner = knows_shards() ? find_owner_(slot, session.uses_tls()) : "";
  if (owner.empty()) return {.error = std::string(kSlotUnserved), .wait = Wait::kCatchUp};
  return {.error = "MOVED " + std::to_string(slot) + " " + owner};
}

bool Redirect::Serves(raft::NodeId leader, const SessionState& session, bool write) const {
  if (leader == node_->id()) return true;
  const bool weak = session.consistency().level != commands::ReadLevel::kLinearizable;
  return !write && session.record->Has(connection::ClientRecord::kReadOnly) &&
         (leader != raft::kNoNode || weak);
}

Placement Redirect::CheckNode(const SessionState& session, int slot, bool write) const {
  const raft::NodeId leader = node_->leader();
  if ((slot == kNoSlot && !write) || Serves(leader, session, write))
    return {.on_replica = leader != node_->id()};
  if (leader == raft::kNoNode) return {.error = std::string(kClusterDown), .wait = Wait::kLeader};
  // A write without keys, such as FLUSHALL, has no slot to redirect to.
  if (slot == kNoSlot) return {.error = std::string(engine::kReadOnlyError)};
  const std::optional<raft::Member> member = node_->FindMember(leader);
  const int port = member ? member->ClientPort(session.uses_tls()) : 0;
  if (port == 0) return {.error = std::string(kClusterDown), .wait = Wait::kCatchUp};
  return {.error = "MOVED " + std::to_string(slot) + " " + member->client_host + ":" +
                   std::to_string(port)};
}

}  // namespace kiwi::request
