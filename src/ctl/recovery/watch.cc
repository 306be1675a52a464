#include "ctl/recovery/watch.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <chrono>
#include <set>
#include <string>
#include <tuple>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/runtime/runtime.h"
#include "cluster/recovery/plan.h"
#include "cluster/recovery/survey.h"
#include "ctl/progress.h"

namespace kiwi::ctl {
namespace {

// The slowest rate at which a node is expected to copy and load its data.
constexpr uint64_t kLoadBytesPerMsMin = 10'000;
constexpr std::chrono::milliseconds kWatchPause{50};

// Takes repeated looks at a job, and remembers when it last made progress.
class JobWatcher {
 public:
  JobWatcher(identity::Nodes* nodes, int64_t timeout_ms, uint64_t staged_bytes)
      : nodes_(*nodes), timeout_ms_(timeout_ms), largest_bytes_(staged_bytes) {}

  // Returns nullopt once the job has ended. Prefers a blocked part, and otherwise the first.
  std::optional<Obstacle> Look(const identity::Job& job) {
    received_bytes_ = expected_bytes_ = 0;
    std::optional<Obstacle> first;
    std::optional<Obstacle> check_in;
    std::optional<Obstacle> leftover;
    for (size_t index = 0; index < job.parts.size(); ++index) {
      const recovery::Group group = {.nodes = identity::Survey(nodes_, job.parts[index].nodes)};
      const std::vector<identity::JobStatus> statuses = ReadJobs(nodes_, group.nodes);
      Observe(group, statuses);
      std::optional<Obstacle> found = FindObstacle(job, index, group, statuses.front());
      if (found && (!first || (found->blocked && !first->blocked))) first = std::move(found);
      // A shard checks in only once its witness has a leader, so this comes last.
      if (const identity::Condition check = group.CheckedIn();
          !check_in && check.state != identity::State::kServing)
        check_in = Obstacle{.part = index, .text = check.reason};
      // The next command would mistake a job that is left on a node for its own.
      if (std::ranges::any_of(statuses, [&job](const auto& node) { return node.Holds(job); }))
        leftover = Obstacle{.part = index, .text = "the nodes are removing the finished job"};
    }
    if (!first) first = std::move(check_in ? check_in : leftover);
    if (first) bar_.Show(first->text, received_bytes_, expected_bytes_);
    return first;
  }

  void NoteProgress() { progress_ns_ = SystemClock().MonotonicNs(); }
  bool stalled() const {
    return (SystemClock().MonotonicNs() - progress_ns_) / kNsPerMs >
           timeout_ms_ + static_cast<int64_t>(largest_bytes_ / kLoadBytesPerMsMin);
  }

 private:
  // Only a state that a node has never had counts, so that a node that flaps makes no progress.
  void Observe(const recovery::Group& group, std::span<const identity::JobStatus> statuses) {
    for (size_t i = 0; i < statuses.size(); ++i) {
      const std::optional<identity::NodeView>& view = group.nodes[i].view;
      if (!view) continue;
      largest_bytes_ = std::max(largest_bytes_, statuses[i].data_bytes);
      received_bytes_ += statuses[i].received_bytes;
      expected_bytes_ += statuses[i].expected_bytes;
      const uint64_t applied = identity::IsInService(*view) ? 0 : view->applied_index + 1;
      if (seen_.emplace(view->self.disk_id, view->fenced_by, applied, statuses[i].received_bytes)
              .second)
        NoteProgress();
    }
  }

  static std::optional<Obstacle> FindObstacle(const identity::Job& job, size_t index,
                                              const recovery::Group& group,
                                              const identity::JobStatus& runner) {
    const identity::JobPart& part = job.parts[index];
    const bool is_current = runner.Holds(job);
    if (is_current && runner.blocked) return Obstacle{index, runner.activity, /*blocked=*/true};
    std::optional<Obstacle> found;
    for (const identity::Surveyed& node : group.nodes) {
      const std::string at = node.address.ToString();
      if (!node.view) {
        if (!found) found = {index, at + " does not answer, or loads its data", false, true};
      } else if (identity::IsSuperseded(part, *node.view)) {
        return Obstacle{index, at + " belongs to another recovery or cluster by now", true};
      } else if (found && !found->silent) {
        continue;
      } else if (!identity::HasBegun(part, *node.view)) {
        const bool reports = is_current && !runner.activity.empty();
        if (reports || !found) found = {index, reports ? runner.activity : at + " has not begun"};
      } else if (!identity::IsInService(*node.view)) {
        found = {index, at + " has no data or no leader yet"};
      }
    }
    return found;
  }

  identity::Nodes& nodes_;
  const int64_t timeout_ms_;
  uint64_t largest_bytes_;
  uint64_t received_bytes_ = 0;
  uint64_t expected_bytes_ = 0;
  std::set<std::tuple<uint64_t, uint64_t, uint64_t, uint64_t>> seen_;
  int64_t progress_ns_ = SystemClock().MonotonicNs();
  ProgressBar bar_;
};

}  // namespace

std::vector<identity::JobStatus> ReadJobs(identity::Nodes& nodes,
                                          std::span<const identity::Surveyed> surveyed) {
  std::vector<Address> addresses;
  for (const identity::Surveyed& node : surveyed) {
    if (node.view) addresses.push_back(node.address);
  }
  const auto replies = nodes.AskEach(addresses, identity::kReadJob);
  std::vector<identity::JobStatus> all(surveyed.size());
  for (size_t i = 0, next = 0; i < all.size(); ++i) {
    if (!surveyed[i].view) continue;
    if (const auto& reply = replies[next++]; reply.ok()) all[i] = *reply;
  }
  return all;
}

Status CommitJob(identity::Nodes& nodes, std::span<const identity::Surveyed> members,
                 identity::Job job, size_t index) {
  const Address runner = job.parts[index].nodes.front();
  // The nodes know each other by the addresses that they announce.
  for (identity::JobPart& part : job.parts) {
    for (Address& address : part.nodes) {
      const auto node = std::ranges::find(members, address, &identity::Surveyed::address);
      address = identity::AddressOf(node->view->self);
    }
  }
  const Status stored = nodes.Ask(runner, identity::kStoreJob, job).status();
  if (stored.ok()) return {};
  return {stored.code(), fmt::format("{} has not confirmed the job ({}); run the command again",
                                     runner.ToString(), stored.message())};
}

std::optional<identity::Job> FindJob(identity::Nodes& nodes,
                                     std::span<const identity::Surveyed> surveyed) {
  const auto rank = [](const identity::Job& job) {
    return std::tuple(job.parts.front().request.time_s, job.parts.front().generation(),
                      job.revision);
  };
  std::optional<identity::Job> newest;
  for (identity::JobStatus& status : ReadJobs(nodes, surveyed)) {
    if (status.job && (!newest || rank(*status.job) > rank(*newest)))
      newest = std::move(status.job);
  }
  if (!newest) return newest;
  for (const identity::Surveyed& node : surveyed) {
    if (!node.view) continue;
    for (identity::JobPart& part : newest->parts)
      std::ranges::replace(part.nodes, identity::AddressOf(node.view->self), node.address);
  }
  return newest;
}

bool HasBegunEverywhere(identity::Nodes& nodes, const identity::Job& job) {
  return std::ranges::all_of(job.parts, [&nodes](const identity::JobPart& part) {
    return std::ranges::any_of(identity::Survey(nodes, part.nodes), [&part](const auto& node) {
      return node.view && node.view->membership.generation >= part.generation();
    });
  });
}

Status WatchJob(identity::Nodes& nodes, const identity::Job& job, const WatchOptions& options) {
  const auto context = Decode<recovery::JobContext>(job.context);
  JobWatcher watcher(&nodes, options.timeout_ms, context ? context->staged_bytes : 0);
  uint64_t revision = job.revision;
  while (const std::optional<Obstacle> obstacle = watcher.Look(job)) {
    KIWI_RETURN_IF_ERROR(options.on_obstacle(*obstacle));
    if (job.revision != revision) {
      revision = job.revision;
      watcher.NoteProgress();
    } else if (watcher.stalled()) {
      return {StatusCode::kUnknownOutcome,
              fmt::format("{} has begun, but makes no progress: {}; the nodes finish it once they "
                          "can; the same command watches it again, and recover --cancel ends it",
                          job.title, obstacle->text)};
    }
    runtime::Pause(kWatchPause);
  }
  return {};
}

}  // namespace kiwi::ctl
