#include "commands/shared_state.h"

#include <algorithm>
#include <optional>
#include <set>
#include <span>
#include <tuple>
#include <utility>

#include "base/fields.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/numbers.h"
#include "commands/acl/file_record.h"
#include "commands/acl/rules.h"
#include "commands/acl/users.h"
#include "commands/core/args.h"
#include "commands/core/feature_level.h"
#include "commands/core/redact.h"
#include "commands/core/spec.h"
#include "commands/first_shard.h"
#include "commands/scripting/function.h"
#include "commands/types/effects.h"
#include "keyspace/event_rules.h"
#include "keyspace/feature_level.h"
#include "keyspace/old_rules.h"
#include "keyspace/scripts.h"
#include "keyspace/settings.h"
#include "keyspace/slot_states.h"

namespace kiwi::commands {
namespace {

using keyspace::Metadata;

constexpr std::string_view kKeepUsersCommand = "_keep-users";
constexpr std::string_view kKeepDefinitionsCommand = "_keep-definitions";
constexpr std::string_view kAddUsers = "add";
// The name prefix of all ACL metadata items: both the per-user items (acl::kUserItems) and those
// that concern all users.
constexpr std::string_view kAllUserItems = "user";
// For each ACL user, an item with this prefix holds the shared state version in which the user was
// created. This lets a shard that has missed some versions detect that the user was deleted and
// created again. Users that predate version 1 have no such item.
constexpr std::string_view kUserSinceItems = "shard:user-since:";
constexpr std::string_view kConfiguredSettingsItem = "configured-settings";

struct SharedUser {
  std::string name;
  std::string item;
  uint64_t since = 0;

  bool Valid() const {
    acl::AclUserRules rules;
    return acl::DecodeUser(item, &rules).ok();
  }
  static auto Fields(auto& u) { return std::tie(u.name, u.item, u.since); }
  bool operator==(const SharedUser&) const = default;
};

struct SharedSetting {
  std::string name;
  int64_t value = 0;

  static auto Fields(auto& s) { return std::tie(s.name, s.value); }
  bool operator==(const SharedSetting&) const = default;
};

// The definition of an index, or a rule for events.
struct SharedItem {
  std::string name;
  std::string definition;

  bool Valid() const {
    return name.starts_with(kIndexItems) || name.starts_with(keyspace::kEventRuleItems);
  }
  static auto Fields(auto& i) { return std::tie(i.name, i.definition); }
  bool operator==(const SharedItem&) const = default;
};

struct SharedState {
  std::vector<SharedUser> users;       // Sorted by name.
  std::vector<std::string> libraries;  // Source texts.
  std::vector<SharedSetting> settings;
  std::vector<SharedItem> items;

  static auto Fields(auto& s) { return std::tie(s.users, s.libraries, s.settings, s.items); }
  bool operator==(const SharedState&) const = default;
};

struct Definitions {
  SharedState state;                      // Without users.
  std::optional<std::string> configured;  // The text of kConfiguredSettingsItem.

  static auto Fields(auto& d) { return std::tie(d.state, d.configured); }
};

// The leading field of kShardItem, which is all that this file needs. Decoding skips the other
// fields, as an older build would.
struct ShardItemHead {
  uint32_t id = 0;

  static auto Fields(auto& h) { return std::tie(h.id); }
};

// Returns 0 if there is no such metadata item.
uint64_t NumberInItem(const Metadata& metadata, std::string_view name) {
  uint64_t number = 0;
  const Metadata::Text text = metadata.Find(name);
  return text != nullptr && ParseUint64(*text, &number) ? number : 0;
}

std::string SinceItemName(std::string_view user) {
  return std::string(kUserSinceItems).append(user);
}

std::vector<SharedUser> CaptureUsers(const Metadata& metadata) {
  std::vector<SharedUser> users;
  metadata.ForEach(acl::kUserItems, [&](std::string_view item, const Metadata::Text& text) {
    const std::string_view name = item.substr(acl::kUserItems.size());
    users.push_back({std::string(name), *text, NumberInItem(metadata, SinceItemName(name))});
  });
  return users;
}

// Returns null if there is no such user.
const SharedUser* FindSharedUser(const std::vector<SharedUser>& users, const std::string& name) {
  const auto user = std::ranges::lower_bound(users, name, {}, &SharedUser::name);
  return user != users.end() && user->name == name ? &*user : nullptr;
}

std::vector<SharedItem> CaptureItems(const Metadata& metadata) {
  std::vector<SharedItem> shared;
  for (const std::string_view prefix : {kIndexItems, keyspace::kEventRuleItems}) {
    metadata.ForEach(prefix, [&](std::string_view item, const Metadata::Text& text) {
      shared.push_back({std::string(item), *text});
    });
  }
  return shared;
}

void AppendSharedSetting(const keyspace::Setting& setting, std::span<const int64_t> numbers,
                         std::vector<SharedSetting>* out) {
  for (size_t i = 0; i < numbers.size(); ++i) out->push_back({setting.NameOf(i), numbers[i]});
}

SharedState CaptureSharedState(keyspace::Keyspace& keyspace) {
  SharedState state;
  state.users = CaptureUsers(keyspace.metadata());
  for (const keyspace::LibraryRef& library : keyspace.scripts().Libraries())
    state.libraries.push_back(library->text);
  for (const keyspace::Setting& setting : keyspace::kSettings)
    AppendSharedSetting(setting, keyspace.GetNumbers(setting), &state.settings);
  state.items = CaptureItems(keyspace.metadata());
  return state;
}

// Stores the ACL users and the version. Unchanged users are left untouched, so that their clients
// stay connected.
void InstallUsers(Metadata& metadata, const std::vector<SharedUser>& users, uint64_t version) {
  for (const SharedUser& present : CaptureUsers(metadata)) {
    const SharedUser* const wanted = FindSharedUser(users, present.name);
    if (wanted != nullptr && wanted->since == present.since) continue;
    if (present.name != acl::kDefaultUser) acl::DeleteUser(metadata, present.name);
    metadata.Remove(SinceItemName(present.name));
  }
  for (const SharedUser& user : users) {
    const std::string name = std::string(acl::kUserItems) + user.name;
    const Metadata::Text present = metadata.Find(name);
    if (present == nullptr || *present != user.item) metadata.Set(name, user.item);
    if (user.since != 0) metadata.Set(SinceItemName(user.name), std::to_string(user.since));
  }
  metadata.Set(kSharedVersionItem, std::to_string(version));
}

// Returns `options` with the given settings changed. Skips the settings that are newer than
// `feature_level`, as a build of that level does.
keyspace::KeyspaceOptions WithSettings(keyspace::KeyspaceOptions options,
                                       const std::vector<SharedSetting>& settings,
                                       uint64_t feature_level) {
  for (const auto& [name, value] : settings) {
    const std::optional<keyspace::SettingNumber> number = keyspace::FindSettingNumber(name);
    if (number && number->setting->feature_level <= feature_level) number->In(options) = value;
  }
  return options;
}

std::vector<SharedSetting> NonDefaultSettings(const keyspace::KeyspaceOptions& options) {
  std::vector<SharedSetting> settings;
  for (const keyspace::Setting& setting : keyspace::kSettings) {
    if (!setting.IsDefaultIn(options)) AppendSharedSetting(setting, setting.In(options), &settings);
  }
  return settings;
}

Status InstallSettings(keyspace::Keyspace& keyspace, const std::vector<SharedSetting>& settings,
                       uint64_t feature_level) {
  keyspace::KeyspaceOptions wanted = WithSettings(keyspace.options(), settings, feature_level);
  wanted.settled = true;
  if (keyspace.ChangeSettings(wanted).ok()) return {};
  // Lowering the number of databases fails while one of the dropped databases still has keys. Retry
  // without changing that number, so that the rest of the shared state, such as a new password,
  // still takes effect.
  wanted.databases = keyspace.databases();
  return keyspace.ChangeSettings(wanted);
}

size_t CountIndexes(const Metadata& metadata) {
  size_t count = 0;
  metadata.ForEach(kIndexItems, [&count](std::string_view, const Metadata::Text&) { ++count; });
  return count;
}

// Leaves unchanged definitions untouched, so that their indexes are not built again.
void InstallItems(Metadata& metadata, const std::vector<SharedItem>& wanted) {
  for (const SharedItem& present : CaptureItems(metadata)) {
    if (std::ranges::find(wanted, present) == wanted.end()) metadata.Remove(present.name);
  }
  for (const SharedItem& each : wanted) {
    if (metadata.Find(each.name) == nullptr) metadata.Set(each.name, each.definition);
  }
  // A rule's losses end with it.
  for (const auto& [loss, text] : metadata.Freeze(keyspace::kEventLossItems)) {
    const std::string stream = loss.substr(keyspace::kEventLossItems.size());
    if (metadata.Find(std::string(keyspace::kEventRuleItems) + stream) == nullptr)
      metadata.Remove(loss);
  }
}

// Installs everything but the users. Changes nothing if it fails.
Status InstallDefinitions(Context& ctx, const SharedState& state) {
  KIWI_ASSIGN_OR_RETURN(
      std::vector<keyspace::LibraryRef> libraries,
      CompileLibraries(ctx.keyspace.scripts(), state.libraries, ctx.db.access().feature_level));
  KIWI_RETURN_IF_ERROR(
      InstallSettings(ctx.keyspace, state.settings, ctx.db.access().feature_level));
  ctx.keyspace.scripts().SetLibraries(std::move(libraries));
  InstallItems(ctx.keyspace.metadata(), state.items);
  return {};
}

void SharedCopy(Context& ctx) {
  Metadata& metadata = ctx.keyspace.metadata();
  uint64_t version = 0;
  const std::optional<SharedState> state = kiwi::Decode<SharedState>(ctx.args[2]);
  if (!ParseUint64(ctx.args[1], &version) || !state) return ctx.reply.Error(kSyntaxError);
  if (version <= SharedVersion(metadata)) return ctx.reply.Ok();
  const Status status = InstallDefinitions(ctx, *state);
  if (status.ok()) InstallUsers(metadata, state->users, version);
  ReplyShardStatus(ctx.reply, status);
}

void KeepDefinitions(Context& ctx) {
  const std::optional<Definitions> kept = kiwi::Decode<Definitions>(ctx.args[1]);
  if (!kept) return ctx.reply.Error(kSyntaxError);
  const Status status = InstallDefinitions(ctx, kept->state);
  if (status.ok() && kept->configured)
    ctx.keyspace.metadata().Set(kConfiguredSettingsItem, *kept->configured);
  ReplyShardStatus(ctx.reply, status);
}

Status KeepUsers(Metadata& metadata, Args args) {
  Metadata kept;
  KIWI_RETURN_IF_ERROR(kept.Load(args[2]));
  const uint64_t own = SharedVersion(metadata);
  const uint64_t newest = SharedVersion(kept);
  if (own > newest) return {};
  KIWI_RETURN_IF_ERROR(InstallEncodedUsers(metadata, args[2], args[1] == kAddUsers));
  // Record the version as `newest` - 1, so that this shard still accepts the full copy with version
  // `newest`, which also has the functions and settings.
  if (own < newest) metadata.Set(kSharedVersionItem, std::to_string(newest - 1));
  return {};
}

// --- changes by clients ---

// Runs kChange, the handler of an internal write that changes the shared state. In a sharded
// cluster, only the first shard accepts the write, and it increments the shared state's version if
// anything has changed. The caller must hold every stripe's lock.
template <Handler kChange>
void Shared(Context& ctx) {
  if (!ctx.keyspace.slots().sharded()) return kChange(ctx);
  Metadata& metadata = ctx.keyspace.metadata();
  if (!IsFirstShard(metadata))
    return ctx.reply.Error("ERR only the first shard can change users, functions and settings");

  // Increment the version only if the state has really changed, because cluster clients send the
  // same change to every node.
  const SharedState before = CaptureSharedState(ctx.keyspace);
  kChange(ctx);
  const SharedState after = CaptureSharedState(ctx.keyspace);
  if (after == before) return;

  const std::string version = std::to_string(SharedVersion(metadata) + 1);
  for (const SharedUser& user : before.users) {
    if (FindSharedUser(after.users, user.name) == nullptr)
      metadata.Remove(SinceItemName(user.name));
  }
  for (const SharedUser& user : after.users) {
    if (FindSharedUser(before.users, user.name) == nullptr)
      metadata.Set(SinceItemName(user.name), version);
  }
  metadata.Set(kSharedVersionItem, version);
}

void ChangeUsers(Context& ctx) {
  acl::ApplyUsersCommand(ctx.keyspace.metadata(), ctx.args, ctx.reply,
                         ctx.db.access().feature_level);
}

void WarnOfUnprotectedKeys(keyspace::Keyspace& keyspace, keyspace::DatabaseSet evictable_before) {
  for (int db = 0; db < keyspace.databases(); ++db) {
    if (evictable_before.Contains(db) || !keyspace.options().evictable_databases().Contains(db))
      continue;
    if (const uint64_t keys = keyspace::Db(keyspace, db, {}).size(); keys != 0)
      KIWI_LOG(kWarn, "a database is no longer protected from eviction db={} keys={}", db, keys);
  }
}

void ChangeSettings(Context& ctx) {
  const keyspace::DatabaseSet evictable = ctx.keyspace.options().evictable_databases();
  keyspace::KeyspaceOptions wanted = ctx.keyspace.options();
  wanted.settled = true;
  if (ctx.args.size() % 2 == 0) return ctx.reply.Error(kSyntaxError);
  for (size_t i = 1; i < ctx.args.size(); i += 2) {
    const std::optional<keyspace::SettingNumber> number = keyspace::FindSettingNumber(ctx.args[i]);
    if (!number) {
      return ctx.reply.Error("ERR unknown setting '" + std::string(UpToNul(ctx.args[i])) + "'");
    }
    const keyspace::Setting* const setting = number->setting;
    if (const uint64_t level = ctx.db.access().feature_level; setting->feature_level > level)
      return ctx.reply.Error(FeatureLevelError(setting->name, setting->feature_level, level));
    if (!IntArg(ctx, ctx.args[i + 1], &number->In(wanted))) return;
  }
  if (ctx.keyspace.slots().sharded() && !wanted.evictable_databases().all())
    return ctx.reply.Error("ERR " + std::string(kShardsEvictEverywhere));
  for (const std::string& error :
       {keyspace::EvictDatabasesError(wanted),
        keyspace::DatabaseLimitsError(wanted, ctx.keyspace.slots().sharded())}) {
    if (!error.empty()) return ctx.reply.Error("ERR " + error);
  }
  const Status changed = ctx.keyspace.ChangeSettings(wanted);
  if (!changed.ok()) return ctx.reply.Error("ERR " + std::string(changed.message()));
  WarnOfUnprotectedKeys(ctx.keyspace, evictable);
  ctx.reply.Ok();
}

// The text of an alias begins with this byte, as no definition does.
constexpr char kAliasMark = '\0';

std::string IndexItemName(std::string_view name) { return std::string(kIndexItems).append(name); }

void AddIndexItem(Context& ctx, std::string text) {
  Metadata& metadata = ctx.keyspace.metadata();
  const std::string item = IndexItemName(ctx.args[1]);
  if (metadata.Find(item) == nullptr && CountIndexes(metadata) >= kIndexesMax)
    return ctx.reply.Error("ERR there may be at most " + std::to_string(kIndexesMax) + " indexes");
  metadata.Set(item, std::move(text));
  ctx.reply.Ok();
}

void DropIndex(Context& ctx) {
  Metadata& metadata = ctx.keyspace.metadata();
  const std::string name = ResolveIndexName(metadata, ctx.args[1]);
  if (!metadata.Remove(IndexItemName(name))) return ctx.reply.Error("Unknown index name");
  for (const auto& [item, text] : metadata.Freeze(kIndexItems)) {
    if (TargetOfAlias(*text) == name) metadata.Remove(item);
  }
  ctx.reply.Ok();
}

void ChangeAlias(Context& ctx, const Metadata::Text& present) {
  Metadata& metadata = ctx.keyspace.metadata();
  const bool is_alias = present != nullptr && TargetOfAlias(*present);
  if (ctx.args[3] == "DEL") {
    if (!is_alias) return ctx.reply.Error("Alias does not exist");
    metadata.Remove(IndexItemName(ctx.args[1]));
    return ctx.reply.Ok();
  }
  const Metadata::Text target = metadata.Find(IndexItemName(ctx.args[2]));
  if (target == nullptr || TargetOfAlias(*target))
    return ctx.reply.Error("Unknown index name (or name is an alias itself)");
  if (present != nullptr && !is_alias)
    return ctx.reply.Error("Alias conflicts with an existing index name");
  if (is_alias && ctx.args[3] == "ADD") return ctx.reply.Error("Alias already exists");
  AddIndexItem(ctx, kAliasMark + std::string(ctx.args[2]));
}

constexpr std::string_view kIndexChangedError = "TRYAGAIN the index has changed meanwhile";

void ChangeCheckedIndexes(Context& ctx) {
  const Metadata& metadata = ctx.keyspace.metadata();
  const auto unchecked = [&](std::string_view name) {
    const Metadata::Text text = metadata.Find(IndexItemName(ResolveIndexName(metadata, name)));
    if (text == nullptr) return false;
    const std::string checksum = std::to_string(Checksum64(*text));
    return checksum != ctx.args[2] && checksum != ctx.args[3];
  };
  if (unchecked(ctx.args[1])) return ctx.reply.Error(kIndexChangedError);
  if (ctx.args.size() == 5) return DropIndex(ctx);
  if (ctx.args.size() != 7) return ctx.reply.Error(kSyntaxError);
  if (ctx.args[6] != "DEL" && unchecked(ctx.args[5])) return ctx.reply.Error(kIndexChangedError);
  const std::string_view args[] = {ctx.args[0], ctx.args[1], ctx.args[5], ctx.args[6]};
  Context inner = ctx;
  inner.args = args;
  ChangeAlias(inner, metadata.Find(IndexItemName(args[1])));
}

void ChangeIndexes(Context& ctx) {
  if (ctx.args.size() > 4 && ctx.args[4].empty()) return ChangeCheckedIndexes(ctx);
  if (ctx.args.size() == 2) return DropIndex(ctx);
  const Metadata::Text present = ctx.keyspace.metadata().Find(IndexItemName(ctx.args[1]));
  if (ctx.args.size() == 4) return ChangeAlias(ctx, present);
  if (ctx.args.size() == 3 && present != nullptr) return ctx.reply.Error("Index already exists");
  if (ctx.args.size() > 4 && (present == nullptr || *present != ctx.args[4]))
    return ctx.reply.Error(kIndexChangedError);
  AddIndexItem(ctx, std::string(ctx.args[2]));
}

void ChangeEventRules(Context& ctx) {
  constexpr size_t kRulesMax = 16;
  Metadata& metadata = ctx.keyspace.metadata();
  const std::optional<keyspace::EventRule> rule = kiwi::Decode<keyspace::EventRule>(ctx.args[2]);
  if (!rule) return ctx.reply.Error(kSyntaxError);
  const std::string item = keyspace::EventRule::ItemName(rule->db, rule->stream);
  if (ctx.args[1] == "DEL") {
    metadata.Remove(keyspace::EventLoss::ItemName(rule->db, rule->stream));
    return ctx.reply.Integer(metadata.Remove(item) ? 1 : 0);
  }

  std::vector<keyspace::EventRule> others = keyspace::ReadEventRules(metadata);
  std::erase_if(others, [&rule](const keyspace::EventRule& other) {
    return other.db == rule->db && other.stream == rule->stream;
  });
  if (others.size() >= kRulesMax) return ctx.reply.Error("ERR there may be at most 16 rules");
  if (const auto limit = static_cast<uint64_t>(ctx.keyspace.options().maxmemory);
      limit != 0 && Follows(ctx.db, keyspace::old::kCappedEvents)) {
    uint64_t bytes = 0;
    others.push_back(*rule);
    for (const keyspace::EventRule& each : others)
      bytes += each.length_max * (128 + (each.values ? 2 : 1) * keyspace::EventRule::kTextBytesMax);
    if (bytes > limit / 4) return ctx.reply.Error("ERR the streams could exceed maxmemory");
  }
  // The cluster may have become a shard since the client's node checked the rule.
  if (ctx.keyspace.slots().sharded() && !rule->StaysInSlot()) return ctx.reply.Error(kSyntaxError);
  if (std::cmp_greater_equal(rule->db, ctx.keyspace.databases()))
    return ctx.reply.Error(kDbOutOfRange);
  const keyspace::Object* const stream =
      keyspace::Db(ctx.keyspace, static_cast<int>(rule->db), ctx.db.access())
          .FindNoTouch(rule->stream);
  if (stream != nullptr && stream->type() != keyspace::Type::kStream)
    return ctx.reply.Error(kWrongType);
  metadata.Set(item, std::string(ctx.args[2]));
  ctx.reply.Ok();
}

void RecordConfig(Context& ctx) {
  const std::optional<keyspace::KeyspaceOptions> configured = DecodeSettings(ctx.args[1]);
  if (!configured) return ctx.reply.Error(kSyntaxError);
  RecordConfiguredSettings(ctx.keyspace.metadata(), *configured);
  ctx.reply.Ok();
}

void FirstConfig(Context& ctx) {
  if (ctx.keyspace.options().settled) return ctx.reply.Ok();
  Shared<ChangeSettings>(ctx);
  RecordConfiguredSettings(ctx.keyspace.metadata(), ctx.keyspace.options());
}

constexpr CommandSpec kSharedStateCommands[] = {
    Spec(acl::kSetUserCommand, Shared<ChangeUsers>, -3, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the size of the users' rules",
          "Changes or creates an ACL user."}),
    Spec(acl::kDeleteUsersCommand, Shared<ChangeUsers>, -2, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the size of the users' rules", "Deletes ACL users."}),
    Spec(acl::kReplaceUsersCommand, Shared<ChangeUsers>, -1, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the size of the users' rules", "Replaces all ACL users."}),
    Spec(acl::kFileUsersCommand, Shared<ChangeUsers>, -1, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the size of the users' rules",
          "Applies the ACL users of a node's configuration."}),
    Spec(acl::kFirstUsersCommand, Shared<ChangeUsers>, -1, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the size of the users' rules",
          "Gives a new cluster the users of its first leader."}),
    Spec(acl::kKnownFileCommand, Shared<ChangeUsers>, 2, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(1)", "Records the digest of an ACL file that was loaded or saved."}),
    Spec(acl::kEditedUsersCommand, Shared<ChangeUsers>, -2, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the size of the users' rules",
          "Replaces all ACL users if their file has changed."}),
    Spec(acl::kPasswordFileCommand, Shared<ChangeUsers>, -2, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the size of the users' rules",
          "Replaces the default user's password if its file has changed."}),
    Spec(acl::kRecordUsersCommand, ChangeUsers, -2, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the size of the users' rules",
          "Records how the configuration files define the ACL users."},
         {.feature_level = keyspace::kLevelOfVersion14}),
    Spec(acl::kChangeUsersCommand, Shared<ChangeUsers>, -2, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the size of the users' rules",
          "Applies the ACL users that have changed in the files of all voters."}),
    Spec(kConfigCommand, Shared<ChangeSettings>, -1, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the number of settings",
          "Changes settings that are equal on all nodes."},
         {.special = Special::kSettings}),
    Spec(kFirstConfigCommand, FirstConfig, -1, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the number of settings",
          "Gives a new cluster the settings of its first leader."}),
    Spec(kRecordConfigCommand, RecordConfig, 2, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the number of settings",
          "Records the settings on which the voters' configurations agree."}),
    Spec(kFunctionCommand, Shared<ChangeFunctions>, -2, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the number of functions",
          "Changes the libraries of a sharded cluster."},
         {.group = Group::kScripting, .effect = effects::Functions}),
    Spec(
        kIndexCommand, Shared<ChangeIndexes>, -2, kShardWriteFlags, kNoKeys,
        {"", "7.0.0", "O(N) where N is the number of indexes", "Creates or drops a search index."}),
    Spec(
        kEventsCommand, Shared<ChangeEventRules>, 3, kShardWriteFlags, kNoKeys,
        {"", "7.0.0", "O(N) where N is the number of rules", "Adds or removes a rule for events."}),
    Spec(kSharedCopyCommand, SharedCopy, 3, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the size of all users and libraries",
          "Gives a shard the users, functions and settings of the first shard."},
         {.effect = effects::Functions, .redact = redact::AclUser}),
    Spec(kKeepDefinitionsCommand, KeepDefinitions, 2, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the size of all libraries",
          "Gives an emptied cache the functions, indexes and settings of a survivor."},
         {.effect = effects::Functions}),
    Spec(kKeepUsersCommand,
         [](Context& c) { ReplyShardStatus(c.reply, KeepUsers(c.keyspace.metadata(), c.args)); }, 3,
         kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the size of all users",
          "Gives a recovered cluster the newest users that any node had."},
         {.redact = redact::AclUser}),
};

}  // namespace

void ReplyShardStatus(resp::ReplyWriter& reply, const Status& status) {
  if (status.ok()) return reply.Ok();
  const bool busy = status.code() == StatusCode::kBusy;
  reply.Error((busy ? "TRYAGAIN " : "ERR ") + std::string(status.message()));
}

bool IsFirstShard(const Metadata& metadata) {
  const Metadata::Text text = metadata.Find(kShardItem);
  return text != nullptr && kiwi::Decode<ShardItemHead>(*text).value_or(ShardItemHead()).id == 1;
}

uint64_t SharedVersion(const Metadata& metadata) {
  if (const uint64_t version = NumberInItem(metadata, kSharedVersionItem)) return version;
  return IsFirstShard(metadata) ? 1 : 0;
}

std::string EncodeSharedState(keyspace::Keyspace& keyspace) {
  return kiwi::Encode(CaptureSharedState(keyspace));
}

std::optional<std::string_view> TargetOfAlias(std::string_view text) {
  return text.starts_with(kAliasMark) ? std::optional(text.substr(1)) : std::nullopt;
}

std::string ResolveIndexName(const Metadata& metadata, std::string_view name) {
  const Metadata::Text text = metadata.Find(IndexItemName(name));
  return std::string(text != nullptr ? TargetOfAlias(*text).value_or(name) : name);
}

std::vector<std::string> MakeSharedCopyCommand(uint64_t version, std::string state) {
  return {std::string(kSharedCopyCommand), std::to_string(version), std::move(state)};
}

std::vector<std::string> MakeFirstConfigCommand(const keyspace::KeyspaceOptions& wanted) {
  std::vector<std::string> args = {std::string(kFirstConfigCommand)};
  for (const auto& [name, value] : NonDefaultSettings(wanted))
    args.insert(args.end(), {name, std::to_string(value)});
  return args;
}

std::vector<std::string> MakeRecordConfigCommand(const keyspace::KeyspaceOptions& configured) {
  return {std::string(kRecordConfigCommand), EncodeSettings(configured)};
}

std::string EncodeSettings(const keyspace::KeyspaceOptions& options) {
  return kiwi::Encode(NonDefaultSettings(options));
}

std::optional<keyspace::KeyspaceOptions> DecodeSettings(std::string_view encoded) {
  const auto settings = kiwi::Decode<std::vector<SharedSetting>>(encoded);
  if (!settings) return std::nullopt;
  return WithSettings({}, *settings, keyspace::kNewestFeatureLevel);
}

void RecordConfiguredSettings(Metadata& metadata, const keyspace::KeyspaceOptions& options) {
  metadata.Set(kConfiguredSettingsItem, EncodeSettings(options));
}

std::optional<keyspace::KeyspaceOptions> RecordedSettings(const Metadata& metadata) {
  const Metadata::Text text = metadata.Find(kConfiguredSettingsItem);
  return text != nullptr ? DecodeSettings(*text) : std::nullopt;
}

bool HoldsOnlyConfiguration(const Metadata& metadata) {
  const Metadata::Text listed = metadata.Find(acl::kNamesInFile);
  const std::string users = (listed != nullptr ? *listed : std::string()) + " ";
  return std::ranges::all_of(metadata.Freeze(), [&users](const auto& item) {
    const std::string& name = item.first;
    if (name.starts_with(acl::kUserItems)) {
      const std::string user = name.substr(acl::kUserItems.size());
      // A configuration that lacks the default user implies an open one.
      return users.find(" " + user + " ") != std::string::npos ||
             (user == acl::kDefaultUser && *item.second == acl::EncodeUser(acl::OpenUser()));
    }
    return name == kConfiguredSettingsItem || name == acl::kNamesInFile ||
           name == acl::kPasswordFileItem || name == acl::kFileRecordItem;
  });
}

bool IsSharedChange(const std::vector<std::string>& args) {
  static constexpr std::string_view kChanges[] = {acl::kSetUserCommand,
                                                  acl::kDeleteUsersCommand,
                                                  acl::kReplaceUsersCommand,
                                                  acl::kKnownFileCommand,
                                                  acl::kRecordUsersCommand,
                                                  kConfigCommand,
                                                  kFunctionCommand,
                                                  kIndexCommand,
                                                  kEventsCommand};
  return !args.empty() && std::ranges::count(kChanges, std::string_view(args[0])) != 0 &&
         CommandTable::ArityOk(*CommandTable::Get().FindByName(args[0]), args.size());
}

std::string EncodeUsers(const Metadata& metadata) {
  Metadata::Frozen users;
  const auto add = [&users](std::string_view name, const Metadata::Text& text) {
    users.emplace_back(name, text);
  };
  metadata.ForEach(kSharedVersionItem, add);
  metadata.ForEach(kAllUserItems, add);
  return Metadata::Encode(users);
}

Status InstallEncodedUsers(Metadata& metadata, std::string_view encoded, bool add) {
  Metadata kept;
  KIWI_RETURN_IF_ERROR(kept.Load(encoded));
  const std::vector<SharedUser> users = CaptureUsers(kept);
  if (!std::ranges::all_of(users, &SharedUser::Valid))
    return {StatusCode::kCorruption, "the record of a user is malformed"};
  for (const SharedUser& present : CaptureUsers(metadata)) {
    if (!add && present.name != acl::kDefaultUser && FindSharedUser(users, present.name) == nullptr)
      acl::DeleteUser(metadata, present.name);
  }
  const std::string default_item = std::string(acl::kUserItems).append(acl::kDefaultUser);
  for (const auto& [name, text] : kept.Freeze()) {
    const bool lifts_password = add && name == default_item && metadata.Find(name) != nullptr &&
                                *text == acl::EncodeUser(acl::OpenUser());
    const bool known = name == kSharedVersionItem || name.starts_with(kAllUserItems);
    if (known && !lifts_password && name != acl::kDeletedUsersItem) metadata.Set(name, *text);
  }
  return {};
}

std::vector<std::string> MakeKeepUsersCommand(std::string encoded, bool add) {
  return {std::string(kKeepUsersCommand), std::string(add ? kAddUsers : "replace"),
          std::move(encoded)};
}

std::string EncodeDefinitions(keyspace::Keyspace& keyspace) {
  if (!keyspace.options().settled) return {};
  Definitions definitions{.state = CaptureSharedState(keyspace), .configured = std::nullopt};
  definitions.state.users.clear();
  if (const Metadata::Text text = keyspace.metadata().Find(kConfiguredSettingsItem))
    definitions.configured = *text;
  return kiwi::Encode(definitions);
}

std::vector<std::string> MakeKeepDefinitionsCommand(std::string encoded) {
  return {std::string(kKeepDefinitionsCommand), std::move(encoded)};
}

void CopySharedUsers(Metadata& metadata, Args args) {
  if (args.size() != 3) return;
  if (args[0] == kKeepUsersCommand) (void)KeepUsers(metadata, args);
  uint64_t version = 0;
  if (args[0] != kSharedCopyCommand || !ParseUint64(args[1], &version) ||
      version <= SharedVersion(metadata))
    return;
  if (const auto state = kiwi::Decode<SharedState>(args[2]))
    InstallUsers(metadata, state->users, version);
}

Family SharedStateCommands() { return {Group::kCluster, kSharedStateCommands}; }

bool MayChangeUsers(std::string_view name) {
  constexpr std::string_view kPrefix = "_user";  // The commands of acl::ApplyUsersCommand.
  return name.starts_with('_') && (EqualsIgnoreCase(name.substr(0, kPrefix.size()), kPrefix) ||
                                   name == kKeepUsersCommand || name == kSharedCopyCommand);
}

void ApplyUserChange(Args args, keyspace::Metadata& metadata, uint64_t feature_level) {
  if (!MayChangeUsers(args[0])) return;
  std::string unused;
  resp::ReplyWriter reply(&unused, 2);
  acl::ApplyUsersCommand(metadata, args, reply, feature_level);
  CopySharedUsers(metadata, args);
}

void ApplyUserChange(const std::vector<std::string>& command, keyspace::Metadata& metadata) {
  const std::vector<std::string_view> args(command.begin(), command.end());
  ApplyUserChange(Args(args), metadata, keyspace::kNewestFeatureLevel);
}

}  // namespace kiwi::commands
