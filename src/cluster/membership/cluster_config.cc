#include "cluster/membership/cluster_config.h"

#include <algorithm>
#include <chrono>
#include <optional>
#include <thread>

#include "base/function_ref.h"
#include "base/log.h"
#include "commands/shared_state.h"
#include "keyspace/slot_states.h"
#include "request/engine.h"
#include "request/internal_write.h"
#include "request/thread_state.h"

namespace kiwi::membership {
namespace {

using keyspace::KeyspaceOptions;
using keyspace::Setting;

// Records this build's feature level in the membership of a node without peers. In a larger
// cluster, members announce their levels instead (cluster/membership/address_book.h).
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

bool IsOnlyMember(request::Engine& engine) {
  const raft::NodeStatus status = engine.node().GetStatus();
  return engine.disk().identity().fenced_by == 0 &&
         status.membership.voters == std::vector<raft::NodeId>{status.id} &&
         status.membership.learners.empty() && !status.log_maybe_truncated && !status.stuck;
}

// Atomically changes the settings for which `named` returns true, through the log. Blocks until the
// change is applied.
Status ChangeSettings(request::Engine& engine, const KeyspaceOptions& wanted,
                      FunctionRef<bool(const Setting&)> named) {
  // Write the values to the log even if they look unchanged: this node's copy may be out of date,
  // or other shards may lack them.
  std::vector<std::string> args = {std::string(commands::kConfigCommand)};
  for (const Setting& setting : keyspace::kSettings) {
    if (!named(setting)) continue;
    args.insert(args.end(), {std::string(setting.name), std::to_string(wanted.*setting.value)});
  }
  return request::ExecuteInternalChange(engine.node(), args);
}

Status CheckOutsideTransaction() {
  if (!request::HoldsStripes()) return {};
  return {StatusCode::kInvalidArgument, "this setting cannot be changed inside a transaction"};
}

}  // namespace

std::vector<std::string> SettingsWriteOf(const commands::Command& command, commands::Args args) {
  if (!command.Is(commands::Special::kConfigSet) || args.size() % 2 != 0) return {};
  std::vector<std::string> write = {std::string(commands::kConfigCommand)};
  for (size_t i = 2; i < args.size(); i += 2) {
    const std::optional<size_t> option = config::FindOption(args[i]);
    if (!option) return {};
    const config::OptionSpec& row = config::Options()[*option];
    const Setting* const setting = keyspace::FindSetting(row.shown_name());
    if (setting == nullptr || setting->value == &KeyspaceOptions::databases) return {};
    const auto value = config::ParseValueText(row, args[i + 1], /*verbatim=*/true, {});
    if (!value.ok() || std::ranges::count(write, setting->name) != 0) return {};
    write.insert(write.end(), {std::string(setting->name), std::to_string(value->number)});
  }
  return write;
}

void ClusterConfig::Bind(config::Config* config) {
  const auto in_force = [this] {
    config::Config::InForce::result_type values;
    for (const Setting& setting : keyspace::kSettings)
      values.emplace_back(setting.name, engine_.keyspace().Get(setting.value));
    return values;
  };
  config->BindReplicated(in_force, [this](const config::Config& changed) -> Status {
    KIWI_RETURN_IF_ERROR(CheckOutsideTransaction());
    return ChangeSettings(
        engine_, changed.Read(keyspace::SettingRows),
        [&changed](const Setting& setting) { return changed.IsBeingSet(setting.name); });
  });
  config->BindPassword(
      [this](const std::string& password) { return configured_users_.IsPasswordInForce(password); },
      [this](const config::Config&) -> Status {
        KIWI_RETURN_IF_ERROR(CheckOutsideTransaction());
        KIWI_RETURN_IF_ERROR(request::ExecuteInternalChange(
            engine_.node(), configured_users_.MakePasswordCommand()));
        users_.ReleaseDefault();
        return {};
      });
  config->SetUsersInForce([this] { return configured_users_.Lines(); });
}

Status ClusterConfig::Prepare() {
  engine_.SetFirstCommands({commands::MakeFirstConfigCommand(settings_), FirstUsersCommand()});
  return PresumeNewestUsers();
}

std::vector<std::string> ClusterConfig::FirstUsersCommand() const {
  return acl::MakeUsersCommand(acl::kFirstUsersCommand, configured_users_.table());
}

Status ClusterConfig::PresumeNewestUsers() {
  if (!engine_.disk().surviving_records().Freeze().empty()) {
    users_.Presume(engine_.disk().surviving_records());
    return {};
  }
  keyspace::Records newest;
  const raft::LogReader& log = engine_.disk().log();
  KIWI_ASSIGN_OR_RETURN(const raft::InitialState initial, log.GetInitialState());
  KIWI_RETURN_IF_ERROR(
      newest.Load(keyspace::Records::Encode(engine_.keyspace().records().Freeze())));
  // Scan the log for ACL user changes. A sole voter can skip this, because it applies all entries
  // before serving, unless it is stuck at a record that it cannot apply.
  const raft::ApplyMark& last_run = engine_.node().options().last_run;
  if (initial.membership.voters != std::vector<raft::NodeId>{engine_.node().id()} ||
      last_run.poison_skip_index > engine_.disk().loaded_index() || last_run.failures != 0) {
    const Status read = request::ApplyUserChanges(log, engine_.disk().loaded_index() + 1, newest);
    if (!read.ok())
      KIWI_LOG(kWarn, "cannot read the newest users from the log error=\"{}\"", read.ToString());
  }
  commands::ApplyUserChange(FirstUsersCommand(), newest);
  users_.Presume(newest);
  return {};
}

void ClusterConfig::ApplyIfAlone() {
  const bool alone = IsOnlyMember(engine_);
  if (alone) {
    RecordFeatureLevel(engine_.node());
    users_.NoteCaughtUp();
  }
  if (!alone || engine_.keyspace().slots().sharded()) {
    // Enforce the configured `default` ACL user until the cluster has its own. Otherwise this node
    // would give every client full access.
    configured_users_.HoldDefault();
    return;
  }
  step_ = Step::kDone;
  ApplySettings();
  ApplyUsers();
}

void ClusterConfig::ApplySettings() {
  // Each setting gets its own write, so that a refused one does not block the others.
  for (const Setting& setting : keyspace::kSettings) {
    if (engine_.keyspace().Get(setting.value) == settings_.*setting.value) continue;
    const auto is_it = [&setting](const Setting& other) { return other.name == setting.name; };
    if (const Status changed = ChangeSettings(engine_, settings_, is_it); !changed.ok()) {
      KIWI_LOG(kWarn,
               "cannot apply a setting of the configuration, keeping the previous value name={} "
               "configured={} in_force={} error=\"{}\"",
               setting.name, settings_.*setting.value, engine_.keyspace().Get(setting.value),
               changed.message());
    }
  }
}

void ClusterConfig::ApplyUsers() {
  const acl::AclUserTable& wanted = configured_users_.table();
  const Status changed =
      acl::FileUsersInForce(engine_.keyspace().records(), wanted)
          ? Status()
          : request::ExecuteInternalChange(engine_.node(),
                                           acl::MakeUsersCommand(acl::kFileUsersCommand, wanted));
  if (!changed.ok()) {
    if (configured_users_.DetectLocalPassword()) configured_users_.HoldDefault();
    KIWI_LOG(
        kWarn,
        "cannot apply the ACL users of the configuration, keeping the previous users error=\"{}\"",
        changed.message());
  }
  configured_users_.ReportDifferences(engine_.keyspace().records());
}

void ClusterConfig::Maintain() {
  configured_users_.ReleaseIfReplicated();
  if (step_ == Step::kAsk && engine_.node().leader() != raft::kNoNode) {
    step_ = Step::kWait;
    engine_.node().AwaitRead(this);
  } else if (step_ == Step::kCompare) {
    Compare();
  }
}

void ClusterConfig::Compare() {
  {
    const keyspace::StripeLock lock(engine_.keyspace(), keyspace::StripeSet::Of(0),
                                    keyspace::LockMode::kShared, MayBlock::kNo);
    if (!lock.held()) return;  // The next call tries again.
    if (acl::UsersAreSettled(engine_.keyspace().records())) {
      ReportSettings();
      ReportUsers();
      step_ = Step::kDone;
      return;
    }
  }
  if (engine_.node().is_leader()) return ProposeFirstUsers();
  step_ = Step::kAsk;  // Check again later: the leader will propose its configured ACL users.
}

void ClusterConfig::ReportSettings() {
  for (const Setting& setting : keyspace::kSettings) {
    const int64_t in_force = engine_.keyspace().Get(setting.value);
    if (in_force == settings_.*setting.value) continue;
    KIWI_LOG(kWarn,
             "a setting in this node's configuration has no effect, because the cluster uses "
             "another value; CONFIG SET changes it on all nodes name={} configured={} in_force={}",
             setting.name, settings_.*setting.value, in_force);
  }
}

void ClusterConfig::ReportUsers() {
  if (configured_users_.DetectLocalPassword()) {
    KIWI_LOG(
        kWarn,
        "the configuration of this node sets a password, but its cluster has none, so only this "
        "node demands it; set it for all nodes with CONFIG SET requirepass, or remove it here");
  } else {
    users_.ReleaseDefault();
  }
  configured_users_.ReportDifferences(engine_.keyspace().records());
}

void ClusterConfig::ProposeFirstUsers() {
  step_ = Step::kWait;
  request::InternalWrite::Propose(
      engine_.node(), scheduler::Priority::kHigh, 0, FirstUsersCommand(),
      [this](const request::WriteResult& reply) {
        if (!reply.ok()) {
          KIWI_LOG(kWarn, "cannot store the users of the new cluster, trying again error=\"{}\"",
                   reply.status().message());
        }
        step_ = Step::kAsk;
      });
  engine_.node().Kick(request::ThreadMayBlock());
}

}  // namespace kiwi::membership
