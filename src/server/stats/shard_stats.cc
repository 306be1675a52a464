#include "server/stats/shard_stats.h"

#include <algorithm>
#include <string>
#include <string_view>
#include <utility>

#include "metrics/scrape.h"
#include "server/components.h"
#include "server/stats/metrics_families.h"
#include "server/stats/stat_table.h"
#include "shard/core/report.h"
#include "shard/core/state.h"
#include "sharding/sharding.h"

namespace kiwi::server {
namespace {

constexpr std::pair<shard::Phase, std::string_view> kRunningPhases[] = {
    {shard::Phase::kQueued, "queued"},       {shard::Phase::kCopying, "copying"},
    {shard::Phase::kFrozen, "frozen"},       {shard::Phase::kReady, "ready"},
    {shard::Phase::kCommitted, "committed"}, {shard::Phase::kAborting, "aborting"},
};

bool IsSharded(const Components& parts) {
  return parts.view.sharding != nullptr && parts.view.sharding->sharded();
}

// A shard that was removed has an empty summary.
shard::ShardSummary OwnSummary(const shard::KnownShards& known) {
  const auto own = std::ranges::find(known.summaries, known.state->id, &shard::ShardSummary::id);
  return own == known.summaries.end() ? shard::ShardSummary() : *own;
}

std::vector<const shard::Migration*> MigrationsIn(const shard::ShardState& state,
                                                  shard::Phase phase) {
  std::vector<const shard::Migration*> found;
  for (const auto* list : {&state.exports, &state.imports}) {
    for (const shard::Migration& migration : *list) {
      if (migration.phase == phase) found.push_back(&migration);
    }
  }
  return found;
}

double CountRunningMigrations(const shard::ShardFigures& figures) {
  size_t count = 0;
  for (const auto& [phase, name] : kRunningPhases)
    count += MigrationsIn(*figures.known.state, phase).size();
  return D(count);
}

constexpr Stat<shard::ShardFigures> kShardRows[] = {
    {.info = "shard_id", .get = [](const shard::ShardFigures& f) { return D(f.known.state->id); }},
    {.family = ShardFamily("kiwi_shard_info"),
     .get = [](const shard::ShardFigures&) { return 1.0; }},
    {.info = "shard_slots",
     .family = ShardFamily("kiwi_shard_slots"),
     .get = [](const shard::ShardFigures& f) { return D(f.known.state->owned.size()); }},
    {.info = "shard_garbage_slots",
     .family = ShardFamily("kiwi_shard_garbage_slots"),
     .get = [](const shard::ShardFigures& f) { return D(f.known.state->garbage.size()); }},
    {.family = ShardFamily("kiwi_shard_keys"),
     .get = [](const shard::ShardFigures& f) { return D(OwnSummary(f.known).keys); }},
    {.family = ShardFamily("kiwi_shard_bytes"),
     .get = [](const shard::ShardFigures& f) { return D(OwnSummary(f.known).bytes); }},
    {.info = "shard_health_score",
     .family = ShardFamily("kiwi_shard_health_score"),
     .get = [](const shard::ShardFigures& f) { return D(f.score); }},
    {.info = "shard_known_shards",
     .family = ShardFamily("kiwi_shard_known_shards"),
     .get = [](const shard::ShardFigures& f) { return D(f.known.summaries.size()); }},
    {.info = "shard_failed_shards",
     .family = ShardFamily("kiwi_shard_failed_shards"),
     .get =
         [](const shard::ShardFigures& f) {
           return D(std::ranges::count(f.known.summaries, false, &shard::ShardSummary::ok));
         }},
    {.info = "shard_directory_version",
     .family = ShardFamily("kiwi_shard_directory_version"),
     .get = [](const shard::ShardFigures& f) { return D(f.known.state->directory.version); }},
    {.info = "shard_directory_silence_ms",
     .family = ShardFamily("kiwi_shard_directory_silence_seconds"),
     .get = [](const shard::ShardFigures& f) { return D(f.first_shard_silence_ms); },
     .unit = 1e-3},
    {.info = "shard_shared_version",
     .family = ShardFamily("kiwi_shard_shared_version"),
     .get = [](const shard::ShardFigures& f) { return D(f.shared_version); }},
    {.info = "shard_migrations_running", .get = CountRunningMigrations},
    {.info = "shard_migrations_committed",
     .family = ShardFamily("kiwi_shard_migrations_total"),
     .labels = {{{"result", "committed"}}},
     .get = [](const shard::ShardFigures& f) { return D(f.migrations.committed); }},
    {.info = "shard_migrations_aborted",
     .family = ShardFamily("kiwi_shard_migrations_total"),
     .labels = {{{"result", "aborted"}}},
     .get = [](const shard::ShardFigures& f) { return D(f.migrations.aborted); }},
    {.info = "shard_migration_keys",
     .family = ShardFamily("kiwi_shard_migration_keys_total"),
     .get = [](const shard::ShardFigures& f) { return D(f.migrations.keys_sent); }},
    {.info = "shard_migration_bytes",
     .family = ShardFamily("kiwi_shard_migration_bytes_total"),
     .get = [](const shard::ShardFigures& f) { return D(f.migrations.bytes_sent); }},
    {.info = "shard_migration_wait_us",
     .family = ShardFamily("kiwi_shard_migration_wait_seconds"),
     .get = [](const shard::ShardFigures& f) { return D(f.migrations.last_wait_us); },
     .unit = 1e-6},
    {.info = "shard_balancer_enabled",
     .family = ShardFamily("kiwi_shard_balancer_enabled"),
     .get = [](const shard::ShardFigures& f) { return D(f.known.state->directory.balancing); }},
};

void AddOverviewOfShard(const shard::ShardInfo& info, const shard::ShardSummary& summary,
                        const shard::SlotSet& slots, metrics::Scrape* out) {
  const std::string id = std::to_string(info.id);
  const std::string ranges = slots.ToString();
  const std::string_view state = !summary.ok ? "failed" : info.draining ? "draining" : "ok";
  out->Add(OverviewFamily("kiwi_overview_slots"),
           {{"shard", id}, {"state", state}, {"ranges", ranges}}, D(slots.size()));
  out->Add(OverviewFamily("kiwi_overview_keys"), {{"shard", id}}, D(summary.keys));
  out->Add(OverviewFamily("kiwi_overview_bytes"), {{"shard", id}}, D(summary.bytes));
  out->Add(OverviewFamily("kiwi_overview_migrating"), {{"shard", id}}, D(summary.migrating));
  for (const shard::NodeInfo& member : info.nodes) {
    const std::string node = std::to_string(member.id);
    const std::string address = member.address.ToString();
    std::string_view role = member.voter ? "voter" : "learner";
    if (summary.ok && summary.leader == member.id) role = "leader";
    if (std::ranges::count(summary.failed, member.id) != 0) role = "failed";
    out->Add(OverviewFamily("kiwi_overview_node"),
             {{"shard", id}, {"node", node}, {"role", role}, {"address", address}}, 1.0);
  }
}

void AddOverviewOfMigrations(const shard::ShardState& state, metrics::Scrape* out) {
  for (const auto& [phase, name] : kRunningPhases) {
    for (const shard::Migration* migration : MigrationsIn(state, phase)) {
      const std::string source = std::to_string(migration->source);
      const std::string number = std::to_string(migration->number);
      const std::string target = std::to_string(migration->target);
      out->Add(OverviewFamily("kiwi_overview_migration_slots"),
               {{"source", source}, {"number", number}, {"target", target}, {"phase", name}},
               D(migration->slots.size()));
    }
  }
}

}  // namespace

void AddShardInfo(Components& parts, std::vector<commands::NamedStat>* out) {
  if (IsSharded(parts))
    AddToInfo<shard::ShardFigures>(kShardRows, parts.view.sharding->ReadFigures(), out);
}

std::vector<prometheus::MetricFamily> CollectShardMetrics(Components& parts) {
  metrics::Scrape out(kShardFamilies);
  if (!IsSharded(parts)) return out.Take();
  const shard::ShardFigures figures = parts.view.sharding->ReadFigures();
  const shard::ShardState& state = *figures.known.state;
  const std::string cluster_id = std::to_string(figures.known.cluster_id);
  const std::string shard_id = std::to_string(state.id);
  const metrics::Label cluster("sharded_cluster", cluster_id);
  const metrics::Label own("shard", shard_id);

  const metrics::Label common[] = {cluster, own};
  AddToScrape<shard::ShardFigures>(kShardRows, figures, common, &out);
  for (const shard::ShardSummary& summary : figures.known.summaries) {
    if (summary.ok) continue;
    const std::string failed = std::to_string(summary.id);
    out.Add(ShardFamily("kiwi_shard_failed"), {cluster, own, {"failed", failed}}, 1.0);
  }
  for (const auto& [phase, name] : kRunningPhases) {
    out.Add(ShardFamily("kiwi_shard_migrations_running"), {cluster, own, {"phase", name}},
            D(MigrationsIn(state, phase).size()));
  }
  const size_t actions = ShardFamily("kiwi_shard_balancer_actions_total");
  for (const shard::ActionCount& count : figures.actions) {
    const metrics::Label action("action", count.action);
    out.Add(actions, {cluster, own, action, {"result", "succeeded"}}, D(count.succeeded));
    out.Add(actions, {cluster, own, action, {"result", "failed"}}, D(count.failed));
  }
  return out.Take();
}

std::vector<prometheus::MetricFamily> CollectShardOverview(Components& parts) {
  metrics::Scrape out(kOverviewFamilies);
  if (!IsSharded(parts)) return out.Take();
  const shard::KnownShards known = parts.view.sharding->directory().Describe();
  const shard::Directory& directory = known.state->directory;
  for (size_t i = 0; i < directory.shards.size(); ++i) {
    const shard::ShardInfo& info = directory.shards[i];
    AddOverviewOfShard(info, known.summaries[i], directory.slots.SlotsOf(info.id), &out);
  }
  AddOverviewOfMigrations(*known.state, &out);
  for (const shard::NodeHealth& health : parts.view.sharding->RecentHealth()) {
    const std::string id = std::to_string(health.shard);
    const std::string node = std::to_string(health.node);
    out.Add(OverviewFamily("kiwi_overview_health_score"),
            {{"shard", id}, {"node", node}, {"reason", health.reason}}, D(health.score));
  }
  return out.Take();
}

}  // namespace kiwi::server
