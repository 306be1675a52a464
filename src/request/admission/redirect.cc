#include "request/admission/redirect.h"

#include <utility>
#include <vector>

#include "commands/core/cluster_mode.h"
#include "request/admission/command_kind.h"
#include "request/admission/errors.h"
#include "request/session/session_state.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using commands::kNoSlot;

namespace {

constexpr std::string_view kCrossSlot = "CROSSSLOT Keys in request don't hash to the same slot";
constexpr std::string_view kClusterDown = "CLUSTERDOWN The cluster is down";
constexpr std::string_view kSlotUnserved = "CLUSTERDOWN Hash slot not served";

}  // namespace

bool Redirect::Needs::Add(const Command& command, Args args) {
  // A script that declares no keys may use any.
  any_slot = any_slot || commands::ChangesAllSlots(command) ||
             (command.Is(commands::kScript) && args[2] == "0");
  return MergeSlots(command, args, &slot);
}

bool Redirect::Needs::Add(const QueuedCommands& queue) {
  std::vector<std::string_view> args;
  for (const QueuedCommands::Queued& queued : queue.commands()) {
    args.assign(queued.args.begin(), queued.args.end());
    if (!Add(*queued.command, args)) return false;
  }
  return true;
}

Placement Redirect::Check(const SessionState& session, const Command& command, Args args) const {
  const bool exec = command.Is(commands::Special::kExec);
  if (exec && (!session.in_transaction() || session.queue().empty())) return {};
  Needs needs;
  if (!(exec ? needs.Add(session.queue()) : needs.Add(command, args)))
    return {.error = std::string(kCrossSlot)};

  // The shard comes first, so that one without a leader still redirects to the others.
  Placement placement = CheckShard(session, needs);
  if (!placement.error.empty()) return placement;
  // Every node delivers messages to all nodes.
  if (!command.Is(commands::kPubsub)) {
    const bool write = exec ? session.queue().has_data_write() : IsDataWrite(command);
    if (std::string error = CheckNode(session, needs.slot, write); !error.empty())
      return {.error = std::move(error)};
  }
  // EXEC waits for a queued command, and gives it the error of cluster mode.
  if (session.Queues(command)) return {};
  if (const std::string_view error = ClusterModeError(command, args); !error.empty())
    return {.error = std::string(error)};
  return placement;
}

Placement Redirect::Recheck(const SessionState& session, const Command& command, Args args,
                            const QueuedCommands* queue) const {
  Needs needs;
  if (!(queue != nullptr ? needs.Add(*queue) : needs.Add(command, args)))
    return {.error = std::string(kCrossSlot)};
  return CheckShard(session, needs);
}

Placement Redirect::CheckShard(const SessionState& session, const Needs& needs) const {
  using keyspace::SlotState;
  if (!slots_.sharded()) {
    const bool uses_slots = needs.slot != kNoSlot || needs.any_slot;
    if (!uses_slots || !awaits_shard_.load(std::memory_order_relaxed)) return {};
    return {.error = std::string(kSlotUnserved)};
  }
  const auto slot = static_cast<uint16_t>(needs.slot);
  const SlotState state = needs.slot == kNoSlot ? SlotState::kServed : slots_.of(slot);
  if (state != SlotState::kForeign)
    return {.waits = state != SlotState::kServed || (needs.any_slot && slots_.handing_over())};
  const std::string owner = knows_shards() ? find_owner_(slot, session.uses_tls()) : "";
  if (owner.empty()) return {.error = std::string(kSlotUnserved)};
  return {.error = "MOVED " + std::to_string(slot) + " " + owner};
}

std::string Redirect::CheckNode(const SessionState& session, int slot, bool write) const {
  if (slot == kNoSlot && !write) return {};
  const raft::NodeId leader = node_->leader();
  if (leader == node_->id()) return {};
  // A write without keys, such as FLUSHALL, has no slot to redirect to.
  if (slot == kNoSlot) return std::string(kReadOnlyError);
  const bool known = leader != raft::kNoNode;
  if (!write && session.read_only()) {
    const bool weak = session.consistency().level != commands::ReadLevel::kLinearizable;
    if (known || weak) return {};
  }
  if (!known) return std::string(kClusterDown);
  const std::optional<raft::Member> member = node_->FindMember(leader);
  // The leader may not have announced its client address yet.
  const int port = member ? member->ClientPort(session.uses_tls()) : 0;
  if (port == 0) return std::string(kClusterDown);
  return "MOVED " + std::to_string(slot) + " " + member->client_host + ":" + std::to_string(port);
}

}  // namespace kiwi::request
