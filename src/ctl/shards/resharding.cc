#include "ctl/shards/resharding.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstdint>
#include <memory>
#include <nlohmann/json.hpp>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "ctl/forwarder.h"
#include "ctl/output.h"
#include "ctl/shards/topology.h"

namespace kiwi::ctl {

// --- the client of shard 1 ---

namespace {

constexpr auto kPollMin = 20ms;
constexpr auto kPollMax = 500ms;

}  // namespace

DirectoryClient::DirectoryClient(ClusterClientOptions options, Clock* clock,
                                 std::function<bool()> interrupted)
    : options_(std::move(options)), clock_(clock), interrupted_(std::move(interrupted)) {}

Result<Value> DirectoryClient::Send(const std::vector<std::string>& command) {
  if (!located_) {
    KIWI_ASSIGN_OR_RETURN(const Topology topology, ReadTopology(options_, clock_));
    FollowFirstShard(topology);
  }
  Result<Value> reply = Repeat(options_, command);
  if (reply.ok() || reply.status().code() == StatusCode::kInvalidArgument) return reply;
  return reply.status().WithContext("the first shard");
}

Result<Value> DirectoryClient::Send(const Shard& shard, const std::vector<std::string>& command) {
  Result<Value> reply = Repeat(OptionsFor(shard, options_), command);
  if (!reply.ok()) return reply.status().WithContext(shard.Label());
  return reply;
}

Result<Topology> DirectoryClient::Read() {
  KIWI_ASSIGN_OR_RETURN(const Value reply, Send({"SHARD", "STATUS"}));
  KIWI_ASSIGN_OR_RETURN(Topology topology, ParseTopology(reply, options_.connect.tls != nullptr));
  FollowFirstShard(topology);
  return topology;
}

Result<shards::ShardId> DirectoryClient::AddShard(std::vector<std::string> nodes) {
  nodes.insert(nodes.begin(), {"SHARD", "ADD"});
  KIWI_ASSIGN_OR_RETURN(const Value reply, Send(nodes));
  return static_cast<shards::ShardId>(reply.number());
}

Result<Topology> DirectoryClient::Await(FunctionRef<bool(const Topology&)> reached) {
  int64_t all_up_ns = clock_->MonotonicNs();
  for (runtime::Backoff backoff(kPollMin, kPollMax);;) {
    KIWI_ASSIGN_OR_RETURN(Topology topology, Read());
    if (reached(topology)) return topology;
    const auto down = std::ranges::find(topology.shards, false, &Shard::ok);
    if (down == topology.shards.end()) {
      all_up_ns = clock_->MonotonicNs();
    } else if (clock_->MonotonicNs() - all_up_ns > options_.timeout_ms * 1'000'000) {
      return Status(StatusCode::kUnavailable, down->Label() + " is down; see kiwi-ctl status");
    }
    KIWI_RETURN_IF_ERROR(Pause(backoff.Next()));
  }
}

Result<Value> DirectoryClient::Repeat(const ClusterClientOptions& cluster,
                                      const std::vector<std::string>& command) {
  const int64_t deadline_ns = clock_->MonotonicNs() + cluster.timeout_ms * 1'000'000;
  while (true) {
    Result<Value> reply = ClusterClient(cluster, clock_).SendToLeader(command);
    const bool unknown = reply.ok() ? reply->error_code() == "UNKNOWN"
                                    : reply.status().code() == StatusCode::kUnknownOutcome;
    if (!unknown || clock_->MonotonicNs() > deadline_ns) {
      if (reply.ok() && reply->error) return Status(StatusCode::kInvalidArgument, reply->text);
      if (reply.ok() || reply.status().code() == StatusCode::kInvalidArgument) return reply;
      return Status(StatusCode::kUnavailable, std::string(reply.status().message()));
    }
    KIWI_RETURN_IF_ERROR(Pause(kPollMax));
  }
}

// Directs later commands to the nodes of shard 1. If the cluster has no shards yet, keeps the
// current nodes, because they are about to become shard 1.
void DirectoryClient::FollowFirstShard(const Topology& topology) {
  located_ = true;
  if (const Shard* first = topology.Find(shards::kFirstShard)) {
    options_ = OptionsFor(*first, options_);
  }
}

Status DirectoryClient::Pause(runtime::Duration pause) const {
  if (interrupted_ && interrupted_()) return {StatusCode::kAborted, "interrupted"};
  runtime::Pause(pause);
  return {};
}

// --- one migration ---

namespace {

constexpr int kMigrationAttemptsMax = 10;

bool IsExport(const Value& migration) { return migration["operation"].text == "EXPORT"; }

bool HasEnded(const Value& migration) {
  const std::string& state = migration["state"].text;
  return state == "success" || state == "failed" || state == "cancelled";
}

// One attempt at a slot migration: asks the source shard to start it, and waits for it to end.
class Attempt {
 public:
  Attempt(DirectoryClient* directory, Shard source, Shard target, shards::SlotSet slots)
      : directory_(*directory),
        source_(std::move(source)),
        target_(std::move(target)),
        slots_(std::move(slots)) {}

  // Returns kNotLeader if the migration has failed and either shard has had an election meanwhile.
  Status Run(FunctionRef<void(const std::string&)> report) {
    KIWI_ASSIGN_OR_RETURN(const int64_t term, Term());
    KIWI_ASSIGN_OR_RETURN(const Value before, Migrations());
    for (const Value& migration : before.items) earlier_.insert(migration["name"].text);

    // A refusal does not prove failure: if a reply is lost, the request is resent and refused as a
    // duplicate. So read the outcome from the source's list of migrations.
    const Status asked = directory_.Send(source_, Request()).status();
    if (!asked.ok() && asked.code() != StatusCode::kInvalidArgument) return asked;
    KIWI_ASSIGN_OR_RETURN(const Value migration, AwaitEnd(report));
    if (migration["state"].text == "success") return {};
    if (migration["state"].text == "cancelled") {
      return {StatusCode::kAborted, "the migration was cancelled"};
    }
    if (contended_) return {StatusCode::kBusy, "another migration started first"};

    KIWI_ASSIGN_OR_RETURN(const bool elected, HasElected(term));
    return {elected ? StatusCode::kNotLeader : StatusCode::kUnavailable,
            asked.ok() ? "the migration has failed: " + migration["message"].text
                       : std::string(asked.message())};
  }

 private:
  Result<int64_t> Term() {
    KIWI_ASSIGN_OR_RETURN(const Value status, directory_.Send(source_, {"RAFT.STATUS"}));
    return status["term"].number();
  }

  // Returns true if the source or the target shard has a new leader. The target's leader is looked
  // up through shard 1, because the target itself may be unreachable.
  Result<bool> HasElected(int64_t source_term) {
    KIWI_ASSIGN_OR_RETURN(const int64_t term, Term());
    KIWI_ASSIGN_OR_RETURN(const Topology topology, directory_.Read());
    const Shard* const target = topology.Find(target_.id);
    return term != source_term ||
           (target != nullptr && target->ok && target->leader != target_.leader);
  }

  Result<Value> Migrations() { return directory_.Send(source_, {"CLUSTER", "GETSLOTMIGRATIONS"}); }

  std::vector<std::string> Request() const {
    std::vector<std::string> words = {"CLUSTER", "MIGRATESLOTS", "SLOTSRANGE"};
    for (const shards::SlotRange& range : slots_.ranges()) {
      words.insert(words.end(), {std::to_string(range.first), std::to_string(range.last)});
    }
    words.insert(words.end(), {"NODE", target_.nodes.front().name});
    return words;
  }

  // Returns this attempt's entry in the source shard's migration list, or an empty value. Sets
  // `contended_` if another migration is running.
  Result<Value> FindOwnEntry() {
    KIWI_ASSIGN_OR_RETURN(const Value migrations, Migrations());
    Value own;
    for (const Value& migration : migrations.items) {
      const bool is_new = !earlier_.contains(migration["name"].text);
      if (is_new && !own.list && IsOwn(migration)) {
        own = migration;
      } else if (is_new || !HasEnded(migration)) {
        contended_ = true;
      }
    }
    return own;
  }

  bool IsOwn(const Value& migration) const {
    const Result<shards::SlotSet> slots = ParseSlots(migration["slot_ranges"].text);
    return IsExport(migration) && slots.ok() && *slots == slots_;
  }

  Result<Value> AwaitEnd(FunctionRef<void(const std::string&)> report) {
    Result<Value> own = Value();
    std::string reported;
    const auto ended = [&](const Topology&) {
      own = FindOwnEntry();
      if (!own.ok() || !own->list || HasEnded(*own)) return true;
      const std::string& state = (*own)["state"].text;
      // Treat "aborting" as the end, because that state lasts for as long as the target is
      // unreachable.
      if (state == "aborting") return true;
      if (std::exchange(reported, state) != state) report(state);
      return false;
    };
    KIWI_RETURN_IF_ERROR(directory_.Await(ended).status());
    return own;
  }

  DirectoryClient& directory_;
  const Shard source_;
  const Shard target_;
  const shards::SlotSet slots_;
  std::set<std::string> earlier_;  // The migrations that were listed before the request.
  bool contended_ = false;
};

// Waits until no shard takes part in a migration, and returns the topology of that moment.
Result<Topology> AwaitNoMigration(DirectoryClient* directory) {
  return directory->Await([](const Topology& topology) {
    return std::ranges::none_of(topology.shards, &Shard::migrating);
  });
}

bool HasArrived(const Topology& topology, const SlotMove& move) {
  const Shard* const source = topology.Find(move.source);
  return source == nullptr || !source->slots.Overlaps(move.slots);
}

}  // namespace

std::vector<Value> RunningExports(const Value& migrations) {
  std::vector<Value> running = migrations.items;
  std::erase_if(running, [](const Value& entry) { return !IsExport(entry) || HasEnded(entry); });
  return running;
}

Status MoveSlots(DirectoryClient* directory, const SlotMove& move,
                 FunctionRef<void(const std::string&)> report) {
  for (int attempt = 1;; ++attempt) {
    KIWI_ASSIGN_OR_RETURN(const Topology topology, AwaitNoMigration(directory));
    const Shard* const source = topology.Find(move.source);
    const Shard* const target = topology.Find(move.target);
    if (target != nullptr && target->slots.Contains(move.slots)) return {};
    if (source == nullptr || target == nullptr || !source->slots.Contains(move.slots)) {
      return {StatusCode::kBusy, "the slots have moved meanwhile"};
    }
    Status status = Attempt(directory, *source, *target, move.slots).Run(report);
    if (status.ok()) break;
    // The balancer may have moved the same slots first.
    if (const Result<Topology> now = directory->Read(); now.ok() && HasArrived(*now, move))
      continue;
    if (status.code() != StatusCode::kNotLeader || attempt == kMigrationAttemptsMax) return status;
    report(std::string(status.message()) + "; trying again");
  }
  return directory->Await([&move](const Topology& now) { return HasArrived(now, move); }).status();
}

// --- the commands ---

namespace {

// The maximum number of plans that FollowPlan fetches. A high limit is safe, because a new plan is
// needed only after the balancer or another client has moved slots, which is also progress.
constexpr int kPlansMax = 1000;

struct PlannedMove {
  SlotMove move;
  int64_t bytes = 0;
};
using MovePlan = std::vector<PlannedMove>;

Result<Topology> ReadSharded(DirectoryClient* directory) {
  KIWI_ASSIGN_OR_RETURN(Topology topology, directory->Read());
  if (topology.sharded()) return topology;
  return Status(StatusCode::kInvalidArgument, "this cluster has no shards; see kiwi-ctl shard add");
}

// Returns the server's plan. Unless `only_source` is kNoShard, it keeps only the moves from that
// shard.
Result<MovePlan> FetchPlan(DirectoryClient* directory, shards::ShardId only_source) {
  KIWI_ASSIGN_OR_RETURN(const Value reply, directory->Send({"SHARD", "PLAN", "SLOTS"}));
  MovePlan plan;
  for (const Value& action : reply.items) {
    if (action["action"].text != "migrate") {
      return Status(StatusCode::kUnavailable, "there is no plan: " + action["description"].text);
    }
    SlotMove move{.source = static_cast<shards::ShardId>(action["source"].number()),
                  .target = static_cast<shards::ShardId>(action["target"].number())};
    KIWI_ASSIGN_OR_RETURN(move.slots, ParseSlots(action["slots"].text));
    if (only_source != shards::kNoShard && move.source != only_source) continue;
    plan.push_back({.move = std::move(move), .bytes = action["bytes"].number()});
  }
  return plan;
}

Json JsonOfMove(const PlannedMove& planned) {
  return {{"source", planned.move.source},
          {"target", planned.move.target},
          {"slots", planned.move.slots.ToString()},
          {"bytes", planned.bytes}};
}

std::string DescribePlan(const MovePlan& plan) {
  if (plan.empty()) return "No slots need to move.\n";
  std::vector<TableRow> rows = {{"step", "from", "to", "slots", "size", "ranges"}};
  for (const auto& [move, bytes] : plan) {
    rows.push_back({std::to_string(rows.size()), fmt::format("shard {}", move.source),
                    fmt::format("shard {}", move.target), std::to_string(move.slots.size()),
                    DescribeSize(bytes), DescribeSlots(move.slots)});
  }
  return Table(rows);
}

Status ShowPlan(DirectoryClient* directory, shards::ShardId only_source) {
  KIWI_ASSIGN_OR_RETURN(const MovePlan plan, FetchPlan(directory, only_source));
  Json moves = Json::array();
  for (const PlannedMove& planned : plan) moves.push_back(JsonOfMove(planned));
  Print(DescribePlan(plan), {{"plan", moves}});
  return {};
}

// Executes the moves of the plan in order. Returns kBusy if somebody else has moved slots, which
// makes the rest of the plan obsolete.
Status CarryOut(DirectoryClient* directory, const MovePlan& plan, const Topology& planned_for) {
  shards::SlotSet moved;
  for (size_t i = 0; i < plan.size(); ++i) {
    KIWI_ASSIGN_OR_RETURN(const Topology now, AwaitNoMigration(directory));
    const auto same = [&moved](const Shard& a, const Shard& b) {
      return a.id == b.id && a.slots - moved == b.slots - moved;
    };
    if (!std::ranges::equal(now.shards, planned_for.shards, same)) {
      return {StatusCode::kBusy, "other slots have moved meanwhile"};
    }
    const SlotMove& move = plan[i].move;
    const auto report = [&](const std::string& text) {
      PrintLine(fmt::format("step {} of {}, shard {} to shard {}: {}", i + 1, plan.size(),
                            move.source, move.target, text));
    };
    KIWI_RETURN_IF_ERROR(MoveSlots(directory, move, report));
    report("done");
    Report(Listed("moved", JsonOfMove(plan[i])));
    moved = moved | move.slots;
  }
  return {};
}

// Fetches a plan and carries it out, and plans again only if other migrations interfere. It does
// not repeat until the plan is empty, because under writes that may never happen.
Status FollowPlan(DirectoryClient* directory, shards::ShardId only_source) {
  for (int round = 1;; ++round) {
    KIWI_ASSIGN_OR_RETURN(Topology topology, directory->Read());
    if (std::ranges::any_of(topology.shards, &Shard::migrating)) {
      PrintLine("Waiting for a running migration.");
      KIWI_ASSIGN_OR_RETURN(topology, AwaitNoMigration(directory));
    }
    KIWI_ASSIGN_OR_RETURN(const MovePlan plan, FetchPlan(directory, only_source));
    Print(DescribePlan(plan), {{"moved", Json::array()}});
    Status status = CarryOut(directory, plan, topology);
    if (status.code() != StatusCode::kBusy || round == kPlansMax) return status;
    PrintLine(fmt::format("Planning again, because {}.", status.message()));
  }
}

Status WithAdvice(const Status& status, const std::string& advice) {
  if (status.ok()) return status;
  return {status.code(), fmt::format("{}\n{}", status.message(), advice)};
}

bool HasNodeAt(const Shard& shard, const std::string& raft_address) {
  return std::ranges::count(shard.nodes, raft_address, &ShardNode::raft_address) != 0;
}

// Prints how much data a new shard would get. This is an estimate, because the server plans only
// for existing shards.
Status PreviewAddition(DirectoryClient* directory, const std::string& raft_address) {
  KIWI_ASSIGN_OR_RETURN(const Topology topology, directory->Read());
  int64_t bytes = 0;
  int64_t sharing = 1;
  for (const Shard& shard : topology.shards) {
    if (HasNodeAt(shard, raft_address)) {
      PrintLine(fmt::format("These nodes are {} already.", shard.Label()));
      return ShowPlan(directory, shards::kNoShard);
    }
    bytes += shard.bytes;
    sharing += shard.draining ? 0 : 1;
  }
  Print(
      fmt::format("Would create a shard from these nodes, and move {} there.\n",
                  topology.sharded() ? "about " + DescribeSize(bytes / sharing) : "half the data"),
      {{"bytes", bytes / sharing}});
  return {};
}

// Fails if a draining shard still has slots, or if a shard that is not draining has none.
Status CheckSettled(const Shard& shard) {
  if (shard.draining == shard.slots.empty()) return {};
  return {StatusCode::kUnavailable,
          fmt::format("{} {}; see kiwi-ctl status", shard.Label(),
                      shard.draining ? "is draining, but still has slots"
                                     : "gets no slots, because it is full or unhealthy")};
}

// Waits until the archiver, if the shard has one, has stored all of its entries. They cannot be
// fetched after the removal, and a restore to an earlier time needs them.
Status AwaitArchived(DirectoryClient* directory, const Shard& shard) {
  const runtime::Deadline deadline = runtime::System().After(directory->options().timeout_ms * 1ms);
  KIWI_ASSIGN_OR_RETURN(Value status, directory->Send(shard, {"RAFT.STATUS"}));
  const int64_t goal = status["commit_index"].number();
  while (status["archived_index"].number() != 0 && status["archived_index"].number() < goal) {
    if (!deadline.Pause(kPollMin)) {
      return {StatusCode::kUnavailable,
              fmt::format("the archive lacks the last writes of {}: run kiwi-ctl archive, or, if "
                          "the archiver is gone for good, RAFT.ARCHIVE FORGET on one of its nodes",
                          shard.Label())};
    }
    KIWI_ASSIGN_OR_RETURN(status, directory->Send(shard, {"RAFT.STATUS"}));
  }
  return {};
}

Status Drain(DirectoryClient* directory, shards::ShardId id) {
  KIWI_RETURN_IF_ERROR(FollowPlan(directory, id));
  KIWI_ASSIGN_OR_RETURN(const Topology topology, AwaitNoMigration(directory));
  const Shard* const shard = topology.Find(id);
  if (shard == nullptr) return {};
  KIWI_RETURN_IF_ERROR(CheckSettled(*shard));
  if (shard->ok && shard->archived) KIWI_RETURN_IF_ERROR(AwaitArchived(directory, *shard));
  return directory->Send({"SHARD", "REMOVE", std::to_string(id)}).status();
}

Status EvenOut(DirectoryClient* directory) {
  KIWI_RETURN_IF_ERROR(FollowPlan(directory, shards::kNoShard));
  KIWI_ASSIGN_OR_RETURN(const Topology topology, AwaitNoMigration(directory));
  for (const Shard& shard : topology.shards) KIWI_RETURN_IF_ERROR(CheckSettled(shard));
  // Fetch one more plan, only to see whether the server refuses. If the last plan was cut short
  // because a shard is full, the server's error says so.
  const Status further = FetchPlan(directory, shards::kNoShard).status();
  return further.code() == StatusCode::kInvalidArgument ? further : Status();
}

// If the cluster is archived, gives the archiver time to find the new shard before any slot moves
// there. Only warns if it does not, because the archiver may run just once in a while.
Status AwaitArchiver(DirectoryClient* directory, shards::ShardId id) {
  constexpr int64_t kArchiverPatienceMs = 10'000;
  const int64_t deadline_ns =
      directory->clock()->MonotonicNs() +
      std::min(directory->options().timeout_ms, kArchiverPatienceMs) * 1'000'000;
  bool missed = false;
  const auto settled = [&](const Topology& topology) {
    const Shard* const added = topology.Find(id);
    missed = added != nullptr && !added->archived &&
             std::ranges::any_of(topology.shards, &Shard::archived);
    return !missed || directory->clock()->MonotonicNs() > deadline_ns;
  };
  KIWI_RETURN_IF_ERROR(directory->Await(settled).status());
  if (missed) {
    PrintWarning(fmt::format(
        "other shards are archived, but no archiver follows shard {}: run kiwi-ctl archive", id));
  }
  return {};
}

constexpr char kRunAgain[] = "No data was lost. Run the same command again to continue.";

}  // namespace

Status AddShard(DirectoryClient* directory, const std::vector<std::string>& nodes, bool rebalance,
                bool dry_run) {
  if (dry_run) return PreviewAddition(directory, nodes.front());
  KIWI_ASSIGN_OR_RETURN(const shards::ShardId id, directory->AddShard(nodes));
  Print(fmt::format("These nodes are shard {}.\n", id), {{"shard", id}});
  const auto is_up = [id](const Topology& topology) {
    const Shard* const added = topology.Find(id);
    return added == nullptr || added->ok;
  };
  KIWI_RETURN_IF_ERROR(WithAdvice(directory->Await(is_up).status(), kRunAgain));
  KIWI_RETURN_IF_ERROR(WithAdvice(AwaitArchiver(directory, id), kRunAgain));
  if (rebalance) KIWI_RETURN_IF_ERROR(WithAdvice(EvenOut(directory), kRunAgain));
  PrintLine(fmt::format("Shard {} is in service.", id));
  return {};
}

Status RemoveShard(DirectoryClient* directory, shards::ShardId id, bool dry_run, bool yes) {
  KIWI_ASSIGN_OR_RETURN(const Topology topology, ReadSharded(directory));
  const Shard* const shard = topology.Find(id);
  Report({{"shard", id}});
  if (shard == nullptr) {
    // The shard is not in the topology, so SHARD REMOVE only validates the id: it accepts the id of
    // a removed shard, and refuses one that was never used.
    KIWI_RETURN_IF_ERROR(directory->Send({"SHARD", "REMOVE", std::to_string(id)}).status());
    PrintLine(fmt::format("Shard {} was already removed.", id));
    return {};
  }
  if (id == shards::kFirstShard) {
    return {StatusCode::kInvalidArgument,
            "shard 1 keeps the list of shards, and cannot be removed"};
  }
  const Address first = directory->options().nodes.front();
  const std::string plan = fmt::format(
      "move the {} slots of shard {} ({}) to the other shards, and remove it from cluster {} at "
      "{}.",
      shard->slots.size(), id, DescribeSize(shard->bytes), topology.cluster_id, first.ToString());
  if (dry_run) {
    Print("Would " + plan + "\n", {{"slots", shard->slots.ToString()}, {"bytes", shard->bytes}});
    return shard->draining ? ShowPlan(directory, id) : Status();
  }
  KIWI_RETURN_IF_ERROR(Confirm("This will " + plan, yes));
  KIWI_RETURN_IF_ERROR(directory->Send({"SHARD", "DRAIN", std::to_string(id)}).status());
  KIWI_RETURN_IF_ERROR(WithAdvice(
      Drain(directory, id), fmt::format("{} To keep the shard instead: {} shard drain {} cancel",
                                        kRunAgain, CtlCommand(directory->options(), {first}), id)));
  PrintLine(fmt::format(
      "Shard {} is removed. Stop its nodes once all clients know the address of another shard.",
      id));
  return {};
}

Status RemoveShardAt(DirectoryClient* directory, const Address& raft_address, bool dry_run,
                     bool yes) {
  const std::string address = raft_address.ToString();
  KIWI_ASSIGN_OR_RETURN(const Topology topology, directory->Read());
  for (const Shard& shard : topology.shards) {
    if (HasNodeAt(shard, address)) return RemoveShard(directory, shard.id, dry_run, yes);
  }
  PrintLine(fmt::format("No shard has a node with the raft address {}.", address));
  return {};
}

Status Rebalance(DirectoryClient* directory, bool dry_run) {
  KIWI_RETURN_IF_ERROR(ReadSharded(directory).status());
  if (dry_run) return ShowPlan(directory, shards::kNoShard);
  KIWI_RETURN_IF_ERROR(WithAdvice(EvenOut(directory), kRunAgain));
  PrintLine("The plan is complete.");
  return {};
}

// --- the command line ---

namespace {

// Returns a subcommand that moves slots, and that has the flag --dry-run.
Subcommand Resharding(const char* name, const char* description,
                      std::function<Status(DirectoryClient*, bool dry_run, bool yes)> reshard) {
  const auto dry_run = std::make_shared<bool>();
  return {
      .name = name,
      .description = description,
      .flags = {Switch("--dry-run", dry_run.get(), "Show the plan without changing anything")},
      .footer = "It is safe to interrupt this command and run it again.",
      .run =
          [dry_run, run = std::move(reshard)](const Globals& globals) {
            DirectoryClient directory(globals.cluster, &SystemClock());
            return ExitCode(run(&directory, *dry_run, globals.yes));
          },
  };
}

Subcommand ShardAdd() {
  struct Values {
    Words nodes;
    bool no_rebalance = false;
  };
  const auto v = std::make_shared<Values>();
  Subcommand command =
      Resharding("add", "Create a shard from uninitialized nodes and move slots to it",
                 [v](DirectoryClient* directory, bool dry_run, bool /*yes*/) {
                   return AddShard(directory, v->nodes, !v->no_rebalance, dry_run);
                 });
  command.Add({
      Argument("nodes", &v->nodes, "The Raft addresses of all nodes of the new shard").Required(),
      Switch("--no-rebalance", &v->no_rebalance,
             "Do not move slots now; leave that to the balancer")
          .Excludes({"--dry-run"}),
  });
  return command;
}

Subcommand ShardRemove() {
  struct Values {
    shards::ShardId id = shards::kNoShard;
    std::string at;
  };
  const auto v = std::make_shared<Values>();
  Subcommand command =
      Resharding("remove", "Move all slots off a shard and remove it",
                 [v](DirectoryClient* directory, bool dry_run, bool yes) -> Status {
                   if (v->id != shards::kNoShard)
                     return RemoveShard(directory, v->id, dry_run, yes);
                   if (v->at.empty())
                     return {StatusCode::kInvalidArgument, "name a shard, or give --at"};
                   KIWI_ASSIGN_OR_RETURN(const Address node, ParseAddress(v->at));
                   return RemoveShardAt(directory, node, dry_run, yes);
                 });
  command.Add({
      Argument("id", &v->id, "The number of the shard"),
      Option("--at", &v->at, "RAFT-HOST:PORT", "Remove the shard that contains this node, if any")
          .Excludes({"id"}),
  });
  return command;
}

Subcommand ShardBalancer() {
  return {
      .name = "balancer",
      .description = "Control the balancer",
      .subcommands =
          {
              Forwarding({"on", "Start the balancer", "SHARD BALANCER ON", Recipient::kAllShards}),
              Forwarding({"off", "Stop the balancer; a running migration continues",
                          "SHARD BALANCER OFF", Recipient::kAllShards}),
              Forwarding({"plan", "Show what the balancer would do next", "SHARD PLAN",
                          Recipient::kAllShards}),
          },
  };
}

Subcommand ShardSpare() {
  return {
      .name = "spare",
      .description = "Manage the nodes that replace dead members",
      .subcommands =
          {
              Forwarding({"add", "Register a running, uninitialized node as a spare",
                          "SHARD SPARE ADD", Recipient::kAllShards, "RAFT-HOST:PORT", 1, 1}),
              Forwarding({"remove", "Unregister a spare", "SHARD SPARE REMOVE",
                          Recipient::kAllShards, "RAFT-HOST:PORT", 1, 1}),
              Forwarding({"list", "Show the spares", "SHARD SPARE LIST", Recipient::kAllShards}),
          },
  };
}

}  // namespace

Subcommand ShardSubcommand() {
  const Subcommand drain =
      Forwarding({"drain", "Mark a shard to be drained of its slots, or cancel that", "SHARD DRAIN",
                  Recipient::kAllShards, "ID [cancel]", 1, 2});
  return {.name = "shard",
          .description = "Add, remove and balance shards",
          .subcommands = {ShardAdd(), ShardRemove(), drain, ShardBalancer(), ShardSpare()}};
}

Subcommand RebalanceSubcommand() {
  return Resharding("rebalance", "Move slots until the shards hold equal amounts of data",
                    [](DirectoryClient* directory, bool dry_run, bool /*yes*/) {
                      return Rebalance(directory, dry_run);
                    });
}

}  // namespace kiwi::ctl
