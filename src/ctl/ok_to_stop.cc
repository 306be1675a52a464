#include "ctl/ok_to_stop.h"

#include <spdlog/fmt/fmt.h>
#include <spdlog/fmt/ranges.h>

#include <memory>
#include <nlohmann/json.hpp>
#include <set>
#include <utility>

#include "base/runtime/runtime.h"
#include "cluster/health/planned_stop.h"
#include "ctl/findings.h"
#include "ctl/member.h"
#include "ctl/output.h"
#include "ctl/shards/topology.h"

namespace kiwi::ctl {
namespace {

// Asks once, and prints the answer if it is yes.
Status AskOkToStop(const ClusterClientOptions& options, std::set<std::string> ids) {
  ClusterClient cluster(options, &SystemClock());
  if (ids.empty()) {
    KIWI_ASSIGN_OR_RETURN(const Value own, cluster.SendToAny({"RAFT.STATUS"}));
    if (own.error) return RefusalBy(options.nodes.front(), own);
    ids.insert(own["node_id"].text);
  }
  KIWI_ASSIGN_OR_RETURN(const Value status, cluster.Status(/*any=*/false));
  std::vector<membership::StopView> views;
  std::vector<std::string> names;
  for (const Value& member : status["members"].items) {
    membership::StopView view{.name = "node " + MemberLabel(status, member["id"]),
                              .votes = member["role"].text != "learner",
                              .stops = ids.erase(member["id"].text) != 0};
    if (IsReachable(member) && !HasFallenSilent(member)) {
      membership::MemberHealth& reported = view.health.emplace();
      reported.ready = member["ready"].text == "yes";
      reported.conditions = member["conditions"].text;
    }
    if (view.stops) names.push_back(view.name);
    views.push_back(std::move(view));
  }
  if (!ids.empty())
    return {StatusCode::kInvalidArgument, NameCluster(status) + " has no node " + *ids.begin()};
  const std::string who = fmt::format("{}", fmt::join(names, " and "));
  if (const std::string obstacle = membership::FindStopObstacle(views); !obstacle.empty()) {
    // Fewer than three members can never spare a voter, so a wait would not end.
    return {views.size() < 3 ? StatusCode::kInvalidArgument : StatusCode::kBusy,
            who + " must not stop: " + obstacle};
  }
  Print(who + " may stop\n", {{"ok_to_stop", true}});
  return {};
}

}  // namespace

Status OkToStop(const ClusterClientOptions& options, const std::vector<std::string>& ids,
                std::optional<int64_t> wait_ms) {
  if (ids.empty() && options.nodes.size() != 1)
    return {StatusCode::kInvalidArgument, "name a member by its id, or give only one --node"};
  const runtime::Deadline deadline =
      wait_ms ? runtime::System().After(*wait_ms * 1ms) : runtime::System().Never();
  for (std::string noted;;) {
    const Status answer = AskOkToStop(options, std::set<std::string>(ids.begin(), ids.end()));
    if (answer.ok()) return {};
    const std::string why(answer.message());
    if (answer.code() == StatusCode::kInvalidArgument) return {answer.code(), why};
    // A lost reply is no unknown outcome here, because the question changes nothing.
    if (!deadline.Pause(200ms)) return {StatusCode::kUnavailable, why};
    if (std::exchange(noted, why) != why) PrintNote("waiting, because " + why);
  }
}

Subcommand OkToStopSubcommand() {
  struct Values {
    Words ids;
    bool wait = false;
  };
  const auto v = std::make_shared<Values>();
  return {
      .name = "ok-to-stop",
      .description = "Check that a node can stop without costing the quorum",
      .flags =
          {
              Argument("id", &v->ids, "The members that are to stop together (default: --node)"),
              Switch("--wait", &v->wait,
                     "Wait until they may stop, or until --timeout if it is given"),
          },
      .footer =
          "Exit codes: 0 yes, 1 no. The answer reserves nothing, so ask again before each stop.",
      .run =
          [v](const Globals& globals) {
            if (const Status one = AnnounceShard(globals.cluster); !one.ok()) return ExitCode(one);
            return ExitCode(OkToStop(globals.cluster, v->ids, v->wait ? globals.wait_limit_ms : 0));
          },
  };
}

}  // namespace kiwi::ctl
