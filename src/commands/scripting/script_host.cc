#include "commands/scripting/script_host.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <thread>
#include <utility>

#include "base/build.h"
#include "base/clock.h"
#include "base/coding.h"
#include "base/fields.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/numbers.h"
#include "base/random.h"
#include "commands/core/args.h"
#include "commands/core/footprint.h"
#include "commands/core/handler_call.h"
#include "commands/core/pubsub_view.h"
#include "commands/core/renames.h"
#include "commands/core/server_view.h"
#include "commands/scripting/lua/function.h"
#include "keyspace/change.h"
#include "keyspace/defrag_cursor.h"
#include "keyspace/growing_lock.h"
#include "keyspace/json/path.h"
#include "keyspace/metadata.h"
#include "keyspace/old_rules.h"
#include "keyspace/tier/spiller.h"
#include "keyspace/tier/tier.h"
#include "keyspace/write_checksum.h"
#include "keyspace/yielding_read.h"

namespace kiwi::commands {
namespace {

std::atomic<bool> g_allow_all{false};
std::atomic<ScriptHost::Observer> g_observer{nullptr};

constexpr std::string_view kNonLocalKey =
    "ERR Script attempted to access a non local key in a cluster node";

bool IsDeterministic(const Command& command) {
  const Determinism determinism = command.spec->determinism;
  return determinism == Determinism::kIfOnKeys ? command.Is(kWrite | kReadOnly)
                                               : determinism == Determinism::kAlways;
}

// Returns true if every node must run the command, so that the script has to go through the log.
bool MustBeLogged(const Command& command) {
  return command.Is(kWrite) || command.Is(Special::kPublish);
}

bool AddsMemory(const Command& command, const keyspace::AccessContext& access) {
  static constexpr std::string_view kOnceExempt[] = {"json.numincrby", "json.nummultby",
                                                     "ft.aliasadd", "ft.aliasupdate"};
  return command.Is(kDenyOom) && !(Follows(access, keyspace::old::kFewerCommandsGrow) &&
                                   std::ranges::count(kOnceExempt, command.spec->name) != 0);
}

// The result may point into `*older`.
const acl::AclPermissions& RightsFor(const acl::AclUser& user, const Command& command,
                                     const keyspace::AccessContext& access,
                                     std::optional<acl::AclPermissions>* older) {
  if (command.spec->group != Group::kSearch || !Follows(access, keyspace::old::kHarmlessSearch))
    return user.permissions;
  acl::AclUserRules rules = user.rules;
  for (acl::AclSelectorRules& selector : rules.selectors) {
    std::erase_if(selector.commands, [](std::string_view rule) {
      return rule.ends_with("@admin") || rule.ends_with("@dangerous");
    });
  }
  return older->emplace(rules);
}

bool WasUnknown(const Command& command, const keyspace::AccessContext& access) {
  if (!Follows(access, keyspace::old::kFewerCommands)) return false;
  const CommandSpec& spec = *(command.parent == nullptr ? command : *command.parent).spec;
  if (Follows(access, keyspace::old::kNoDocuments) &&
      (spec.group == Group::kJson || spec.group == Group::kSearch || spec.name == "import")) {
    return true;
  }
  static constexpr std::string_view kFirstSearchCommands[] = {
      "ft._list", "ft.create", "ft.dropindex", "ft.info", "ft.search"};
  if (spec.group == Group::kSearch) return std::ranges::count(kFirstSearchCommands, spec.name) == 0;
  return spec.name == "events" || spec.name == "hotkeys";
}

// Returns true for an INFO that asks for the section with the versions. Scripts read them to choose
// their commands, and a script that writes gets only these fields, and the role in which it runs.
bool AsksForVersion(const Command& command, Args args) {
  return command.parent == nullptr && command.spec->name == "info" &&
         (args.size() == 1 || (args.size() == 2 && EqualsIgnoreCase(args[1], "server")));
}
void ReplyVersion(resp::ReplyWriter& reply) {
  static_assert(
      kRedisVersion == "7.4.0" && kValkeyVersion == "9.1.0",
      "scripts see the versions, here and in redis_lib.cc, so a change needs a feature level");
  reply.Verbatim(
      fmt::format("# Server\r\nredis_version:{}\r\nserver_name:{}\r\nvalkey_version:{}\r\n\r\n# "
                  "Replication\r\nrole:master\r\n",
                  kRedisVersion, kServerName, kValkeyVersion));
}

// Returns true for DEBUG SLEEP, which Valkey's test suite calls in a script that writes. An applied
// script has no ServerView with which to run DEBUG, so ScriptHost implements the sleep itself.
bool SleepsForTest(const Command& command, Args args) {
  return command.Is(Special::kDebug) && args.size() == 3 && EqualsIgnoreCase(args[1], "sleep");
}
void SleepForTest(Args args, resp::ReplyWriter& reply) {
  double seconds = 0;
  if (!ParseDouble(args[2], &seconds)) return reply.Error(kNotFloat);
  std::this_thread::sleep_for(std::chrono::duration<double>(std::min(seconds, 1.0)));
  reply.Ok();
}

// Ensures that each script gets a different result from TIME. Returns `unix_us`, increased if
// necessary to exceed the previous script's time, and records the result. Only the applier calls
// this.
int64_t ClaimUniqueTime(keyspace::Metadata& metadata, int64_t unix_us) {
  constexpr std::string_view kScriptTimeItem = "script-time";
  // If the recorded time is ahead of `unix_us` by more than this, the wall clock must have been set
  // back, and TIME follows it.
  constexpr int64_t kLeadUsMax = 1'000'000;
  const keyspace::Metadata::Text last = metadata.Find(kScriptTimeItem);
  int64_t last_us = 0;
  if (last != nullptr && ParseInt64(*last, &last_us) && last_us < unix_us + kLeadUsMax) {
    unix_us = std::max(unix_us, last_us + 1);
  }
  metadata.Set(kScriptTimeItem, std::to_string(unix_us));
  return unix_us;
}

}  // namespace

void ScriptHost::AllowAll(bool on) { g_allow_all.store(on); }
bool ScriptHost::AllowsAll() { return g_allow_all.load(std::memory_order_relaxed); }

void ScriptHost::SetObserver(Observer observer) { g_observer.store(observer); }

std::string ScriptHost::Refusal(const Command& command, Args args, acl::Denied* denied) {
  if (!CommandTable::ArityOk(command, args.size()) || !command.subcommands.empty()) {
    return "ERR Wrong number of args calling command from script";
  }
  const bool allow_all = options_.admission.allow_all && !command.Is(kScript);
  if ((command.Is(kNoScript) && !allow_all) || command.spec->handler == nullptr) {
    return "ERR This Valkey command is not allowed from script";
  }
  if (options_.user != nullptr) {
    std::optional<acl::AclPermissions> older;
    const acl::AclPermissions& rights =
        RightsFor(*options_.user, command, ctx_.db.access(), &older);
    *denied = rights.Check(command, args, db_);
    if (*denied)
      return "ERR ACL failure in script: " + acl::DeniedText(*denied, options_.user->name);
    std::string refusal = rights.CheckOptions(command, args, db_);
    if (!refusal.empty()) return refusal;
  }
  if (MustBeLogged(command) && options_.read_only) {
    return "ERR Write commands are not allowed from read-only scripts.";
  }
  const ScriptAdmission& admission = options_.admission;
  if (command.Is(kWrite) && !admission.write_error.empty())
    return std::string(admission.write_error);
  // Fail with OOM only before the script's first write. Failing later would leave partial writes,
  // which cannot be undone. But admission bounds only what scripts add to the database in which
  // they begin, so any other full database always refuses.
  if (admission.out_of_memory || admission.full_databases != 0) {
    const bool may_fail = !has_written_ && (inner_.target.flags & lua::kAllowOom) == 0;
    const bool adds = AddsMemory(command, ctx_.db.access());
    if (adds && may_fail && admission.out_of_memory)
      return std::string(OutOfMemoryError(admission.limit));
    const int db = ReceivingDatabase(command, args, ctx_.keyspace, db_);
    if ((adds || MovesToDatabase(command)) && (may_fail || db != ctx_.db.index()) &&
        (admission.full_databases & BitOfDatabase(db)) != 0) {
      return DatabaseFullError(db);
    }
  }
  if (!ServesKeys(ctx_.keyspace, command, args)) return std::string(kNonLocalKey);
  if (admission.cluster_mode) {
    if (const std::string_view error = CheckClusterMode(command, args); !error.empty())
      return std::string(error);
  }
  if (!options_.may_write && command.Is(Special::kAccessTime) && ctx_.server != nullptr &&
      ctx_.server->keyspace->SharesAccessTimes()) {
    return "ERR A script cannot ask the other nodes when they last read a key. Send this command "
           "outside of the script";
  }
  if (!options_.may_write || command.Is(Special::kPublish)) return {};
  if (SleepsForTest(command, args)) return {};
  if (AsksForVersion(command, args) && !Follows(ctx_.db, keyspace::old::kRedisVersion72)) return {};
  if (!IsDeterministic(command) || (Follows(ctx_.db, keyspace::old::kNoMemoryEstimates) &&
                                    command.full_name == "memory|usage")) {
    return "ERR This command is not allowed from a script that writes: its answer differs "
           "between nodes";
  }
  return {};
}

std::string_view ScriptHost::CheckClusterMode(const Command& command, Args args) {
  int slot = kNoSlot;
  if (!MergeSlots(command, args, &slot)) return kNonLocalKey;
  if (slot != kNoSlot &&
      (inner_.target.flags & (lua::kUndeclared | lua::kAllowCrossSlotKeys)) == 0) {
    if (slot_ == kNoSlot) slot_ = options_.keys.empty() ? slot : KeySlot(options_.keys[0]);
    if (slot != slot_)
      return "ERR Script attempted to access keys that do not hash to the same slot";
  }
  return ClusterModeError(command, args);
}

bool ScriptHost::Call(Args args, int resp_version, bool uses_reply, std::string* reply_bytes,
                      int64_t* work_left) noexcept {
  uses_reply_ = uses_reply;
  Budget& left = budget();
  left.set_work_left(*work_left);
  resp::ReplyMemory memory;
  const bool logged = ctx_.session == nullptr;
  resp::ReplyWriter reply(reply_bytes, resp_version, logged ? nullptr : &memory);
  // A script whose headroom allows no growth can still read and delete.
  constexpr size_t kReplyBytesMin = 512 << 10;
  reply.set_limit(std::clamp<size_t>(static_cast<size_t>(left.growth_left()),
                                     options_.admission.headroom ? kReplyBytesMin : 0,
                                     lua::Heap::kBytes));
  const bool goes_on = CheckAndRun(args, reply);
  if (reply.refused()) reply.ReplaceRefused(0);
  if (left.overdrawn() || reply.overflowed()) left.Exhaust();
  *work_left = left.work_left();
  return goes_on;
}

const Command* ScriptHost::Find(Args* args) {
  const Command* command = nullptr;
  if (const Renames renames(options_.admission.renames); !renames.empty()) {
    renamed_args_.assign(args->begin(), args->end());
    *args = renamed_args_;
    command = renames.Translate(renamed_args_);
  } else {
    command = CommandTable::Get().Find(*args);
  }
  // Nodes of an earlier version run the same script, and know neither a newer command nor anything
  // in a newer container.
  for (const Command* named = command; named != nullptr; named = named->parent) {
    if (named->spec->feature_level > ctx_.db.access().feature_level) return nullptr;
  }
  return command == nullptr || WasUnknown(*command, ctx_.db.access()) ? nullptr : command;
}

bool ScriptHost::CheckAndRun(Args args, resp::ReplyWriter& reply) {
  const Command* const command = Find(&args);
  if (command == nullptr || command->Is(kInternal)) {
    reply.Error("ERR Unknown command called from script");
    return true;
  }
  acl::Denied denied;
  if (const std::string refusal = Refusal(*command, args, &denied); !refusal.empty()) {
    reply.Error(refusal);
    if (const Observer observer = g_observer.load())
      observer({*command, args, db_, 0, reply.buffer(), true, std::move(denied)});
    return true;
  }
  if (!options_.may_write && MustBeLogged(*command)) {
    if (options_.run != nullptr) return GiveUp(ScriptRun::End::kWrites);
    reply.Error("ERR Write commands are not allowed from read-only scripts.");
    return true;
  }
  if (options_.run != nullptr) {
    if (!IsDeterministic(*command) ||
        (command->spec->group == Group::kJson && std::ranges::any_of(args, json::MayHavePattern)))
      options_.run->deterministic = false;
    const uint64_t held = options_.run->held.bits();
    if (held != ~uint64_t{0} && (StripesInUnit(*command, args).bits() & ~held) != 0) {
      return GiveUp(ScriptRun::End::kOtherKeys);
    }
  }
  has_written_ |= command->Is(kWrite);
  const Observer observer = g_observer.load(std::memory_order_relaxed);
  std::optional<LapTimer> timer;
  if (observer != nullptr) timer.emplace();
  LockAndRun(*command, args, reply);
  if (keyspace::Conflicts(ctx_.db.access())) return GiveUp(ScriptRun::End::kConflict);
  if (timer) observer({*command, args, db_, static_cast<int64_t>(timer->LapNs()), reply.buffer()});
  return true;
}

void ScriptHost::LockAndRun(const Command& command, Args args, resp::ReplyWriter& reply) {
  const keyspace::AccessContext& access = ctx_.db.access();
  LockNextCall(access, command, args);
  if (keyspace::Conflicts(access)) return;
  {
    const keyspace::LoadScope loads(keyspace::LoadScope::Keep::kSome);
    if (command.Is(kWrite) && !Follows(ctx_.db, keyspace::old::kUnmeasuredScripts)) {
      RunMeasured(command, args, reply);
    } else {
      Run(command, args, reply);
    }
  }
  if (access.yielding != nullptr) access.yielding->Pause();
  if (!command.Is(kWrite)) return;
  // No other thread can spill or defragment the stripes that the script holds.
  const keyspace::StripeSet held = keyspace::GrowingLock::HeldOr(keyspace::StripeSet::All());
  if (keyspace::Tier::Get() != nullptr) [[unlikely]]
    (void)ctx_.keyspace.spiller().Relieve(0, held);
  keyspace::InlineDefrag::Of(ctx_.keyspace).AfterWrite(held);
}

lua::Stop ScriptHost::Poll() {
  if (keyspace::YieldingRead* const read = ctx_.db.access().yielding) read->Pause();
  return watched_.Poll();
}

void ScriptHost::Run(const Command& command, Args args, resp::ReplyWriter& reply) {
  const keyspace::AccessContext& access = ctx_.db.access();
  // Charge PUBLISH for memory growth too, because a message stays in memory until all subscribers
  // have read it.
  if (AddsMemory(command, access) || command.Is(Special::kPublish)) {
    const keyspace::Db db(ctx_.keyspace, db_, access);
    if (!budget().Take({.growth = GrowthOfStoredArgs(command, args, db)}))
      return reply.Error(kOverBudget);
  }
  if (command.Is(Special::kSelect)) return Select(args, reply);
  if (command.Is(Special::kTime)) return Time(reply);
  if (command.Is(Special::kPublish)) return Publish(command, args, reply);
  if (ctx_.server == nullptr && SleepsForTest(command, args)) return SleepForTest(args, reply);
  if (options_.may_write && AsksForVersion(command, args)) return ReplyVersion(reply);
  if (command.Is(kWrite)) ctx_.keyspace.checksum().AddScriptWrite(access.log_index, args);
  CallHandler(ctx_.keyspace, command,
              {.args = args,
               .db = db_,
               .access = access,
               .seed = Random(ctx_.seed + ++calls_).Next(),
               .client_id = access.cause == nullptr ? 0 : access.cause->client_id,
               .session = ctx_.session,
               .server = ctx_.server,
               .script = &inner_,
               .budget = &budget()},
              reply);
}

// The use of a database differs between nodes, so only its limit and the logged mask can count.
bool ScriptHost::HasRoomIn(int db, const Command& command, Args args) {
  constexpr uint64_t kDivisorIfFull = 16;
  const bool full = (options_.admission.full_databases & BitOfDatabase(db)) != 0;
  const uint64_t allowed = ctx_.keyspace.LimitOfDatabase(db) / (full ? kDivisorIfFull : 1);
  const uint64_t room = allowed - std::min(allowed, added_bytes_[db]);
  if (std::cmp_greater_equal(room, budget().growth_left())) return true;  // The tighter bound.
  Budget trial = budget();
  trial.set_work_left(INT64_MAX);
  trial.LimitGrowth(room);
  const keyspace::Db selected(ctx_.keyspace, db_, ctx_.db.access());
  return trial.Take({.growth = GrowthOfStoredArgs(command, args, selected)}) &&
         Afford(command, args, selected, &trial);
}

void ScriptHost::RunMeasured(const Command& command, Args args, resp::ReplyWriter& reply) {
  key_positions_.clear();
  if (!CommandTable::KeyPositions(command, args, &key_positions_)) key_positions_.clear();
  const int target_db =
      TargetDatabase(command, args, keyspace::Db(ctx_.keyspace, db_, ctx_.db.access()));
  const bool limited = (ctx_.keyspace.limited_databases() & BitOfDatabase(target_db)) != 0 &&
                       AddsMemory(command, ctx_.db.access());
  if (limited && !HasRoomIn(target_db, command, args))
    return reply.Error(DatabaseFullError(target_db));
  const auto measure = [&] {
    Footprint footprint;
    const keyspace::Object* first = nullptr;  // A target is often a source too.
    for (const int i : key_positions_) {
      const keyspace::Db db(ctx_.keyspace, i == key_positions_.back() ? target_db : db_,
                            ctx_.db.access());
      const keyspace::Object* const object = db.FindNoTouch(args[static_cast<size_t>(i)]);
      if (object != first) footprint.Add(object);
      if (first == nullptr) first = object;
    }
    return footprint;
  };
  const Footprint before = measure();
  const int64_t left = budget().growth_left();
  Run(command, args, reply);
  budget().Spend({.growth = measure().UnpaidSince(before, args, left - budget().growth_left())});
  if (limited && left > budget().growth_left())
    added_bytes_[target_db] += static_cast<uint64_t>(left - budget().growth_left());
  if (!options_.admission.headroom || !command.Is(kDenyOom) || before.chunk_step() == 0) return;
  const std::string_view key = args[static_cast<size_t>(key_positions_.back())];
  budget().SpendOncePerKey(Hash64(key, static_cast<uint64_t>(target_db)), before.chunk_step());
}

void ScriptHost::Publish(const Command& command, Args args, resp::ReplyWriter& reply) {
  const SubscriptionKind kind = PublishedKind(command);
  std::optional<uint64_t> count = 0;
  if (uses_reply_) count = receivers_.Find(kind, args[1], ctx_.keyspace.metadata(), budget());
  if (!count) {
    return reply.Error(
        "ERR The message was not published, because its receivers cannot be counted. Ignore the "
        "reply, or spell out the command and pass the channel in KEYS or ARGV");
  }
  ctx_.keyspace.TellPublished(kind == SubscriptionKind::kShardChannel, args[1], args[2],
                              /*counts=*/false);
  reply.Integer(static_cast<int64_t>(*count));
}

void ScriptHost::Select(Args args, resp::ReplyWriter& reply) {
  keyspace::Db db(ctx_.keyspace, db_, ctx_.db.access());
  Context context{.args = args, .db = db, .keyspace = ctx_.keyspace, .reply = reply};
  int index = 0;
  if (!DbArg(context, args[1], &index)) return;
  db_ = index;
  reply.Ok();
}

void ScriptHost::Time(resp::ReplyWriter& reply) {
  if (unix_us_ == 0) {
    unix_us_ = ctx_.db.access().ToUnixMs(ctx_.db.display_ms()) * 1000;
    if (options_.may_write) unix_us_ = ClaimUniqueTime(ctx_.keyspace.metadata(), unix_us_);
  }
  reply.Array(2);
  reply.BulkInteger(unix_us_ / 1'000'000);
  reply.BulkInteger(unix_us_ % 1'000'000);
}

bool ScriptHost::MayWrite(Args args) {
  const Command* const command = Find(&args);
  return command != nullptr && MustBeLogged(*command);
}

std::optional<bool> ScriptHost::MayCall(Args args) {
  const Command* const command = Find(&args);
  if (command == nullptr || command->Is(kInternal) || !CommandTable::ArityOk(*command, args.size()))
    return std::nullopt;
  if (options_.user == nullptr) return true;
  std::optional<acl::AclPermissions> older;
  return !RightsFor(*options_.user, *command, ctx_.db.access(), &older).Check(*command, args, db_);
}

void ScriptHost::Log(int level, std::string_view text) {
  constexpr size_t kHeldLinesMax = 100;
  log_.emplace_back(level, text);
  if (options_.run == nullptr || log_.size() == kHeldLinesMax) WriteLog();
}

void ScriptHost::WriteLog() {
  for (const auto& [level, text] : log_) {
    if (level <= 1) {
      KIWI_LOG(kDebug, "script: {}", text);
    } else if (level == 2) {
      KIWI_LOG(kInfo, "script: {}", text);
    } else {
      KIWI_LOG(kWarn, "script: {}", text);
    }
  }
  log_.clear();
}

// --- ReceiverCounts ---

namespace {

// An argument longer than this is assumed to be a value rather than a channel name, and is not
// worth matching against every subscribed pattern.
constexpr size_t kChannelBytesMax = 1024;
constexpr SubscriptionKind kPublishedKinds[] = {SubscriptionKind::kChannel,
                                                SubscriptionKind::kShardChannel};
// The first byte of the encoded counts. An empty encoding means that nobody subscribes.
// Only a 0.12 node that had not yet seen its cluster leave level 2 has logged counts without a
// delta.
constexpr char kCountsOnly = '+';
constexpr char kCountsAfterDelta = '*';

}  // namespace

std::string ReceiverCounts::Encode(const PubsubView& pubsub, Args channels,
                                   std::string_view delta) {
  std::string encoded(1, kCountsAfterDelta);
  PutLengthPrefixed(&encoded, delta);
  for (const std::string_view channel : channels) {
    if (channel.size() > kChannelBytesMax) continue;
    for (const SubscriptionKind kind : kPublishedKinds)
      PutVarint(&encoded, pubsub.Receivers(kind, channel));
  }
  return encoded;
}

std::optional<uint64_t> ReceiverCounts::Find(SubscriptionKind kind, std::string_view channel,
                                             const keyspace::Metadata& metadata, Budget& budget) {
  if (encoded_.empty()) return 0;
  if (!std::exchange(decoded_, true)) Decode();
  const auto found = counts_.find({kind, channel});
  if (found != counts_.end()) return found->second;
  if (encoded_.front() == kCountsOnly) return 1;
  if (!delta_) return std::nullopt;
  return delta_->Count(kind, channel, metadata, budget);
}

void ReceiverCounts::Decode() {
  std::string_view in = encoded_.substr(1);
  if (std::string_view delta;
      encoded_.front() == kCountsAfterDelta && GetLengthPrefixed(&in, &delta))
    delta_ = kiwi::Decode<SubscriberDelta>(delta);
  for (const std::string_view channel : channels_) {
    if (channel.size() > kChannelBytesMax) continue;
    for (const SubscriptionKind kind : kPublishedKinds) {
      uint64_t count = 0;
      if (!GetVarint(&in, &count)) return;
      counts_.insert({{kind, channel}, count});
    }
  }
}

}  // namespace kiwi::commands
