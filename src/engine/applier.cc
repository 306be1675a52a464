#include "engine/applier.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "base/clock.h"
#include "base/fields.h"
#include "base/hash.h"
#include "base/log.h"
#include "commands/acl/users.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/handler_call.h"
#include "commands/shared_state.h"
#include "datadir/snapshot_keeper.h"
#include "datadir/state_store.h"
#include "engine/command_kind.h"
#include "engine/internal_write.h"
#include "engine/loop_role.h"
#include "engine/old_records.h"
#include "engine/once.h"
#include "engine/transaction_steps.h"
#include "keyspace/change.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/feature_level.h"
#include "keyspace/growing_lock.h"
#include "keyspace/modified_cells.h"
#include "keyspace/old_rules.h"
#include "keyspace/slot_states.h"
#include "keyspace/uploads.h"
#include "keyspace/write_checksum.h"
#include "raft/core/message.h"
#include "raft/node/entry_codec.h"
#include "raft/node/read_lease.h"

namespace kiwi::engine {

using commands::Args;
using commands::Command;
using commands::CommandTable;
using keyspace::LockMode;
using keyspace::StripeLock;
using resp::ReplyWriter;

namespace {

static_assert(keyspace::kLevelOfVersion12 == raft::kBaseFeatureLevel);
static_assert(keyspace::kLevelOfVersion13 == raft::kFlowFeatureLevel);
static_assert(keyspace::kSlotsPerStripe == raft::ReadLease::kStripeSlots);

constexpr char kExecName[] = "exec";

Status WouldWait() { return {StatusCode::kBusy, {}}; }

// Returns an error message if the write cannot run, or else an empty string. `command` is the
// result of CommandTable::Find. A command above the cluster's feature level counts as unknown,
// because older builds do not have it.
std::string ValidateWrite(const Command* command, Args args, uint64_t feature_level) {
  if (command == nullptr ||
      !(command->Is(commands::kWrite) || command->Is(commands::Special::kPublish)) ||
      command->spec->handler == nullptr || command->spec->feature_level > feature_level) {
    return CommandTable::UnknownCommandError(args);
  }
  return CommandTable::ArityOk(*command, args.size()) ? "" : CommandTable::ArityError(*command);
}

bool IsNumbered(raft::RecordKind kind) {
  return kind == raft::RecordKind::kCommand || kind == raft::RecordKind::kTransaction;
}

// Returns the commands of the reader's current record.
std::vector<Args> CallsOf(const raft::RecordReader& reader) {
  if (reader.kind() == raft::RecordKind::kCommand) return {reader.command().args};
  const raft::TransactionRecord& transaction = reader.transaction();
  std::vector<Args> calls;
  calls.reserve(transaction.command_count);
  for (size_t i = 0; i < transaction.command_count; ++i)
    calls.emplace_back(transaction.commands[i].args);
  return calls;
}

// Lets SLOWLOG show a replayed write that has held up this node. It leaves out fast commands, whose
// replay costs little more than reading the clock would.
class ReplayStopwatch {
 public:
  ReplayStopwatch(Applier::Observer* observer, const Command& command, Args args)
      : observer_(observer), args_(args) {
    if (observer != nullptr && !IsFast(command, args)) timer_.emplace();
  }
  void Stop(std::string_view user) {
    if (timer_) observer_->OnReplayed(args_, user, static_cast<int64_t>(timer_->LapNs()));
  }

 private:
  Applier::Observer* const observer_;
  const Args args_;
  std::optional<LapTimer> timer_;
};

// A record that waits for a reader does not hang.
void AwaitReader(FunctionRef<void()> wait) {
  const ApplyWatch::Suspension suspension;
  wait();
}

// Locks the stripes of a record exclusively. The record may touch `stripes`. If they differ from
// `first`, it runs a script, which locks the others as it touches them. A net loop cannot wait in
// the middle of a script, so it takes all stripes at once, or none.
class RecordLock {
 public:
  RecordLock(keyspace::Keyspace& keyspace, const EventAppender& events, keyspace::StripeSet stripes,
             keyspace::StripeSet first, MayBlock may_block)
      : fixed_(keyspace,
               Grows(stripes, first, may_block) ? keyspace::StripeSet() : events.Widen(stripes),
               LockMode::kExclusive, may_block) {
    if (!Grows(stripes, first, may_block)) [[likely]]
      return;
    first.Merge(keyspace.event_rules().stripes());
    growing_.emplace(keyspace, first, AwaitReader);
  }
  bool held() const { return fixed_.held(); }

 private:
  static bool Grows(keyspace::StripeSet stripes, keyspace::StripeSet first, MayBlock may_block) {
    return stripes.bits() != first.bits() && may_block == MayBlock::kYes;
  }

  const StripeLock fixed_;
  std::optional<keyspace::GrowingLock> growing_;
};

// Returns true if the server logged the reader's current record for its own use.
bool IsInternalRecord(const raft::RecordReader& reader) {
  if (reader.kind() != raft::RecordKind::kCommand) return false;
  const Command* const command =
      CommandTable::Get().Find(commands::InnerArgs(reader.command().args));
  return command != nullptr && command->Is(commands::kInternal) && !command->Is(commands::kScript);
}

// Saves most records the lookup in IsInternalRecord.
bool IsClientsRecord(const raft::RecordReader& reader) {
  const Args args = reader.command().args;
  return reader.kind() != raft::RecordKind::kCommand || args.empty() || !args[0].starts_with('_') ||
         !IsInternalRecord(reader);
}

// Does for the writes of a record what Transaction::IsShort does for a client's transaction.
bool AreShort(keyspace::Keyspace& keyspace, const keyspace::AccessContext& access,
              std::span<const TransactionStep> steps) {
  const auto is_fast = [](const TransactionStep& step) {
    return step.write == nullptr || IsFast(*step.write, step.args);
  };
  const auto is_short = [&](const TransactionStep& step) {
    return step.write != nullptr &&
           IsShortStep(keyspace, *step.write, step.args, static_cast<int>(step.db), access);
  };
  return std::ranges::all_of(steps, is_fast) || std::ranges::all_of(steps, is_short);
}

bool DigestMatches(const raft::Guard& guard, uint64_t user_digest, uint64_t slots_version) {
  return guard.digest == GuardDigest(user_digest, slots_version) ||
         guard.digest == GuardDigest(user_digest, 0);
}

}  // namespace

uint64_t CountRecords(std::string_view records) {
  uint64_t count = 0;
  for (raft::RecordReader reader; reader.Next(&records);) count += IsNumbered(reader.kind());
  return count;
}

bool GuardHolds(const raft::Guard& guard, const keyspace::Metadata& metadata,
                uint64_t slots_version) {
  return DigestMatches(guard, acl::UserDigest(metadata, guard.user), slots_version);
}

Applier::Applier(keyspace::Keyspace* keyspace, keyspace::Checkpointer* checkpointer,
                 datadir::SnapshotKeeper* snapshots, const raft::EntryTime& clock)
    : keyspace_(keyspace), checkpointer_(checkpointer), snapshots_(snapshots), clock_(clock) {
  RefreshBans();
}

void Applier::Connect(Observer* observer, OnPoisonSkip on_poison_skip) {
  observer_ = observer;
  pacer_.SetStopping(observer->stopping());
  on_poison_skip_ = std::move(on_poison_skip);
}

Status Applier::Apply(const raft::Entry& entry, std::span<raft::Proposal* const> local,
                      MayBlock may_block) {
  if (may_block == MayBlock::kNo && watch_.WillSync(entry)) [[unlikely]]
    return WouldWait();
  may_block_ = may_block;
  KIWI_RETURN_IF_ERROR(pacer_.BeforeEntry(may_block));
  std::string_view records = entry.bytes();
  raft::Envelope envelope;
  KIWI_RETURN_IF_ERROR(raft::ReadEnvelope(&records, &envelope));
  if (progress_.index != entry.index) {
    if (envelope.time != raft::EntryTime()) AdvanceClock(envelope.time);
    progress_ = {
        .index = entry.index,
        .access = {.now_ms = clock_.now_ms,
                   .unix_offset_ms = clock_.unix_offset_ms,
                   .log_index = entry.index,
                   .feature_level = keyspace::BeginEntryAt(*keyspace_, envelope.feature_level)},
        .seed = envelope.seed};
    RefreshBans();
    if (planting_.load(std::memory_order_relaxed)) [[unlikely]]
      WritePlantedKey();
    progress_.marked = envelope.stripes;
  }
  if (local.empty()) pacer_.BeforeReplay();
  watch_.BeginEntry(entry);
  const Status status =
      ApplyRecords(TranslateRecords(records, access().feature_level, &translated_), local);
  watch_.EndEntry();
  if (status.code() != StatusCode::kBusy) {
    progress_.index = 0;
    RefreshBans();
    keyspace_->checksum().EndEntry(entry.index, entry.term);
  }
  if (observer_ != nullptr) observer_->ServeBlocked(nullptr);
  keyspace_->TellEntryApplied();
  pacer_.AfterEntry();
  if (observer_ != nullptr) observer_->OnApplied();
  return status;
}

// Writes the key for PlantDivergence. If the write would block and this thread must not, it is
// retried at a later entry.
void Applier::WritePlantedKey() {
  const std::string value = std::to_string(node_id_);
  const std::string_view args[] = {"set", "planted-divergence", value};
  const uint64_t ordinal = progress_.ordinal;
  if (!RunUnanswered({.command = *CommandTable::Get().Find(args), .args = args})) return;
  progress_.ordinal = ordinal;
  EndRecord(nullptr);
  planting_ = false;
}

// Advances the replicated clock to `time`. The clock never runs backwards, even if an entry is
// older than its predecessor.
void Applier::AdvanceClock(const raft::EntryTime& time) {
  clock_ = {.now_ms = std::max(clock_.now_ms, time.now_ms), .unix_offset_ms = time.unix_offset_ms};
}

Status Applier::ApplyRecords(std::string_view records, std::span<raft::Proposal* const> local) {
  if (local.empty()) return Replay(records);
  for (; progress_.proposals < local.size(); ++progress_.proposals) {
    raft::Proposal* const proposal = local[progress_.proposals];
    if (proposal->remote()) {
      KIWI_RETURN_IF_ERROR(Replay(proposal->records()));
      proposal->Release();
    } else if (!ApplyOwn(proposal)) {
      return WouldWait();
    }
    progress_.replayed = 0;
  }
  return {};
}

// A proposal of this node is either a client's Batch or an InternalWrite.
bool Applier::ApplyOwn(raft::Proposal* proposal) {
  if (observer_ != nullptr) observer_->SetOwnRecords(true);
  const bool applied = proposal->has_client()
                           ? observer_->ApplyBatch(*proposal)
                           : ApplyInternal(*static_cast<InternalWrite*>(proposal));
  if (observer_ != nullptr) observer_->SetOwnRecords(false);
  progress_.access.user_limit = {};
  return applied;
}

bool Applier::ApplyInternal(InternalWrite& write) {
  const std::optional<raft::Guard> guard = write.guard();
  if (guard && !GuardHolds(*guard, metadata(), /*slots_version=*/0)) {
    ++progress_.ordinal;
    write.Skipped(acl::UserDigest(metadata(), guard->user));
    return true;
  }
  if (guard) UseWorkLimitOf(guard->user);
  const std::vector<std::string_view> args = write.args();
  const Command* const command = CommandTable::Get().Find(args);
  KIWI_CHECK(command != nullptr, "an internal write that the table does not know");
  if (!pacer_.Fetch(*command, args, write.db())) return false;
  std::string text;
  ReplyWriter reply(&text, 2);
  if (!RunWrite({.command = *command, .args = args, .db = static_cast<uint64_t>(write.db())}, reply,
                nullptr))
    return false;
  EndRecord(nullptr);
  write.Applied(std::move(text), access().log_index);
  return true;
}

uint64_t Applier::DigestOfUser(std::string_view user) {
  const keyspace::Metadata& all = metadata();
  if (last_digest_.metadata_version != all.version() || last_digest_.user != user) [[unlikely]] {
    last_digest_ = {.user = std::string(user),
                    .metadata_version = all.version(),
                    .digest = acl::UserDigest(all, user)};
    last_digest_.limit = WorkLimitOf(user, last_digest_.digest);
  }
  return last_digest_.digest;
}

keyspace::UserWorkLimit Applier::WorkLimitOf(std::string_view user, uint64_t digest) {
  constexpr size_t kCachedMax = 1024;
  if (digest == 0) return {};
  if (work_limits_.size() > kCachedMax) work_limits_.clear();
  const auto [cached, added] = work_limits_.try_emplace(digest);
  if (added) cached->second = acl::UserInMetadata(metadata(), user)->rules.work_limit;
  if (cached->second == 0) return {};
  return {.work = cached->second, .user = Checksum64(user)};
}

// A shard may get a user with a limit from a shard whose feature level is higher than its own.
void Applier::UseWorkLimitOf(std::string_view user) {
  if (Follows(access(), keyspace::old::kNoUserLimits)) return;
  (void)DigestOfUser(user);
  progress_.access.user_limit = last_digest_.limit;
}

bool Applier::Holds(const raft::Guard& guard) {
  UseWorkLimitOf(guard.user);
  return DigestMatches(guard, DigestOfUser(guard.user), keyspace_->slots().version());
}

Status Applier::Replay(std::string_view records) {
  if (progress_.guarded_end != 0) user_timer_.Restart();
  const Status status = ReplayRecords(records);
  if (progress_.guarded_end != 0) user_writes_.ns += user_timer_.LapNs();
  return status;
}

void Applier::BeginUserWrites(const raft::Guard& guard, size_t offset) {
  if (observer_ == nullptr || guard.length == 0) return;
  user_writes_.user = guard.user;
  user_writes_.bytes = guard.length;
  user_writes_.ns = 0;
  user_writes_.for_data = false;
  progress_.guarded_end = offset + guard.length;
  user_timer_.Restart();
}

std::string_view Applier::ReplayedUser() const {
  return progress_.guarded_end != 0 ? user_writes_.user : std::string_view();
}

void Applier::EndUserWritesAt(size_t offset) {
  if (offset != progress_.guarded_end) return;
  progress_.guarded_end = 0;
  user_writes_.ns += user_timer_.LapNs();
  observer_->OnReplayedFor(user_writes_);
}

Status Applier::ReplayRecords(std::string_view all) {
  reader_ = {};
  std::string_view records = all.substr(progress_.replayed);
  size_t not_prefetched = records.size();
  for (;; progress_.replayed = all.size() - records.size()) {
    if (records.size() <= progress_.unguarded) progress_.access.user_limit = {};
    if (records.size() <= not_prefetched) {
      const std::optional<size_t> left = pacer_.LookAhead(records);
      if (!left) return WouldWait();
      not_prefetched = *left;
    }
    const std::string_view rest = records;
    if (!reader_.Next(&records)) return reader_.status();
    if (reader_.kind() == raft::RecordKind::kGuard) {
      const raft::Guard& guard = reader_.guard();
      progress_.unguarded = records.size() - guard.length;
      if (Holds(guard)) {
        BeginUserWrites(guard, all.size() - records.size());
        continue;
      }
      SkipRecords(records.substr(0, guard.length));
      records.remove_prefix(guard.length);
      continue;
    }
    if (reader_.kind() == raft::RecordKind::kOrigin) {
      const raft::Origin& origin = reader_.origin();
      // These records may be a write that this node forwarded to the leader. If not, they are
      // replayed from the log.
      if (progress_.forwarded == nullptr) progress_.forwarded = TakeForwarded(origin);
      if (progress_.forwarded == nullptr) continue;
      if (!ApplyOwn(progress_.forwarded)) return WouldWait();
      progress_.forwarded = nullptr;
      records.remove_prefix(origin.length);
      continue;
    }
    KIWI_RETURN_IF_ERROR(ReplayRecord(rest.substr(0, rest.size() - records.size())));
    user_writes_.for_data = user_writes_.for_data || IsClientsRecord(reader_);
    EndUserWritesAt(all.size() - records.size());
    EndRecord(nullptr);
  }
}

raft::Proposal* Applier::TakeForwarded(const raft::Origin& origin) {
  if (origin.node != node_id_) return nullptr;
  raft::Proposal* const proposal = forwarded_->TakeForwarded(origin.run_id, origin.sequence);
  if (proposal == nullptr || progress_.index >= drop_end_) return proposal;
  // Only a replay drops records.
  proposal->Failed(raft::ProposalError::kUnknown);
  return nullptr;
}

Status Applier::ReplayRecord(std::string_view bytes) {
  const raft::RecordPosition here{.index = progress_.index, .record = progress_.ordinal};
  if (here.index == stop_.index && here >= stop_) [[unlikely]] {
    ++progress_.ordinal;
    return {};
  }
  if (poison_skips_.contains(here)) [[unlikely]]
    return SkipPoisonRecord(bytes);
  if (here.index < drop_end_ && !IsInternalRecord(reader_)) [[unlikely]] {
    ++progress_.ordinal;
    return {};
  }
  if (reader_.kind() == raft::RecordKind::kTransaction)
    return ReplayTransaction(reader_.transaction(), bytes);
  const raft::CommandRecord& record = reader_.command();
  const Command* const command = FindWrite(record);
  if (command == nullptr) {
    ++progress_.ordinal;
    return {};
  }
  const bool pops = record.waiter.id != 0 && observer_ != nullptr &&
                    command->Is(commands::kBlocking) &&
                    commands::HasDatabase(*keyspace_, record.db);
  ReplayStopwatch stopwatch(observer_, *command, record.args);
  const auto key = HashFirstKey(*command, record.args, keyspace_->hash_seed());
  if (!RunUnanswered({.command = *command,
                      .args = record.args,
                      .db = record.db,
                      .key = key ? &*key : nullptr,
                      .waiter = pops ? &record.waiter : nullptr}))
    return WouldWait();
  stopwatch.Stop(ReplayedUser());
  return {};
}

void Applier::SkipPoison(const raft::PoisonSkip& skip) { poison_skips_[skip.position] = skip; }

// Skips a poison record and bans its call. Also restarts the keyspace checksum, because later
// entries may carry the checksum of a node that did apply the record.
Status Applier::SkipPoisonRecord(std::string_view bytes) {
  const raft::RecordPosition here{.index = progress_.index, .record = progress_.ordinal};
  const std::vector<Args> calls = CallsOf(reader_);
  {
    const StripeLock lock(*keyspace_, keyspace::StripeSet::All(), LockMode::kExclusive, may_block_);
    if (!lock.held()) return WouldWait();
    commands::Bans bans(metadata().Find(commands::kBansItem));
    bans.Add(here.ToString(), calls);
    keyspace_->metadata().Set(commands::kBansItem, Encode(bans));
    keyspace_->checksum().Restart(here.index);
  }
  RefreshBans();
  drop_end_ = std::max(drop_end_, poison_skips_.at(here).drop_end);
  poison_skips_.erase(here);
  ++progress_.ordinal;
  const std::string name = commands::NameOfRecord(calls);
  KIWI_LOG(kError, "skipped a poison record and banned its call position={} command={}",
           here.ToString(), name);
  if (here.index < drop_end_)
    KIWI_LOG(kWarn, "dropping the unacknowledged writes after it before_index={}", drop_end_);
  if (on_poison_skip_) on_poison_skip_(here, name, bytes);
  return {};
}

raft::RecordSummary Applier::Summarize(const raft::Entry& entry, uint64_t record) const {
  std::string_view in = entry.bytes();
  raft::Envelope envelope;
  if (!raft::ReadEnvelope(&in, &envelope).ok()) in = {};
  std::string translated;
  in = TranslateForInspection(in, envelope.feature_level, &translated);
  for (raft::RecordReader reader; reader.Next(&in);) {
    if (!IsNumbered(reader.kind()) || record-- != 0) continue;
    return {.command = commands::NameOfRecord(CallsOf(reader)),
            .internal = IsInternalRecord(reader)};
  }
  return {.command = "unknown", .internal = true};
}

// Reloads the bans from the keyspace. All nodes do so at the same log positions, so they refuse the
// same calls.
void Applier::RefreshBans() {
  if (std::exchange(bans_version_, metadata().version()) == metadata().version()) [[likely]]
    return;
  keyspace::Metadata::Text text = metadata().Find(commands::kBansItem);
  bans_ = commands::Bans(text);
  MutexLock lock(bans_mu_);
  published_bans_ = std::move(text);
}

commands::Bans Applier::bans() const {
  MutexLock lock(bans_mu_);
  return commands::Bans(published_bans_);
}

ReplyWriter Applier::DiscardedReply() {
  discarded_replies_.clear();
  ReplyWriter reply(&discarded_replies_, 2);
  reply.set_limit(kMaxBytesAtOnce);
  reply.DiscardAfter(kMaxBytesAtOnce);
  return reply;
}

Status Applier::ReplayTransaction(const raft::TransactionRecord& record, std::string_view bytes) {
  keyspace::StripeSet stripes;
  keyspace::StripeSet first;
  std::vector<TransactionStep> steps;
  steps.reserve(record.command_count);
  for (size_t i = 0; i < record.command_count; ++i) {
    const raft::CommandRecord& logged = record.commands[i];
    const Command* const write = FindWrite(logged);
    steps.push_back({.logged = true,
                     .write = write,
                     .args = logged.args,
                     .db = static_cast<int64_t>(logged.db)});
    if (write == nullptr) continue;
    const keyspace::StripeSet own = CommandTable::Stripes(*write, logged.args);
    stripes.Merge(own);
    first.Merge(FirstStripes(*write, logged.args, own));
  }
  if (may_block_ == MayBlock::kNo && !AreShort(*keyspace_, access(), steps)) return WouldWait();
  for (const raft::WatchedKey& watch : record.watches.keys) first.AddKey(watch.key);
  stripes.Merge(first);
  const auto visit = [&](size_t i, const auto& run_write) {
    if (steps[i].write == nullptr) return true;
    ReplyWriter reply = DiscardedReply();
    ReplayStopwatch stopwatch(observer_, *steps[i].write, steps[i].args);
    run_write(reply, &unread_, /*client_id=*/0);
    stopwatch.Stop(ReplayedUser());
    return true;
  };
  const auto run = [&](uint64_t seed, std::string_view refusal) {
    if (refusal.empty() &&
        CheckTransaction(*keyspace_, access(), record.watches, steps) == TransactionVerdict::kRun)
      RunTransaction(*keyspace_, access(), seed, stripes, steps, visit);
  };
  return RunTransactionRecord(
             stripes, first, [bytes] { return std::string(bytes); }, run)
             ? Status()
             : WouldWait();
}

bool Applier::RunTransactionRecord(keyspace::StripeSet stripes, keyspace::StripeSet first,
                                   FunctionRef<std::string()> record,
                                   FunctionRef<void(uint64_t, std::string_view)> run) {
  KIWI_DCHECK(IsMarked(stripes), "a transaction locks a stripe that its entry has not marked");
  if (pacer_.MustLeave()) return false;
  const RecordLock lock(*keyspace_, events_, stripes, first, may_block_);
  if (!lock.held()) return false;
  std::string refusal;
  if (!bans_.empty()) [[unlikely]] {
    const std::string bytes = record();
    std::string_view in = bytes;
    raft::RecordReader reader;
    KIWI_CHECK(reader.Next(&in), "a transaction does not decode");
    refusal = bans_.Refusal(CallsOf(reader));
  }
  // The transaction uses up an ordinal even if it aborts.
  const uint64_t ordinal = progress_.ordinal++;
  watch_.BeginRecord(ordinal, kExecName);
  events_.Around(stripes, access(), [&] { run(CommandSeed(progress_.seed, ordinal), refusal); });
  watch_.EndRecord();
  return true;
}

// Validates against the entry's feature level, so that nodes with different builds skip the same
// commands.
const Command* Applier::FindWrite(const raft::CommandRecord& record) const {
  const Command* const command = CommandTable::Get().Find(record.args);
  const std::string why = ValidateWrite(command, record.args, access().feature_level);
  if (why.empty()) return command;
  KIWI_LOG(kWarn, "command in the log has no effect index={} error=\"{}\"", progress_.index, why);
  return nullptr;
}

bool Applier::FindSlots(raft::ArgSpan args, std::vector<uint16_t>* slots) const {
  const Command* const command = CommandTable::Get().Find(args);
  return command != nullptr && AppendKeySlots(*command, args, slots);
}

Status Applier::CheckForwarded(const raft::RecordReader& record, uint64_t feature_level) const {
  const auto check = [&](const raft::CommandRecord& c, commands::Flags excluded) -> Status {
    const Command* const command = CommandTable::Get().Find(c.args);
    std::string why = ValidateWrite(command, c.args, feature_level);
    if (why.empty() && command->Is(excluded) && !command->Is(commands::kScript) &&
        !command->Is(commands::Special::kSettings))
      why = "ERR Command not allowed inside a transaction";
    if (why.empty() && !commands::HasDatabase(*keyspace_, c.db)) why = commands::kDbOutOfRange;
    return why.empty() ? Status() : Status(StatusCode::kInvalidArgument, std::move(why));
  };
  if (record.kind() == raft::RecordKind::kCommand) return check(record.command(), 0);
  const raft::TransactionRecord& transaction = record.transaction();
  for (const raft::WatchedKey& watch : transaction.watches.keys) {
    // Only translated records (old_records.h) have an index for each key.
    if (watch.since != 0) return {StatusCode::kInvalidArgument, "ERR malformed watched key"};
    if (!commands::HasDatabase(*keyspace_, watch.db)) {
      return {StatusCode::kInvalidArgument, std::string(commands::kDbOutOfRange)};
    }
  }
  for (size_t i = 0; i < transaction.command_count; ++i) {
    KIWI_RETURN_IF_ERROR(check(transaction.commands[i], commands::kNoMulti | commands::kInternal));
  }
  return {};
}

bool Applier::RunUnanswered(const Write& write) {
  ReplyWriter reply = DiscardedReply();
  return RunWrite(write, reply, &unread_);
}

bool Applier::RunWrite(const Write& write, ReplyWriter& reply, commands::DeferredReply* deferred) {
  const Command& command = write.command;
  const Args args = write.args;
  if (pacer_.MustLeave()) return false;
  if (command.Is(commands::Special::kPublish) && may_block_ == MayBlock::kNo &&
      observer_ != nullptr && observer_->FansOut(command, args)) [[unlikely]]
    return false;
  const keyspace::StripeSet stripes = StripesOfCall(command, args, write.key);
  KIWI_DCHECK(IsMarked(stripes), "a write locks a stripe that its entry has not marked");
  const RecordLock lock(
      *keyspace_, events_, stripes,
      may_block_ == MayBlock::kYes ? FirstStripes(command, args, stripes) : stripes, may_block_);
  if (!lock.held()) return false;
  const uint64_t ordinal = progress_.ordinal++;
  progress_.access.hashed_key = write.key;
  const size_t begin = reply.buffer().size();
  const auto run = [&](Args call) {
    CallHandler(*keyspace_, command,
                {.args = call,
                 .db = static_cast<int64_t>(write.db),
                 .access = access(),
                 .seed = CommandSeed(progress_.seed, ordinal),
                 .client_id = write.client_id,
                 .deferred = deferred},
                reply);
  };
  const std::string refusal = bans_.empty() ? std::string() : bans_.Refusal({&args, 1});
  watch_.BeginRecord(ordinal, command.full_name.c_str());
  if (refusal.empty()) [[likely]] {
    events_.Around(stripes, access(), [&] { run(args); });
  } else if (args[0] == commands::kLoggedOnce) {
    // The call is banned, but still run the ONCE wrapper: if this is a retry, it can be answered
    // from the receipt of the earlier attempt.
    events_.Around(stripes, access(), [&] { run(commands::RefusedOnceArgs(args, refusal)); });
  } else {
    reply.Error(refusal);
  }
  watch_.EndRecord();
  if (write.waiter != nullptr) [[unlikely]] {
    observer_->OnPop(command, args, keyspace::Db(*keyspace_, static_cast<int>(write.db), access()),
                     *write.waiter, write.batch, std::string_view(reply.buffer()).substr(begin));
  }
  progress_.access.hashed_key = nullptr;
  return true;
}

void Applier::EndRecord(raft::Proposal* cause) {
  keyspace_->TellRecordApplied();
  if (observer_ != nullptr) observer_->ServeBlocked(cause);
  pacer_.AfterRecord(progress_.index);
}

bool Applier::BeginCheckpoint(const raft::SnapshotMeta& meta, MayBlock may_block) {
  const StripeLock lock(*keyspace_, keyspace::StripeSet::All(), LockMode::kExclusive, may_block);
  if (!lock.held()) return false;
  checkpointer_->Begin(
      {.applied_index = meta.index, .host = datadir::EncodeCheckpointHost({meta, clock_})});
  return true;
}

Status Applier::RunCheckpoint(const raft::CheckpointPace& pace) { return checkpointer_->Run(pace); }

void Applier::DropCheckpoint() {
  (void)snapshots_->store()->files().Remove(keyspace::kCheckpointName);
}

Result<std::unique_ptr<raft::SnapshotReader>> Applier::OpenSnapshot(size_t chunk_bytes) {
  if (snapshots_->disputed()) {
    return Status(StatusCode::kUnavailable, "no majority confirms the data of this node");
  }
  return snapshots_->OpenSnapshot(chunk_bytes);
}

Result<std::unique_ptr<raft::SnapshotStage>> Applier::StageSnapshot() {
  return snapshots_->StageSnapshot();
}

Status Applier::InstallSnapshot(raft::SnapshotStage& stage) {
  KIWI_RETURN_IF_ERROR(snapshots_->InstallSnapshot(stage));
  AdvanceClock(stage.clock());
  RefreshBans();
  if (observer_ != nullptr) observer_->ServeBlocked(nullptr);
  keyspace_->TellEntryApplied();
  if (observer_ != nullptr) observer_->OnApplied();
  return {};
}

}  // namespace kiwi::engine
