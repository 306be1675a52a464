#include "cluster/settings/cluster_config.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <map>
#include <optional>
#include <set>
#include <tuple>
#include <utility>

#include "base/fields.h"
#include "base/hash.h"
#include "base/log.h"
#include "commands/shared_state.h"
#include "engine/engine.h"
#include "engine/internal_write.h"
#include "engine/thread_state.h"
#include "keyspace/slot_states.h"

namespace kiwi::membership {
namespace {

using keyspace::KeyspaceOptions;
using keyspace::Setting;

constexpr std::string_view kGrowthLimitOption = "storage.apply-growth-limit";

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
  node.runtime().Never().Poll([&] {
    return node.applied_index() >= proposed->index || !node.is_leader() || node.storage_failed();
  });
}

bool IsOnlyMember(engine::Engine& engine) {
  const raft::NodeStatus status = engine.node().GetStatus();
  return engine.disk().identity().fenced_by == 0 &&
         status.membership.voters == std::vector<raft::NodeId>{status.id} &&
         status.membership.learners.empty() && !status.log_maybe_truncated && !status.stuck;
}

// Atomically changes the settings that the CONFIG SET in progress names, through the log. Blocks
// until the change is applied.
Status ChangeSettings(engine::Engine& engine, const config::Config& changed) {
  // Write the values to the log even if they look unchanged: this node's copy may be out of date,
  // or other shards may lack them.
  const KeyspaceOptions wanted = changed.Read(keyspace::SettingRows);
  std::vector<std::string> args = {std::string(commands::kConfigCommand)};
  for (const Setting& setting : keyspace::kSettings) {
    if (changed.IsBeingSet(setting.name)) setting.AppendArguments(setting.In(wanted), &args);
  }
  return engine::ExecuteInternalChange(engine.node(), args);
}

Status CheckOutsideTransaction() {
  if (!engine::HoldsStripes()) return {};
  return {StatusCode::kInvalidArgument, "this setting cannot be changed inside a transaction"};
}

// The settings in one node's configuration. The two differ after a CONFIG REWRITE.
struct NodeSettings {
  KeyspaceOptions at_start;
  KeyspaceOptions now;
  bool derives_growth_limit = false;
  std::string password_file_hash;
  std::vector<uint64_t> user_changes;  // See DigestsOf.
};

uint64_t DigestOfChange(uint64_t serial, const std::string& user, const std::string& item) {
  return Checksum64(Encode(serial) + Encode(user) + item);
}

// Returns the DigestOfChange of each change, in ascending order.
std::vector<uint64_t> DigestsOf(const acl::FileChanges& changes) {
  std::vector<uint64_t> digests;
  digests.reserve(changes.items.size());
  for (const auto& [user, item] : changes.items)
    digests.push_back(DigestOfChange(changes.serial, user, item));
  std::ranges::sort(digests);
  return digests;
}

// NodeSettings as sent to peers. The fields come from commands::EncodeSettings.
struct SettingsAnnouncement {
  std::string at_start;
  std::string now;
  bool derives_growth_limit = false;
  std::string password_file_hash;
  std::vector<uint64_t> user_changes;

  static auto Fields(auto& a) {
    return std::tie(a.at_start, a.now, a.derives_growth_limit, a.password_file_hash,
                    a.user_changes);
  }
};

std::optional<NodeSettings> DecodeAnnouncement(std::string_view encoded) {
  const auto announcement = Decode<SettingsAnnouncement>(encoded);
  if (!announcement) return std::nullopt;
  const auto at_start = commands::DecodeSettings(announcement->at_start);
  const auto now = commands::DecodeSettings(announcement->now);
  if (!at_start || !now) return std::nullopt;
  return NodeSettings{*at_start, *now, announcement->derives_growth_limit,
                      announcement->password_file_hash, announcement->user_changes};
}

}  // namespace

struct ClusterConfig::SettingsView {
  KeyspaceOptions configured;  // on this node
  KeyspaceOptions in_force;
  // The values on which the voters last agreed. Absent until the first leader has recorded them.
  std::optional<KeyspaceOptions> agreed;
  uint64_t feature_level = 0;
  bool decides = false;  // False on every shard but the first.
  // Has nullopt for a voter that is not connected.
  std::map<raft::NodeId, std::optional<NodeSettings>> voters;
  std::vector<std::string> password_write;  // Empty if this node's password file is recorded.
  bool has_peers = false;

  bool AllHavePasswordFile(const std::string& hash) const {
    return std::ranges::all_of(voters, [&hash](const auto& voter) {
      return voter.second && voter.second->password_file_hash == hash;
    });
  }

  // Returns the voters that are not known to have this change of a user in their files.
  std::vector<raft::NodeId> Lacking(uint64_t change) const {
    std::vector<raft::NodeId> ids;
    for (const auto& [id, settings] : voters) {
      if (!settings || !std::ranges::binary_search(settings->user_changes, change))
        ids.push_back(id);
    }
    return ids;
  }

  // If all voters derive the limit from their containers, gives them that of the smallest one.
  void AgreeOnGrowthLimit() {
    int64_t least = 0;  // A large container derives 0.
    for (const auto& [id, settings] : voters) {
      if (!settings || !settings->derives_growth_limit) return;
      const int64_t own = settings->at_start.apply_growth_limit;
      if (own != 0 && (least == 0 || own < least)) least = own;
    }
    configured.apply_growth_limit = least;
    for (auto& [id, settings] : voters) {
      if (settings)
        settings->at_start.apply_growth_limit = settings->now.apply_growth_limit = least;
    }
  }
  bool AwaitsFeatureLevel() const { return RequiredFeatureLevel(configured) > feature_level; }
  // Two nodes agree on how to evict only if they protect the same databases.
  bool Agrees(const KeyspaceOptions& other, const Setting& setting) const {
    const bool evicts = setting.value == &KeyspaceOptions::maxmemory ||
                        setting.value == &KeyspaceOptions::maxmemory_policy ||
                        setting.sizes == &KeyspaceOptions::maxmemory_per_database;
    return setting.IsEqualIn(other, configured) &&
           (!evicts || other.maxmemory_evict_databases == configured.maxmemory_evict_databases);
  }
  // Returns the voters that are not known to have this node's value of the setting.
  std::vector<raft::NodeId> Disagreeing(const Setting& setting) const {
    std::vector<raft::NodeId> ids;
    for (const auto& [id, settings] : voters) {
      if (!settings || !Agrees(settings->now, setting)) ids.push_back(id);
    }
    return ids;
  }
  bool AllStartedWithIt(const Setting& setting) const {
    return std::ranges::all_of(voters, [&](const auto& voter) {
      return voter.second && setting.IsEqualIn(voter.second->at_start, configured);
    });
  }
};

// Two internal writes. `record` must follow only once `write` has succeeded. If the leader fails
// between them, the next leader finds the values in force, and only records them.
struct ClusterConfig::SettingsChange {
  std::vector<std::string> write;  // Empty if no value in force changes.
  std::vector<std::string> record;
};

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
    if (!value.ok() || std::ranges::count(write, setting->NameOf(0)) != 0) return {};
    setting->AppendArguments(value->numbers(), &write);
  }
  return write;
}

ClusterConfig::ClusterConfig(engine::Engine* engine, SettingsExchange* exchange,
                             config::Config* config, acl::AclUsers* users,
                             acl::ConfiguredUsers* configured_users)
    : engine_(*engine),
      exchange_(exchange),
      config_(*config),
      users_(*users),
      configured_users_(*configured_users),
      started_with_(ReadConfiguredSettings()) {}

void ClusterConfig::Bind() {
  const auto in_force = [this] {
    config::Config::InForce::result_type values;
    for (const Setting& setting : keyspace::kSettings)
      values.emplace_back(setting.name, engine_.keyspace().GetNumbers(setting));
    return values;
  };
  config_.BindReplicated(in_force, [this](const config::Config& changed) -> Status {
    KIWI_RETURN_IF_ERROR(CheckOutsideTransaction());
    return ChangeSettings(engine_, changed);
  });
  config_.BindPassword(
      [this](const std::string& password) { return configured_users_.IsPasswordInForce(password); },
      [this](const config::Config&) -> Status {
        KIWI_RETURN_IF_ERROR(CheckOutsideTransaction());
        KIWI_RETURN_IF_ERROR(
            engine::ExecuteInternalChange(engine_.node(), configured_users_.MakePasswordCommand()));
        users_.ReleaseDefault();
        return {};
      });
  config_.SetUsersInForce([this] { return configured_users_.Lines(); });
}

Status ClusterConfig::Prepare() {
  KIWI_ASSIGN_OR_RETURN(const raft::InitialState initial, engine_.disk().log().GetInitialState());
  const uint64_t level = initial.membership.FeatureLevel();
  std::vector first = {
      commands::MakeFirstConfigCommand(keyspace::InitialSettings(started_with_, level)),
      FirstUsersCommand()};
  if (auto known = configured_users_.MakeKnownFileCommand(); !known.empty())
    first.push_back(std::move(known));
  first.push_back(acl::MakePasswordFileCommand({}, configured_users_.password_file_hash()));
  engine_.SetFirstCommands(first, level);
  return PresumeNewestUsers();
}

std::vector<std::string> ClusterConfig::FirstUsersCommand() const {
  return acl::MakeUsersCommand(acl::kFirstUsersCommand, configured_users_.table());
}

Status ClusterConfig::PresumeNewestUsers() {
  if (!engine_.disk().surviving_metadata().Freeze().empty()) {
    users_.Presume(engine_.disk().surviving_metadata());
    return {};
  }
  keyspace::Metadata newest;
  KIWI_RETURN_IF_ERROR(
      newest.Load(keyspace::Metadata::Encode(engine_.keyspace().metadata().Freeze())));
  bool sharded = newest.Find(commands::kShardItem) != nullptr;
  const Status read = engine::ApplyUserChanges(engine_.disk(), newest, &sharded);
  if (!read.ok())
    KIWI_LOG(kWarn, "cannot read the newest users from the log error=\"{}\"", read.ToString());
  commands::ApplyUserChange(FirstUsersCommand(), newest);
  users_.Presume(newest);
  if (!sharded) users_after_log_ = commands::EncodeUsers(newest);
  return {};
}

void ClusterConfig::PresumeConfiguredUsers() {
  keyspace::Metadata users;
  if (!IsOnlyMember(engine_) || users_after_log_.empty() || !users.Load(users_after_log_).ok())
    return;
  for (const auto& write : PlanOwnUsers(users)) commands::ApplyUserChange(write, users);
  users_.Presume(users);
}

void ClusterConfig::ApplyIfAlone() {
  const bool alone = IsOnlyMember(engine_);
  if (alone) RecordFeatureLevel(engine_.node());
  if (!alone || engine_.keyspace().slots().sharded()) {
    if (alone) users_.NoteCaughtUp();
    // Enforce the configured `default` ACL user until the cluster has its own. Otherwise this node
    // would give every client full access.
    configured_users_.HoldDefault();
    return;
  }
  step_ = Step::kDone;
  users_compared_ = true;
  ApplySettings();
  ApplyUsers();
}

std::vector<std::vector<std::string>> ClusterConfig::PlanOwnUsers(
    const keyspace::Metadata& metadata) const {
  acl::AclUserTable wanted = configured_users_.table();
  const std::string& hash = configured_users_.password_file_hash();
  const keyspace::Metadata::Text recorded = metadata.Find(acl::kPasswordFileItem);
  const acl::AclUserRules present = acl::UserInMetadata(metadata, acl::kDefaultUser)->rules;
  const bool configured = wanted.contains(acl::kDefaultUser);
  const bool tracks_file = recorded != nullptr || configured;
  const bool had_file = recorded != nullptr && !recorded->empty();
  const bool outlives_file = had_file && !configured;
  // Removing the default user from the files must not open the server.
  const bool removed = !configured && acl::CameFromFile(metadata, acl::kDefaultUser);
  // Only a change of the password file replaces the passwords, in the second write.
  const bool keeps_passwords = had_file && !hash.empty() && !present.nopass;
  if (removed || (keeps_passwords && !configured_users_.lists_default())) {
    wanted[std::string(acl::kDefaultUser)] = present;
  } else if (keeps_passwords) {
    wanted[std::string(acl::kDefaultUser)].passwords = present.passwords;
  }

  std::vector<std::vector<std::string>> writes;
  if (!acl::FileUsersInForce(metadata, wanted))
    writes.push_back(acl::MakeUsersCommand(acl::kFileUsersCommand, wanted));
  std::vector<std::string> record = acl::MakePasswordFileCommand(metadata, hash);
  if (tracks_file && !outlives_file && !record.empty()) writes.push_back(std::move(record));
  return writes;
}

void ClusterConfig::ApplyUsers() {
  Status changed;
  for (const auto& write : PlanOwnUsers(engine_.keyspace().metadata())) {
    if (changed.ok()) changed = engine::ExecuteInternalChange(engine_.node(), write);
  }
  users_.NoteCaughtUp();
  if (!changed.ok()) {
    if (configured_users_.DetectLocalPassword()) configured_users_.HoldDefault();
    KIWI_LOG(
        kWarn,
        "cannot apply the ACL users of the configuration, keeping the previous users error=\"{}\"",
        changed.message());
  }
  configured_users_.ReportDifferences(engine_.keyspace().metadata());
}

void ClusterConfig::Maintain() {
  configured_users_.ReleaseIfReplicated();
  FindUserChanges();
  if (exchange_ != nullptr) {
    exchange_->Announce(Encode(SettingsAnnouncement{
        commands::EncodeSettings(started_with_), commands::EncodeSettings(ReadConfiguredSettings()),
        !config_.IsExplicit(kGrowthLimitOption), configured_users_.password_file_hash(),
        DigestsOf(user_changes_)}));
  }
  if (step_ == Step::kCompare && !users_compared_) CompareUsers();
  if (users_compared_) MaintainSettings();
  if (step_ == Step::kAsk && engine_.node().leader() != raft::kNoNode) {
    step_ = Step::kWait;
    engine_.node().AwaitRead(this);
  }
}

void ClusterConfig::CompareUsers() {
  {
    const keyspace::StripeLock lock(engine_.keyspace(), keyspace::StripeSet::Of(0),
                                    keyspace::LockMode::kShared, MayBlock::kNo);
    if (!lock.held()) return;  // The next call tries again.
    if (acl::UsersAreSettled(engine_.keyspace().metadata())) {
      ReportUsers();
      serial_at_start_ = acl::FindFileChanges(engine_.keyspace().metadata(), {}).serial;
      users_compared_ = true;
      return;
    }
  }
  if (engine_.node().is_leader()) return ProposeFirstUsers();
  step_ = Step::kAsk;  // Check again later: the leader will propose its configured ACL users.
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
  configured_users_.ReportDifferences(engine_.keyspace().metadata());
}

void ClusterConfig::ProposeFirstUsers() {
  step_ = Step::kWait;
  engine::InternalWrite::Propose(
      engine_.node(), scheduler::Priority::kHigh, 0, FirstUsersCommand(),
      [this](const engine::WriteResult& reply) {
        if (!reply.ok()) {
          KIWI_LOG(kWarn, "cannot store the users of the new cluster, trying again error=\"{}\"",
                   reply.status().message());
        }
        step_ = Step::kAsk;
      });
  engine_.node().Kick(engine::ThreadMayBlock());
}

acl::AclUserTable ClusterConfig::UsersOfFiles(acl::AclUserTable users) const {
  if (!configured_users_.password_file_hash().empty() && !configured_users_.lists_default())
    users.erase(std::string(acl::kDefaultUser));
  return users;
}

void ClusterConfig::FindUserChanges() {
  if (!users_compared_) return;
  const keyspace::Metadata& metadata = engine_.keyspace().metadata();
  const uint64_t times_outdated = configured_users_.times_outdated();
  keyspace::Metadata::Text record = metadata.Find(acl::kFileRecordItem);
  if (record == file_record_ && times_outdated == times_outdated_) return;
  file_record_ = std::move(record);
  times_outdated_ = times_outdated;
  std::optional<acl::AclUserTable> files;
  if (acl::HasSavedUsers(metadata)) {
    if (Result<acl::AclUserTable> read = configured_users_.ReadNextTable(); read.ok())
      files = *std::move(read);
  }
  // The serial number misses a load or save between this node's start and its catching up.
  if (files && *files != configured_users_.table()) serial_at_start_.reset();
  user_changes_ = acl::FindFileChanges(metadata, UsersOfFiles(configured_users_.table()));
  if (user_changes_.serial == serial_at_start_ && times_outdated == 0) return;

  // A command has loaded or saved a file since this node started, or the node started alone. Until
  // its next start, it changes no user, and only confirms the saved definitions that its files
  // hold.
  user_changes_ = files ? acl::FindFileChanges(metadata, UsersOfFiles(*files)) : acl::FileChanges();
  std::erase_if(user_changes_.items, [this](const auto& change) {
    return !user_changes_.record_only.contains(change.first);
  });
}

std::vector<std::string> ClusterConfig::PlanUsers(const SettingsView& view) const {
  if (!view.has_peers || view.feature_level < keyspace::kLevelOfVersion14) return {};
  const keyspace::Metadata& metadata = engine_.keyspace().metadata();
  if (metadata.Find(acl::kFileRecordItem) == nullptr) {
    return acl::MakeRecordUsersCommand(
        acl::RecordMode::kFirst,
        acl::InferAgreedUsers(metadata, UsersOfFiles(configured_users_.table())));
  }
  std::vector<std::string> write;
  for (const auto& [user, item] : user_changes_.items) {
    if (view.Lacking(DigestOfChange(user_changes_.serial, user, item)).empty())
      write.insert(write.end(), {user, item});
  }
  if (!write.empty()) {
    write.insert(write.begin(),
                 {std::string(acl::kChangeUsersCommand), std::to_string(user_changes_.serial)});
  }
  return write;
}

std::string ClusterConfig::DescribePendingUsers() const {
  std::vector<std::string> unlisted;
  std::vector<std::string> different;
  for (std::string& name : configured_users_.Unapplied()) {
    const bool listed = name == acl::kDefaultUser || configured_users_.table().contains(name);
    (listed ? different : unlisted).push_back(std::move(name));
  }
  std::vector<std::string> clauses;
  const auto add = [&clauses](std::string_view reason, const std::vector<std::string>& names) {
    if (names.empty()) return;
    clauses.push_back(fmt::format("{} the ACL user{} {}", reason, names.size() == 1 ? "" : "s",
                                  fmt::join(names, ", ")));
  };
  add("this node's configuration lacks, but the cluster keeps,", unlisted);
  add("the passwords or rules in force differ from this node's configuration for", different);
  if (clauses.empty()) return {};
  MutexLock lock(mu_);
  const std::string& awaited = voters_awaited_by_users_;
  if (!awaited.empty()) {
    clauses.insert(clauses.begin(),
                   "a change waits for a restart of " + awaited + " with the same files");
  }
  return fmt::to_string(fmt::join(clauses, "; "));
}

// --- settings ---

KeyspaceOptions ClusterConfig::ReadConfiguredSettings() const {
  KeyspaceOptions options;
  for (const Setting& setting : keyspace::kSettings) {
    if (const auto value = config_.Configured(setting.name))
      std::ranges::copy(value->numbers(), setting.In(options).begin());
  }
  return options;
}

std::optional<ClusterConfig::SettingsView> ClusterConfig::ViewSettings(MayBlock may_block) const {
  SettingsView view;
  const raft::Membership membership = engine_.node().membership();
  {
    const keyspace::StripeLock lock(engine_.keyspace(), keyspace::StripeSet::Of(0),
                                    keyspace::LockMode::kShared, may_block);
    if (!lock.held()) return std::nullopt;
    view.in_force = engine_.keyspace().options();
    view.agreed = commands::RecordedSettings(engine_.keyspace().metadata());
    // ApplyUsers serves a node without peers.
    view.has_peers = membership.members.size() > 1 || engine_.keyspace().slots().sharded();
    if (view.has_peers) {
      view.password_write = acl::MakePasswordFileCommand(engine_.keyspace().metadata(),
                                                         configured_users_.password_file_hash());
    }
  }
  view.configured = ReadConfiguredSettings();
  view.feature_level = engine_.node().feature_level();
  view.decides = membership.shard == 1;
  std::map<raft::NodeId, std::string> received;
  if (exchange_ != nullptr) received = exchange_->received();
  for (const raft::NodeId id : membership.voters) {
    view.voters[id] =
        id == engine_.node().id()
            ? NodeSettings{started_with_, view.configured, !config_.IsExplicit(kGrowthLimitOption),
                           configured_users_.password_file_hash(), DigestsOf(user_changes_)}
            : DecodeAnnouncement(received[id]);
  }
  if (view.agreed && !config_.IsExplicit(kGrowthLimitOption)) view.AgreeOnGrowthLimit();
  return view;
}

std::optional<ClusterConfig::SettingsChange> ClusterConfig::PlanChange(
    const SettingsView& view) const {
  if (!view.decides || view.AwaitsFeatureLevel()) return std::nullopt;
  if (!view.password_write.empty() &&
      view.AllHavePasswordFile(configured_users_.password_file_hash()))
    return SettingsChange{.write = {}, .record = view.password_write};
  if (std::vector<std::string> users = PlanUsers(view); !users.empty())
    return SettingsChange{.write = {}, .record = std::move(users)};
  // Without a metadata item, a value in force may stem from a CONFIG SET, so no configured value is
  // new.
  if (!view.agreed)
    return SettingsChange{.write = {},
                          .record = commands::MakeRecordConfigCommand(view.configured)};

  KeyspaceOptions agreed = *view.agreed;
  bool any = false;
  std::vector<std::string> write;
  const auto consider = [&](const Setting& setting) {
    if (setting.IsEqualIn(view.configured, agreed) || !view.Disagreeing(setting).empty()) return;
    // A derived default yields to a CONFIG SET.
    const bool derived = setting.value == &KeyspaceOptions::apply_growth_limit ||
                         config_.Configured(setting.name).has_value();
    const bool yields =
        derived && !config_.IsExplicit(setting.name) && !setting.IsEqualIn(view.in_force, agreed);
    // A value that CONFIG REWRITE has saved is only recorded. It was in force already, and writing
    // it again could undo a later CONFIG SET.
    if (!yields && !setting.IsEqualIn(view.configured, view.in_force) &&
        view.AllStartedWithIt(setting)) {
      if (refused_) return;
      setting.AppendArguments(setting.In(view.configured), &write);
    }
    setting.Copy(view.configured, &agreed);
    any = true;
  };
  // Settings change together, because a new eviction policy must not meet the old maxmemory. Only
  // `databases` can be refused, so it changes last and on its own.
  for (const Setting& setting : keyspace::kSettings) {
    if (setting.value != &KeyspaceOptions::databases) consider(setting);
  }
  if (!any) consider(*keyspace::FindSetting("databases"));
  if (!any) return std::nullopt;
  if (!write.empty()) write.emplace(write.begin(), commands::kConfigCommand);
  return SettingsChange{.write = std::move(write),
                        .record = commands::MakeRecordConfigCommand(agreed)};
}

void ClusterConfig::ApplySettings() {
  for (;;) {
    std::optional<SettingsView> view = ViewSettings(MayBlock::kYes);
    if (!view) return;
    // Without a metadata item, a single node follows its configuration.
    if (!view->agreed) view->agreed = view->in_force;
    const std::optional<SettingsChange> change = PlanChange(*view);
    if (!change) return;
    const auto execute = [this](const std::vector<std::string>& args) {
      return engine::ExecuteInternalWrite(engine_.node(), 0, args).status();
    };
    if (!change->write.empty() && !NoteWriteResult(execute(change->write))) return;
    if (!execute(change->record).ok()) return;
  }
}

void ClusterConfig::MaintainSettings() {
  const Step step = step_;  // Read first, so that the view is newer than the barrier.
  const std::optional<SettingsView> view = ViewSettings(MayBlock::kNo);
  if (!view) return;
  {
    std::string description = Describe(*view);
    std::set<raft::NodeId> ids;
    for (const auto& [user, item] : user_changes_.items) {
      if (user_changes_.record_only.contains(user)) continue;
      const uint64_t change = DigestOfChange(user_changes_.serial, user, item);
      for (const raft::NodeId id : view->Lacking(change)) ids.insert(id);
    }
    std::string awaited;
    if (view->decides && !ids.empty())
      awaited = engine_.node().membership().NamesOf(std::vector(ids.begin(), ids.end()));
    MutexLock lock(mu_);
    voters_awaited_by_users_ = std::move(awaited);
    pending_settings_ = std::move(description);
  }
  if (step != Step::kCompare && step != Step::kDone) return;
  const bool may_write = engine_.node().is_leader() && !engine_.node().storage_failed();
  std::optional<SettingsChange> change = may_write ? PlanChange(*view) : std::nullopt;
  if (change && step == Step::kCompare) return ProposeChange(*std::move(change));
  // A new leader may not have applied its predecessor's last change, so pass a barrier first.
  step_ = change ? Step::kAsk : Step::kDone;
}

void ClusterConfig::ProposeChange(SettingsChange change) {
  step_ = Step::kWait;
  // Without a previous hash, the command only records the file.
  if (change.record.front() == acl::kPasswordFileCommand && change.record.size() > 2)
    KIWI_LOG(kInfo, "requirepass-file has changed on all voters, applying the change");
  if (change.record.front() == acl::kChangeUsersCommand) {
    for (size_t i = 2; i < change.record.size(); i += 2)
      KIWI_LOG(kInfo, "all voters have a new definition of an ACL user user={}", change.record[i]);
  }
  const auto propose = [this](const std::vector<std::string>& args,
                              engine::InternalWrite::Done done) {
    engine::InternalWrite::Propose(engine_.node(), scheduler::Priority::kHigh, 0, args,
                                   std::move(done));
    engine_.node().WakeLog();
  };
  const auto record = [this, propose, args = std::move(change.record)] {
    propose(args, [this](const engine::WriteResult&) { step_ = Step::kDone; });
  };
  if (change.write.empty()) return record();
  propose(change.write, [this, record](const engine::WriteResult& result) {
    if (NoteWriteResult(result.status())) return record();
    step_ = Step::kDone;
  });
}

bool ClusterConfig::NoteWriteResult(const Status& status) {
  if (status.ok()) {
    KIWI_LOG(kInfo, "applied the settings that have changed in the configuration of all voters");
  } else if (status.code() == StatusCode::kInvalidArgument) {
    refused_ = true;
    KIWI_LOG(kWarn,
             "cannot apply a setting of the configuration, keeping the previous value error=\"{}\"",
             status.message());
  }
  return status.ok();
}

std::string ClusterConfig::Describe(const SettingsView& view) const {
  std::vector<std::string> clauses;
  for (const Setting& setting : keyspace::kSettings) {
    if (setting.IsEqualIn(view.configured, view.in_force)) continue;
    if (setting.value == &KeyspaceOptions::apply_growth_limit && !config_.IsExplicit(setting.name))
      continue;
    const bool is_new =
        view.decides && view.agreed && !setting.IsEqualIn(view.configured, *view.agreed);
    if (!is_new && !config_.Configured(setting.name)) continue;
    std::string clause =
        fmt::format("{} is {} in this node's configuration, but {} is in force", setting.name,
                    config::FormatNumbers(setting.row, setting.In(view.configured)),
                    config::FormatNumbers(setting.row, setting.In(view.in_force)));
    if (const std::vector<raft::NodeId> ids = view.Disagreeing(setting); is_new && !ids.empty()) {
      clause +=
          fmt::format(" until {} {} with the same value", engine_.node().membership().NamesOf(ids),
                      ids.size() == 1 ? "runs" : "run");
    }
    clauses.push_back(std::move(clause));
  }
  if (view.AwaitsFeatureLevel()) {
    clauses.push_back(
        fmt::format("the configuration waits for feature level {}, and the cluster is at {}",
                    RequiredFeatureLevel(view.configured), view.feature_level));
  }
  return fmt::to_string(fmt::join(clauses, "; "));
}

std::string ClusterConfig::DescribePendingSettings() const {
  MutexLock lock(mu_);
  return pending_settings_;
}

}  // namespace kiwi::membership
