// The FAULT commands. Each acts on this node's Faults, or through FaultCalls on another member's.
#include <algorithm>
#include <optional>
#include <string>
#include <vector>

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/operator_commands.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"
#include "engine/errors.h"
#include "server/components.h"
#include "server/fault_calls.h"
#include "server/faults.h"

namespace kiwi::commands {
namespace {

void ReplyFaultError(Context& ctx, const Status& error) {
  ctx.reply.Error("ERR " + std::string(error.message()));
}

void ReplyFaultNumber(Context& ctx, const Result<uint64_t>& number) {
  if (!number.ok()) return ReplyFaultError(ctx, number.status());
  ctx.reply.Integer(static_cast<int64_t>(*number));
}

// Returns the fault injector. If fault injection is disabled, replies with an error and returns
// null.
server::Faults* RequireFaults(Context& ctx) {
  if (ctx.server->faults == nullptr) ReplyFaultError(ctx, server::FaultsDisabled());
  return ctx.server->faults;
}

server::FaultCalls& FaultCallsOf(Context& ctx) { return ctx.server->components->fault_calls; }

// The arguments `[value] [NODE id|*]`.
struct FaultScope {
  static constexpr uint64_t kAllNodes = 0;

  std::optional<std::string_view> value;
  std::optional<uint64_t> node;
};

// Replies with an error and returns nullopt if the arguments have another form.
std::optional<FaultScope> ParseFaultScope(Context& ctx) {
  FaultScope scope;
  Args rest = ctx.args.subspan(1);
  if (rest.size() % 2 == 1) {
    scope.value = rest[0];
    rest = rest.subspan(1);
  }
  if (rest.empty()) return scope;
  if (rest.size() != 2 || !EqualsIgnoreCase(rest[0], "node")) {
    ctx.reply.Error("ERR syntax error");
    return std::nullopt;
  }
  uint64_t& node = scope.node.emplace(FaultScope::kAllNodes);
  if (rest[1] == "*" || (ParseUint64(rest[1], &node) && node != 0)) return scope;
  ctx.reply.Error("ERR NODE needs the id of a node");
  return std::nullopt;
}

void FaultInject(Context& ctx) {
  server::Faults* const faults = RequireFaults(ctx);
  if (faults == nullptr) return;
  const Args words = ctx.args.subspan(1);
  const Result<server::FaultOrder> order = faults->Parse(words);
  if (!order.ok()) return ReplyFaultError(ctx, order.status());
  if (ctx.server->components != nullptr) {
    if (const Status ends = FaultCallsOf(ctx).CheckEnds(*order); !ends.ok())
      return ReplyFaultError(ctx, ends);
  }
  if (order->node != faults->node())
    return ReplyFaultNumber(ctx, FaultCallsOf(ctx).Inject(order->node, words, ctx.session->user()));
  const Result<server::ActiveFault> fault = faults->Prepare(*order);
  const Status begun = fault.ok() ? faults->Begin(fault->id) : fault.status();
  begun.ok() ? ReplyFaultNumber(ctx, fault->id) : ReplyFaultError(ctx, begun);
}

void ReplyLinkEnd(Context& ctx, std::string_view name, uint64_t id) {
  ctx.reply.Bulk(name);
  ctx.reply.Bulk(id == 0 ? "*" : std::to_string(id));
}

void ReplyFaults(Context& ctx, const server::FaultCalls::Listing& listing) {
  ctx.reply.Array(listing.faults.size() + listing.silent.size());
  for (const server::ActiveFault& each : listing.faults) {
    ReplyMap(ctx.reply, {{"id", each.id}, {"kind", each.order.kind}, {"node", each.order.node}},
             /*further=*/6);
    ReplyLinkEnd(ctx, "from", each.order.from);
    ReplyLinkEnd(ctx, "to", each.order.to);
    ctx.reply.Bulk("probability");
    ctx.reply.Double(each.order.probability());
    ctx.reply.Bulk("amount");
    ctx.reply.Integer(each.order.amount);
    ctx.reply.Bulk("hits");
    ctx.reply.Integer(static_cast<int64_t>(each.hits));
    ctx.reply.Bulk("left_ms");
    ctx.reply.Integer(each.left_ms);
  }
  for (const uint64_t node : listing.silent) {
    ReplyMap(ctx.reply, {{"node", node}, {"error", "it does not answer in time"}});
  }
}

void FaultList(Context& ctx) {
  server::Faults* const faults = RequireFaults(ctx);
  const std::optional<FaultScope> scope = faults ? ParseFaultScope(ctx) : std::nullopt;
  if (!scope) return;
  if (scope->value) return ctx.reply.Error("ERR syntax error");
  if (const uint64_t node = scope->node.value_or(FaultScope::kAllNodes);
      node != FaultScope::kAllNodes) {
    const Result<std::vector<server::ActiveFault>> listed =
        node == faults->node() ? faults->List() : FaultCallsOf(ctx).List(node);
    return listed.ok() ? ReplyFaults(ctx, {.faults = *listed})
                       : ReplyFaultError(ctx, listed.status());
  }
  server::FaultCalls::Listing listing = FaultCallsOf(ctx).ListOthers();
  for (server::ActiveFault& own : faults->List()) listing.faults.push_back(std::move(own));
  std::ranges::stable_sort(listing.faults, {}, [](const auto& fault) { return fault.order.node; });
  ReplyFaults(ctx, listing);
}

void FaultClear(Context& ctx) {
  server::Faults* const faults = RequireFaults(ctx);
  const std::optional<FaultScope> scope = faults ? ParseFaultScope(ctx) : std::nullopt;
  if (!scope) return;
  std::optional<uint64_t> id;
  if (int64_t number = 0; scope->value && !EqualsIgnoreCase(*scope->value, "all")) {
    if (!IntArg(ctx, *scope->value, &number)) return;
    id = static_cast<uint64_t>(number);
  }
  const uint64_t node = scope->node.value_or(faults->node());
  if (node == faults->node()) return ReplyFaultNumber(ctx, faults->Clear(id));
  if (node != FaultScope::kAllNodes)
    return ReplyFaultNumber(ctx, FaultCallsOf(ctx).Clear(node, id));
  if (id) return ctx.reply.Error("ERR each node numbers its own faults, so an id needs one NODE");
  // This node comes first, because its own faults may delay the calls.
  const uint64_t own = faults->Clear(std::nullopt);
  const server::FaultCalls::Cleared others = FaultCallsOf(ctx).ClearOthers();
  if (others.silent.empty()) return ReplyFaultNumber(ctx, own + others.count);
  ctx.reply.Error(
      fmt::format("{} {} did not answer, so faults may be left there; faults cleared elsewhere: {}",
                  engine::kIncompleteCode, others.silent, own + others.count));
}

void FaultLog(Context& ctx) {
  server::Faults* const faults = RequireFaults(ctx);
  const std::optional<FaultScope> scope = faults ? ParseFaultScope(ctx) : std::nullopt;
  if (!scope) return;
  int64_t count = 100;
  if (scope->value && !RangeArg(ctx, *scope->value, 0, 1 << 20, &count)) return;
  const uint64_t node = scope->node.value_or(faults->node());
  if (node == FaultScope::kAllNodes) return ctx.reply.Error("ERR NODE needs the id of one node");
  const auto wanted = static_cast<size_t>(count);
  const Result<std::vector<server::FaultEvent>> events =
      node == faults->node() ? faults->Events(wanted) : FaultCallsOf(ctx).Events(node, wanted);
  if (!events.ok()) return ReplyFaultError(ctx, events.status());
  ctx.reply.Array(events->size());
  for (const server::FaultEvent& event : *events) {
    ReplyMap(ctx.reply, {{"time", event.unix_ms}, {"event", event.what}}, /*further=*/2);
    ReplyLinkEnd(ctx, "from", event.from);
    ReplyLinkEnd(ctx, "to", event.to);
  }
}

void FaultDisk(Context& ctx) {
  server::Faults* const faults = RequireFaults(ctx);
  if (faults == nullptr) return;
  const Status set = faults->SetDisk(ctx.args[1], ctx.args[2]);
  set.ok() ? ctx.reply.Ok() : ReplyFaultError(ctx, set);
}

// A net loop clears its own node's faults, because those may be what blocks all workers.
bool NamesNoNode(Args args) { return args.size() <= 2; }

constexpr Flags kFaultFlags = kAdmin | kNoScript | kLoading | kStale | kNoMulti;

constexpr CommandSpec kFaultCommands[] = {
    Spec("fault.clear", FaultClear, -1, kFaultFlags | kCheap, kNoKeys,
         {"[id | ALL] [NODE id | NODE *]", "7.0.0", "O(N) where N is the number of faults",
          "Ends one injected fault or all, on this node or on those that NODE names."},
         {.special = Special::kFault, .is_short = NamesNoNode}),
    Spec("fault.disk", FaultDisk, 3, kAdmin | kNoScript | kLoading | kStale, kNoKeys,
         {"(FAIL-SYNC | FAIL-ALL-SYNCS | LIE-SYNC | LIE-ALL-SYNCS | SPACE-LEFT | SLOW-SYNC-MS | "
          "SLOW-READ-MS | FLIP-READS | PATHS | CLEAR) value",
          "7.0.0", "O(1)",
          "Makes the disk under this server fail, lie, fill up or slow down, for tests."},
         {.special = Special::kFault}),
    Spec("fault.inject", FaultInject, -2, kFaultFlags, kNoKeys,
         {"fault [amount] [FROM id] [TO id] [PROBABILITY p] [NODE id] [FOR ms]", "7.0.0", "O(1)",
          "Breaks the links, disk, clocks or process of a node. Returns the fault's id on that "
          "node. With NODE, the fault lasts 60 seconds by default."},
         {.special = Special::kFault}),
    Spec("fault.list", FaultList, -1, kFaultFlags, kNoKeys,
         {"[NODE id]", "7.0.0", "O(N) where N is the number of faults",
          "Lists the active faults of all nodes or of one, and names the nodes that cannot be "
          "reached."},
         {.special = Special::kFault}),
    Spec("fault.log", FaultLog, -1, kFaultFlags, kNoKeys,
         {"[count] [NODE id]", "7.0.0", "O(N) where N is the number of events",
          "Returns when the latest faults of a node began and ended, and how many messages they "
          "hit."},
         {.special = Special::kFault}),
};

}  // namespace

Family FaultCommands() { return {Group::kServer, kFaultCommands}; }

}  // namespace kiwi::commands
