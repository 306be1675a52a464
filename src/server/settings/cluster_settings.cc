#include "server/settings/cluster_settings.h"

#include <algorithm>
#include <chrono>
#include <optional>
#include <string>
#include <thread>
#include <vector>

#include "base/log.h"
#include "config/option_table.h"
#include "config/value.h"
#include "keyspace/slot_states.h"
#include "request/internal_write.h"
#include "request/thread_state.h"
#include "shard/log/shared_state.h"

namespace kiwi::server {
namespace {

using keyspace::KeyspaceOptions;
using keyspace::Setting;

KeyspaceOptions InForce(request::Engine& engine) {
  KeyspaceOptions options;
  for (const Setting& setting : keyspace::kSettings) {
    options.*setting.value = engine.keyspace().Get(setting.value);
  }
  return options;
}

// With the first start of a newer build the feature level of a lone node rises. In a cluster with peers,
// each tells its own (membership/address_book.h).
void RecordFeatureLevel(raft::Node& node) {
  std::optional<raft::Member> own = node.FindMember(node.id());
  if (!own || own->feature_level == node.options().feature_level) return;
  own->feature_level = node.options().feature_level;
  raft::ConfChange change;
  change.steps.push_back({.type = raft::ConfChangeType::kUpdate, .node = own->id});
  change.members.push_back(*own);
  const Result<raft::ProposeResult> proposed = node.driver().ProposeConfChange(change);
  if (!proposed.ok()) {
    KIWI_LOG(kWarn, "cannot record the feature level of this build error=\"{}\"",
             proposed.status().ToString());
    return;
  }
  while (node.applied_index() < proposed->index && node.is_leader() && !node.storage_failed()) {
    node.ApplyCommitted(MayBlock::kYes);
    std::this_thread::sleep_for(std::chrono::milliseconds(1));
  }
}

}  // namespace

bool IsAlone(request::Engine& engine) {
  const raft::NodeStatus status = engine.node().GetStatus();
  return engine.identity().barred_by == 0 &&
         status.membership.voters == std::vector<raft::NodeId>{status.id} &&
         status.membership.learners.empty() && !status.log_maybe_truncated && !status.stuck;
}

Status ChangeSettings(request::Engine& engine, const KeyspaceOptions& wanted,
                      FunctionRef<bool(const Setting&)> named) {
  // An equal value is logged too: this node's copy may be out of date, or other shards may lack it.
  std::vector<std::string> args = {std::string(commands::kConfigCommand)};
  for (const Setting& setting : keyspace::kSettings) {
    if (!named(setting)) continue;
    args.insert(args.end(), {std::string(setting.name), std::to_string(wanted.*setting.value)});
  }
  return request::ExecuteInternalChange(engine.node(), args);
}

std::vector<std::string> SettingsWriteOf(const commands::Command& command, commands::Args args) {
  if (command.full_name != "config|set" || args.size() % 2 != 0) return {};
  std::vector<std::string> write = {std::string(commands::kConfigCommand)};
  for (size_t i = 2; i < args.size(); i += 2) {
    const std::optional<size_t> option = config::FindOption(args[i]);
    if (!option) return {};
    const config::OptionSpec& row = config::kOptions[*option];
    const Setting* const setting = keyspace::FindSetting(config::DisplayName(row));
    if (setting == nullptr || setting->value == &KeyspaceOptions::databases) return {};
    const auto value = config::ParseValueText(row, args[i + 1], /*verbatim=*/true, {});
    if (!value.ok() || std::ranges::count(write, setting->name) != 0) return {};
    write.insert(write.end(), {std::string(setting->name), std::to_string(value->number)});
  }
  return write;
}

void ClusterSettings::ApplyFileIfAlone() {
  if (!IsAlone(engine_)) return;
  RecordFeatureLevel(engine_.node());
  if (engine_.keyspace().slots().sharded()) return;
  step_ = Step::kDone;
  // Each by itself: one that is refused keeps none of the others back.
  for (const Setting& setting : keyspace::kSettings) {
    if (engine_.keyspace().Get(setting.value) == configured_.*setting.value) continue;
    const auto is_it = [&setting](const Setting& other) { return other.name == setting.name; };
    if (const Status changed = ChangeSettings(engine_, configured_, is_it); !changed.ok()) {
      KIWI_LOG(kWarn,
               "cannot apply a setting of the configuration, keeping the previous value name={} "
               "configured={} in_force={} error=\"{}\"",
               setting.name, configured_.*setting.value, engine_.keyspace().Get(setting.value),
               changed.message());
    }
  }
}

void ClusterSettings::Maintain() {
  if (step_ == Step::kAsk && engine_.node().leader() != raft::kNoNode) {
    step_ = Step::kWait;
    engine_.node().AwaitRead(this);
  } else if (step_ == Step::kCompare) {
    if (engine_.keyspace().settled()) {
      TellDifferences();
      step_ = Step::kDone;
    } else if (engine_.node().is_leader()) {
      ProposeFirst();
    } else {
      step_ = Step::kAsk;  // the leader is about to settle them
    }
  }
}

void ClusterSettings::ProposeFirst() {
  step_ = Step::kWait;
  request::InternalWrite::Propose(
      engine_.node(), runtime::Priority::kHigh, 0,
      commands::MakeConfigCommand(commands::kFirstConfigCommand, InForce(engine_), configured_),
      [this](const request::WriteResult& reply) {
        if (!reply.ok()) {
          KIWI_LOG(kWarn, "cannot store the settings of the new cluster, trying again error=\"{}\"",
                   reply.status().message());
        }
        step_ = Step::kAsk;
      });
  engine_.node().Kick(request::ThreadMayBlock());
}

void ClusterSettings::TellDifferences() {
  for (const Setting& setting : keyspace::kSettings) {
    const int64_t in_force = engine_.keyspace().Get(setting.value);
    if (in_force == configured_.*setting.value) continue;
    KIWI_LOG(kWarn,
             "a setting in this node's configuration has no effect, because the cluster uses "
             "another value; CONFIG SET changes it on all nodes name={} configured={} in_force={}",
             setting.name, configured_.*setting.value, in_force);
  }
}

}  // namespace kiwi::server
