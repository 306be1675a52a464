#include "request/applier.h"

#include <algorithm>
#include <chrono>
#include <optional>
#include <thread>
#include <utility>

#include "base/clock.h"
#include "base/fields.h"
#include "base/log.h"
#include "base/memory_usage.h"
#include "base/process.h"
#include "base/trace.h"
#include "clients/pubsub/pubsub.h"
#include "commands/acl/users.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/handler_call.h"
#include "commands/core/runaways.h"
#include "commands/shared_state.h"
#include "datadir/snapshot_keeper.h"
#include "datadir/state_store.h"
#include "keyspace/change.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/feature_level.h"
#include "keyspace/prefetch.h"
#include "keyspace/slot_states.h"
#include "keyspace/tier/spiller.h"
#include "keyspace/uploads.h"
#include "keyspace/write_checksum.h"
#include "raft/core/confchange.h"
#include "raft/node/entry_codec.h"
#include "raft/node/read_lease.h"
#include "raft/node/replay_cost.h"
#include "request/batch.h"
#include "request/batch_runner.h"
#include "request/blocking.h"
#include "request/command_kind.h"
#include "request/fetcher.h"
#include "request/internal_write.h"
#include "request/once.h"
#include "request/request_path.h"
#include "request/session_state.h"
#include "request/thread_state.h"
#include "request/transaction_steps.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using commands::CommandTable;
using keyspace::LockMode;
using keyspace::StripeLock;
using resp::ReplyWriter;

namespace {

static_assert(keyspace::kNewestFeatureLevel >= raft::kBaseFeatureLevel);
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
  ReplayStopwatch(const RequestPath* path, const Command& command, Args args)
      : path_(path != nullptr && !IsFast(command, args) ? path : nullptr),
        args_(args),
        begun_(path_ != nullptr ? Ticks::Now() : 0) {}
  void Stop() const {
    if (path_ == nullptr) return;
    path_->recorder.NoteReplayed(args_, static_cast<int64_t>(Ticks::ToNs(begun_, Ticks::Now())));
  }

 private:
  const RequestPath* const path_;
  const Args args_;
  const uint64_t begun_;
};

// Returns true if the server logged the reader's current record for its own use.
bool IsInternalRecord(const raft::RecordReader& reader) {
  if (reader.kind() != raft::RecordKind::kCommand) return false;
  const Command* const command =
      CommandTable::Get().Find(commands::InnerArgs(reader.command().args));
  return command != nullptr && command->Is(commands::kInternal) && !command->Is(commands::kScript);
}

bool DigestMatches(const raft::Guard& guard, uint64_t user_digest, uint64_t slots_version) {
  return guard.digest == GuardDigest(user_digest, slots_version) ||
         guard.digest == GuardDigest(user_digest, 0);
}

// Kept out of line, so that the usual record, which wakes nobody, pays only for a check.
[[gnu::noinline]] void RunServable(BlockedClients& blocked, int64_t now_ms, BatchRunner& runner,
                                   Batch* cause) {
  for (Batch* const woken : blocked.TakeServable(now_ms)) runner.RunWoken(*woken, cause);
}

}  // namespace

uint64_t CountRecords(std::string_view records) {
  uint64_t count = 0;
  for (raft::RecordReader reader; reader.Next(&records);) count += IsNumbered(reader.kind());
  return count;
}

bool GuardHolds(const raft::Guard& guard, const keyspace::Records& records,
                uint64_t slots_version) {
  return DigestMatches(guard, acl::UserDigest(records, guard.user), slots_version);
}

Applier::Applier(keyspace::Keyspace* keyspace, keyspace::Checkpointer* checkpointer,
                 datadir::SnapshotKeeper* snapshots, const raft::EntryTime& clock)
    : keyspace_(keyspace), checkpointer_(checkpointer), snapshots_(snapshots), clock_(clock) {
  RefreshBans();
}

Applier::~Applier() = default;

void Applier::Connect(RequestPath* path, OnPoisonSkip on_poison_skip) {
  path_ = path;
  runner_ = std::make_unique<BatchRunner>(path);
  on_poison_skip_ = std::move(on_poison_skip);
}

Status Applier::Apply(const raft::Entry& entry, std::span<raft::Proposal* const> local,
                      MayBlock may_block) {
  if (may_block == MayBlock::kNo && watch_.WillSync(entry)) [[unlikely]]
    return WouldWait();
  may_block_ = may_block;
  if (tier_ != nullptr) [[unlikely]]
    KIWI_RETURN_IF_ERROR(AwaitTier());
  std::string_view records = entry.bytes();
  raft::Envelope envelope;
  KIWI_RETURN_IF_ERROR(raft::ReadEnvelope(&records, &envelope));
  if (progress_.index != entry.index) {
    if (envelope.feature_level < raft::kBaseFeatureLevel) [[unlikely]]
      return raft::CheckNotOutdated(envelope.feature_level);
    if (envelope.time != raft::EntryTime()) AdvanceClock(envelope.time);
    progress_ = {.index = entry.index,
                 .position = {.access = {.now_ms = clock_.now_ms,
                                         .unix_offset_ms = clock_.unix_offset_ms,
                                         .log_index = entry.index,
                                         .feature_level = envelope.feature_level},
                              .seed = envelope.seed}};
    RefreshBans();
    if (planting_.load(std::memory_order_relaxed)) [[unlikely]]
      WritePlantedKey();
    progress_.marked = envelope.stripes;
  }
  if (local.empty()) ReturnFreedMemory();
  watch_.BeginEntry(entry);
  const Status status = ApplyRecords(records, local);
  watch_.EndEntry();
  if (status.code() != StatusCode::kBusy) {
    progress_.index = 0;
    RefreshBans();
    keyspace_->checksum().EndEntry(entry.index, entry.term);
  }
  ServeBlocked(nullptr);
  keyspace_->TellEntryApplied();
  if (tier_ != nullptr && tier_->options().mode != keyspace::SpillMode::kIdlest) [[unlikely]]
    keyspace_->spiller().SpillAll();
  // Wake the receivers of push messages now, unless this thread is a net loop, which does so at the
  // end of its iteration.
  if (CurrentLoop() == nullptr) connection::PushQueue::Wake();
  return status;
}

Status Applier::AwaitTier() {
  KeepWithinTier();
  if (!tier_->store().failed()) return {};
  if (may_block_ == MayBlock::kNo) return WouldWait();
  if (path_ == nullptr) return keyspace_->spiller().Relieve();
  runtime::System()
      .Never(path_->node.runtime().stopping())
      .Poll([this] { return keyspace_->spiller().Relieve().ok(); }, {100ms, 100ms});
  return {};
}

// Whoever adds memory spills, if the background thread has fallen behind.
void Applier::KeepWithinTier() {
  keyspace::Spiller& spiller = keyspace_->spiller();
  spiller_falls_behind_ = spiller.Exceeds(tier_->options().memory_bytes);
  if (spiller_falls_behind_ && may_block_ == MayBlock::kYes) (void)spiller.Relieve();
}

// A write was admitted when the memory of earlier ones had gone back to the kernel. A replay lacks
// those pauses, so in a small container it purges whenever the size of the data has changed much.
void Applier::ReturnFreedMemory() {
  constexpr int kWaitMsMax = 100;
  if (keyspace_->Get(&keyspace::KeyspaceOptions::apply_growth_limit) == 0) return;
  static const uint64_t limit = memory::LimitBytes();
  const uint64_t bytes = tier_ == nullptr ? keyspace_->memory_bytes() : keyspace_->resident_bytes();
  if (std::max(bytes, data_bytes_at_purge_) - std::min(bytes, data_bytes_at_purge_) < limit / 64)
    return;
  if (memory::ResidentBytes() > limit / 2) {
    for (int ms = 0; ms < kWaitMsMax && keyspace_->pending_frees() != 0; ++ms) {
      if (may_block_ == MayBlock::kNo) return;
      std::this_thread::sleep_for(std::chrono::milliseconds(1));
    }
    ReleaseFreeMemory();
  }
  data_bytes_at_purge_ = bytes;
}

// Writes the key for PlantDivergence. If the write would block and this thread must not, it is
// retried at a later entry.
void Applier::WritePlantedKey() {
  const std::string value = std::to_string(node_id_);
  const std::string_view args[] = {"set", "planted-divergence", value};
  ApplyPosition position = progress_.position;
  discarded_replies_.clear();
  ReplyWriter reply(&discarded_replies_, 2);
  if (!RunWrite(position, *CommandTable::Get().Find(args), args, 0, reply, &unread_)) return;
  EndRecord(nullptr);
  planting_ = false;
}

// Advances the replicated clock to `time`. The clock never runs backwards, even if an entry is
// older than its predecessor.
void Applier::AdvanceClock(const raft::EntryTime& time) {
  clock_ = {.now_ms = std::max(clock_.now_ms, time.now_ms), .unix_offset_ms = time.unix_offset_ms};
}

Status Applier::ApplyRecords(std::string_view records, std::span<raft::Proposal* const> local) {
  ApplyPosition& position = progress_.position;
  if (local.empty()) return Replay(position, records);
  for (; progress_.proposals < local.size(); ++progress_.proposals) {
    raft::Proposal* const proposal = local[progress_.proposals];
    if (proposal->remote()) {
      KIWI_RETURN_IF_ERROR(Replay(position, proposal->records()));
      proposal->Release();
    } else if (!ApplyOwn(position, proposal)) {
      return WouldWait();
    }
    progress_.replayed = 0;
  }
  return {};
}

// A proposal of this node is either a client's Batch or an InternalWrite.
bool Applier::ApplyOwn(ApplyPosition& position, raft::Proposal* proposal) {
  if (path_ != nullptr) path_->pubsub.SetOwnRecords(true);
  const bool applied = proposal->has_client()
                           ? ApplyBatch(position, *static_cast<Batch*>(proposal))
                           : ApplyInternal(position, *static_cast<InternalWrite*>(proposal));
  if (path_ != nullptr) path_->pubsub.SetOwnRecords(false);
  return applied;
}

bool Applier::ApplyInternal(ApplyPosition& position, InternalWrite& write) {
  if (const std::optional<raft::Guard> guard = write.guard();
      guard && !GuardHolds(*guard, records(), /*slots_version=*/0)) {
    ++position.ordinal;
    write.Skipped(acl::UserDigest(records(), guard->user));
    return true;
  }
  const std::vector<std::string_view> args(write.args().begin(), write.args().end());
  const Command* const command = CommandTable::Get().Find(args);
  KIWI_CHECK(command != nullptr, "an internal write that the table does not know");
  if (tier_ != nullptr) [[unlikely]] {
    CallFetch fetch(keyspace_, may_block_);
    fetch.AddCall(command, args, write.db());
    if (!fetch.Run()) return false;
  }
  std::string text;
  ReplyWriter reply(&text, 2);
  if (!RunWrite(position, *command, args, static_cast<uint64_t>(write.db()), reply, nullptr))
    return false;
  EndRecord(nullptr);
  write.Applied(std::move(text), position.access.log_index);
  return true;
}

uint64_t Applier::DigestOfUser(std::string_view user) {
  const keyspace::Records& all = records();
  if (last_digest_.records_version != all.version() || last_digest_.user != user) [[unlikely]] {
    last_digest_ = {.user = std::string(user),
                    .records_version = all.version(),
                    .digest = acl::UserDigest(all, user)};
  }
  return last_digest_.digest;
}

Status Applier::Replay(ApplyPosition& position, std::string_view all) {
  reader_ = {};
  std::string_view records = all.substr(progress_.replayed);
  size_t not_prefetched = records.size();
  for (;; progress_.replayed = all.size() - records.size()) {
    if (records.size() <= not_prefetched) {
      const std::optional<size_t> left = PrefetchRecords(records);
      if (!left) return WouldWait();
      not_prefetched = *left;
    }
    const std::string_view rest = records;
    if (!reader_.Next(&records)) return reader_.status();
    if (reader_.kind() == raft::RecordKind::kGuard) {
      const raft::Guard& guard = reader_.guard();
      if (DigestMatches(guard, DigestOfUser(guard.user), keyspace_->slots().version())) continue;
      position.ordinal += CountRecords(records.substr(0, guard.length));
      records.remove_prefix(guard.length);
      continue;
    }
    if (reader_.kind() == raft::RecordKind::kOrigin) {
      const raft::Origin& origin = reader_.origin();
      // These records may be a write that this node forwarded to the leader. If not, they are
      // replayed from the log.
      if (progress_.forwarded == nullptr) progress_.forwarded = TakeForwarded(origin);
      if (progress_.forwarded == nullptr) continue;
      if (!ApplyOwn(position, progress_.forwarded)) return WouldWait();
      progress_.forwarded = nullptr;
      records.remove_prefix(origin.length);
      continue;
    }
    KIWI_RETURN_IF_ERROR(ReplayRecord(position, rest.substr(0, rest.size() - records.size())));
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

Status Applier::ReplayRecord(ApplyPosition& position, std::string_view bytes) {
  const raft::RecordPosition here{.index = progress_.index, .record = position.ordinal};
  if (here.index == stop_.index && here >= stop_) [[unlikely]] {
    ++position.ordinal;
    return {};
  }
  if (poison_skips_.contains(here)) [[unlikely]]
    return SkipPoisonRecord(position, bytes);
  if (here.index < drop_end_ && !IsInternalRecord(reader_)) [[unlikely]] {
    ++position.ordinal;
    return {};
  }
  if (reader_.kind() == raft::RecordKind::kTransaction)
    return ReplayTransaction(position, reader_.transaction());
  const raft::CommandRecord& record = reader_.command();
  const Command* const command = FindWrite(record);
  if (command == nullptr) {
    ++position.ordinal;
    return {};
  }
  ReplyWriter reply = DiscardedReply();
  const Pop pop{.waiter = record.waiter};
  const bool pops = pop.waiter.id != 0 && path_ != nullptr && command->Is(commands::kBlocking) &&
                    commands::HasDatabase(*keyspace_, record.db);
  const ReplayStopwatch stopwatch(path_, *command, record.args);
  if (!RunWrite(position, *command, record.args, record.db, reply, &unread_, /*client_id=*/0,
                pops ? &pop : nullptr))
    return WouldWait();
  stopwatch.Stop();
  return {};
}

void Applier::SkipPoison(const raft::PoisonSkip& skip) { poison_skips_[skip.position] = skip; }

// Skips a poison record and bans its call. Also restarts the keyspace checksum, because later
// entries may carry the checksum of a node that did apply the record.
Status Applier::SkipPoisonRecord(ApplyPosition& position, std::string_view bytes) {
  const raft::RecordPosition here{.index = progress_.index, .record = position.ordinal};
  const std::vector<Args> calls = CallsOf(reader_);
  {
    const StripeLock lock(*keyspace_, keyspace::StripeSet::All(), LockMode::kExclusive, may_block_);
    if (!lock.held()) return WouldWait();
    commands::Bans bans(records().Find(commands::kBansRecord));
    bans.Add(here.ToString(), calls);
    keyspace_->records().Set(commands::kBansRecord, Encode(bans));
    keyspace_->checksum().Restart(here.index);
  }
  RefreshBans();
  drop_end_ = std::max(drop_end_, poison_skips_.at(here).drop_end);
  poison_skips_.erase(here);
  ++position.ordinal;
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
  keyspace::Records::Text text = records().Find(commands::kBansRecord);
  if (text == bans_text_) [[likely]]
    return;
  bans_ = commands::Bans(text);
  bans_text_ = text;
  MutexLock lock(bans_mu_);
  published_bans_ = std::move(text);
}

commands::Bans Applier::bans() const {
  MutexLock lock(bans_mu_);
  return commands::Bans(published_bans_);
}

std::string Applier::RefuseBanned(const Request& exec) const {
  if (bans_.empty() || !exec.transaction->queue.has_write()) [[likely]]
    return {};
  std::string record;
  exec.transaction->AppendRecord(&record);
  std::string_view in = record;
  raft::RecordReader reader;
  KIWI_CHECK(reader.Next(&in), "a transaction does not decode");
  return bans_.Refusal(CallsOf(reader));
}

ReplyWriter Applier::DiscardedReply() {
  discarded_replies_.clear();
  ReplyWriter reply(&discarded_replies_, 2);
  reply.set_limit(kMaxBytesAtOnce);
  reply.DiscardAfter(kMaxBytesAtOnce);
  return reply;
}

// Prefetches the keys of the first few records. Returns the size in bytes of the records that were
// not prefetched.
std::optional<size_t> Applier::PrefetchRecords(std::string_view records) {
  // Prefetch takes no locks, so it must not run beside the spiller.
  if (tier_ != nullptr) [[unlikely]]
    return FetchRecords(records);
  keyspace::Prefetch prefetch(*keyspace_);
  while (!prefetch.full() && ahead_.Next(&records)) {
    const raft::CommandRecord& record = ahead_.command();
    // Nearly all writes have their first key in args[1]. Prefetching a non-key is harmless.
    if (ahead_.kind() != raft::RecordKind::kCommand || record.args.size() < 2) continue;
    if (commands::HasDatabase(*keyspace_, record.db))
      prefetch.Add(static_cast<int>(record.db), record.args[1]);
  }
  prefetch.Run();
  return records.size();
}

std::optional<size_t> Applier::FetchRecords(std::string_view records) {
  CallFetch fetch(keyspace_, may_block_);
  const auto add = [&fetch](const raft::CommandRecord& record) {
    fetch.AddCall(CommandTable::Get().Find(record.args), record.args,
                  static_cast<int64_t>(record.db));
  };
  for (size_t count = 0; count < kMaxBatchRequests && !fetch.full() && ahead_.Next(&records);
       ++count) {
    if (ahead_.kind() == raft::RecordKind::kCommand) add(ahead_.command());
    if (ahead_.kind() != raft::RecordKind::kTransaction) continue;
    const raft::TransactionRecord& transaction = ahead_.transaction();
    for (size_t i = 0; i < transaction.command_count; ++i) add(transaction.commands[i]);
  }
  return fetch.Run() ? std::optional(records.size()) : std::nullopt;
}

Status Applier::ReplayTransaction(ApplyPosition& position, const raft::TransactionRecord& record) {
  keyspace::StripeSet stripes;
  std::vector<TransactionStep> steps;
  steps.reserve(record.command_count);
  for (size_t i = 0; i < record.command_count; ++i) {
    const raft::CommandRecord& logged = record.commands[i];
    const Command* const write = FindWrite(logged);
    steps.push_back({.logged = true,
                     .write = write,
                     .args = logged.args,
                     .db = static_cast<int64_t>(logged.db)});
    if (write != nullptr) stripes.Merge(CommandTable::Stripes(*write, logged.args));
  }
  for (const raft::WatchedKey& watch : record.watches.keys) stripes.AddKey(watch.key);
  KIWI_DCHECK(IsMarked(stripes), "a transaction locks a stripe that its entry has not marked");
  if (MustLeave()) return WouldWait();
  const StripeLock lock(*keyspace_, events_.Widen(stripes), LockMode::kExclusive, may_block_);
  if (!lock.held()) return WouldWait();
  // The transaction uses up an ordinal even if it aborts.
  const uint64_t ordinal = position.ordinal++;
  const uint64_t seed = CommandSeed(position.seed, ordinal);
  if (!bans_.empty() && !bans_.Refusal(CallsOf(reader_)).empty()) return {};
  watch_.BeginRecord(ordinal, kExecName);
  if (CheckTransaction(*keyspace_, position.access, record.watches, steps) ==
      TransactionVerdict::kRun) {
    const auto visit = [&](size_t i, const auto& run_write) {
      if (steps[i].write == nullptr) return true;
      ReplyWriter reply = DiscardedReply();
      const ReplayStopwatch stopwatch(path_, *steps[i].write, steps[i].args);
      run_write(reply, &unread_, /*client_id=*/0);
      stopwatch.Stop();
      return true;
    };
    events_.Around(stripes, position.access, [&] {
      RunTransaction(*keyspace_, position.access, seed, stripes, steps, visit);
    });
  }
  watch_.EndRecord();
  return {};
}

// Validates against the entry's feature level, so that nodes with different builds skip the same
// commands.
const Command* Applier::FindWrite(const raft::CommandRecord& record) const {
  const Command* const command = CommandTable::Get().Find(record.args);
  const std::string why =
      ValidateWrite(command, record.args, progress_.position.access.feature_level);
  if (why.empty()) return command;
  KIWI_LOG(kWarn, "command in the log has no effect index={} error=\"{}\"", progress_.index, why);
  return nullptr;
}

bool Applier::FindSlots(raft::ArgSpan args, std::vector<uint16_t>* slots) const {
  const Command* const command = CommandTable::Get().Find(args);
  return command != nullptr && AppendKeySlots(*command, args, slots);
}

bool Applier::ReserveMemory(uint64_t bytes) { return path_->memory.ReserveForwarded(bytes); }

bool Applier::FreesMemory() const { return path_->memory.evictor().enabled(); }

void Applier::ReleaseMemory(uint64_t bytes) { path_->memory.budget().Return(bytes); }

Status Applier::CheckForwarded(const raft::RecordReader& record, uint64_t feature_level) const {
  const auto check = [&](const raft::CommandRecord& c, uint32_t excluded) -> Status {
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
    if (!commands::HasDatabase(*keyspace_, watch.db)) {
      return {StatusCode::kInvalidArgument, std::string(commands::kDbOutOfRange)};
    }
  }
  for (size_t i = 0; i < transaction.command_count; ++i) {
    KIWI_RETURN_IF_ERROR(check(transaction.commands[i], commands::kNoMulti | commands::kInternal));
  }
  return {};
}

bool Applier::RunWrite(ApplyPosition& position, const Command& command, Args args,
                       uint64_t db_index, ReplyWriter& reply, commands::DeferredReply* deferred,
                       uint64_t client_id, const Pop* pop) {
  if (MustLeave()) return false;
  if (command.Is(commands::Special::kPublish) && may_block_ == MayBlock::kNo && path_ != nullptr &&
      path_->pubsub.FansOut(commands::PublishedKind(command), args[1])) [[unlikely]]
    return false;
  const keyspace::StripeSet stripes = StripesOfCall(command, args, position.access.hashed_key);
  KIWI_DCHECK(IsMarked(stripes), "a write locks a stripe that its entry has not marked");
  const StripeLock lock(*keyspace_, events_.Widen(stripes), LockMode::kExclusive, may_block_);
  if (!lock.held()) return false;
  const uint64_t ordinal = position.ordinal++;
  const size_t begin = reply.buffer().size();
  const auto run = [&](Args call) {
    CallHandler(*keyspace_, command,
                {.args = call,
                 .db = static_cast<int64_t>(db_index),
                 .access = position.access,
                 .seed = CommandSeed(position.seed, ordinal),
                 .client_id = client_id,
                 .deferred = deferred},
                reply);
  };
  const std::string refusal = bans_.empty() ? std::string() : bans_.Refusal({&args, 1});
  watch_.BeginRecord(ordinal, command.full_name.c_str());
  if (refusal.empty()) [[likely]] {
    events_.Around(stripes, position.access, [&] { run(args); });
  } else if (args[0] == commands::kLoggedOnce) {
    // The call is banned, but still run the ONCE wrapper: if this is a retry, it can be answered
    // from the receipt of the earlier attempt.
    events_.Around(stripes, position.access,
                   [&] { run(commands::RefusedOnceArgs(args, refusal)); });
  } else {
    reply.Error(refusal);
  }
  watch_.EndRecord();
  if (pop != nullptr) [[unlikely]] {
    path_->blocking.OnPopApplied(
        {command, args, keyspace::Db(*keyspace_, static_cast<int>(db_index), position.access)},
        pop->waiter, pop->batch, std::string_view(reply.buffer()).substr(begin));
  }
  return true;
}

bool Applier::ApplyBatch(ApplyPosition& position, Batch& batch) {
  const TraceScope trace(batch.trace_id);
  if (PassTimes& times = batch.outcome.times; times.sampled && times.log.committed == 0)
    // No commit time is recorded for a forwarded write, so use the current time.
    times.log.committed = Ticks::Now();
  SessionState& session = batch.session();
  Pass& pass = batch.pass;
  const std::string& user = session.user().name;
  const raft::Guard guard{.user = user,
                          .digest = GuardDigest(pass.user_digest, pass.slots_version)};
  if (!DigestMatches(guard, DigestOfUser(user), keyspace_->slots().version())) [[unlikely]] {
    std::string skipped;
    batch.AppendRecords(&skipped);
    position.ordinal += CountRecords(skipped);
    runner_->OnSkipped(batch, DigestOfUser(user));
    return true;
  }
  if (session.login.provisional() && session.login.Refresh()) session.login.Confirm();
  session.NoteWrite(position.access.log_index);
  pass.timer.Restart();
  std::optional<keyspace::Uploads::Loan> loan;
  if (batch.requests.may_lend_input()) [[unlikely]]
    loan.emplace(*keyspace_).LendInput(batch.requests.ShareInput());
  const uint64_t records_version = last_digest_.records_version;  // DigestOfUser has just read it.
  size_t prefetched = pass.applied;
  for (; pass.applied < pass.next; ++pass.applied) {
    if (pass.applied == prefetched) {
      const std::optional<size_t> end = PrefetchRequests(batch, pass.applied);
      if (!end) return false;
      prefetched = *end;
    }
    if (!ApplyRequest(position, batch, batch.requests[pass.applied])) return false;
    // Passing the batch delays its reply until any woken clients are served. A blocking command
    // that found nothing has no reply yet, so pass null for it.
    EndRecord(pass.found_nothing ? nullptr : &batch);
  }
  if (records().version() != records_version &&
      commands::CountRunaways(records(), progress_.index) != 0)
    ++pass.runaway_passes;
  if (!RemoveKeys(position, batch)) return false;
  runner_->OnApplied(batch);
  return true;
}

void Applier::EndRecord(Batch* cause) {
  keyspace_->TellRecordApplied();
  ServeBlocked(cause);
  if (tier_ != nullptr) [[unlikely]]
    KeepWithinTier();
  defrag_.AfterRecord(may_block_);
  if (may_block_ == MayBlock::kNo) return;
  checkpointer_->GiveWay();
  keyspace::DocumentListener* const indexes = keyspace_->document_listener();
  if (indexes != nullptr && indexes->FallsBehind()) indexes->GiveWay();
}

bool Applier::IndexesFallBehind() const {
  const keyspace::DocumentListener* const indexes = keyspace_->document_listener();
  return indexes != nullptr && indexes->FallsBehind();
}

void Applier::ServeBlocked(Batch* cause) {
  if (path_ == nullptr || !path_->blocked.woken()) [[likely]]
    return;
  RunServable(path_->blocked, clock_.now_ms, *runner_, cause);
}

// Prefetches the keys of the requests from index `first` on. Returns the index of the first request
// that was not prefetched.
std::optional<size_t> Applier::PrefetchRequests(const Batch& batch, size_t first) {
  if (tier_ != nullptr) [[unlikely]]
    return FetchRequests(batch, first);
  // Skip prefetching for a single request, because it would not speed up the lookup. A script is
  // the exception: the prefetch overlaps with the script's startup.
  const Request& head = batch.requests[first];
  const bool is_script = head.state == RequestState::kWrite && head.command->Is(commands::kScript);
  if (batch.pass.next - first == 1 && !is_script) return batch.pass.next;
  keyspace::Prefetch prefetch(*keyspace_);
  uint64_t last_hash = 0;
  size_t i = first;
  for (; i < batch.pass.next && !prefetch.full(); ++i) {
    const Request& request = batch.requests[i];
    if (request.state != RequestState::kWrite && request.state != RequestState::kRead) continue;
    if (batch.IsUploaded(i)) continue;  // A huge element would take long to hash.
    const Args args = batch.ArgsOf(request);
    if (const keyspace::HashedKey* const key = request.hashed_key()) {
      const std::string_view element = ElementHint(*request.command, args);
      // Many pipelines work on a single key.
      if (std::exchange(last_hash, key->hash) == key->hash && element.empty()) continue;
      const uint64_t element_hash = keyspace::Prefetch::HashOfElement(*keyspace_, element);
      prefetch.Add(request.db, key->slot, {.key = key->hash, .element = element_hash});
    } else if (request.command->Is(commands::kScript) && args.size() > 3 && args[2] != "0") {
      prefetch.Add(request.db, args[3]);
    }
  }
  prefetch.Run();
  return i;
}

// The Fetcher has run before the batch was proposed, but values may have been spilled since.
std::optional<size_t> Applier::FetchRequests(const Batch& batch, size_t first) {
  CallFetch fetch(keyspace_, may_block_);
  size_t i = first;
  for (; i < batch.pass.next && !fetch.full(); ++i) {
    const Request& request = batch.requests[i];
    if (request.state == RequestState::kExec) {
      fetch.AddQueue(request.transaction->queue, request.db);
    } else if (request.state != RequestState::kAnswered) {
      fetch.AddCall(request.command, batch.ArgsOf(request), request.db);
    }
  }
  return fetch.Run() ? std::optional(i) : std::nullopt;
}

bool Applier::ApplyRequest(ApplyPosition& position, Batch& batch, Request& request) {
  SessionState& session = batch.session();
  std::string& replies = batch.outcome.replies;
  const size_t begin = replies.size();
  const size_t parts = batch.outcome.deferred.parts();
  ReplyWriter reply = batch.outcome.WriterFor(request);
  if (request.suppressed || session.exceeded_limit() != ClientLimit::kNone) [[unlikely]]
    reply.DiscardAfter(begin + kMaxBytesAtOnce);
  switch (request.state) {
    case RequestState::kAnswered:
      batch.AppendEarlyReply(request);
      return true;
    case RequestState::kWrite:
      if (!ApplyWrite(position, batch, request, reply)) return false;
      break;
    case RequestState::kRead:
      if (session.exceeded_limit() != ClientLimit::kNone && request.command->Is(commands::kScript))
        return true;
      if (!ApplyRead(position, batch, request, reply)) return false;
      break;
    case RequestState::kExec:
      if (!ApplyExec(position, batch, request, reply)) return false;
      break;
    case RequestState::kWaiting:
      KIWI_CHECK(false, "a request of the pass was not executed");
  }
  // A script's reply can have any size, so check the output limit. Even if it is exceeded, the
  // remaining requests still run, because the other nodes apply their writes.
  if (replies.size() > kFastBytes || reply.refused()) [[unlikely]]
    session.CheckReplies(batch.outcome.memory, replies.size());
  if (request.suppressed || batch.pass.found_nothing ||
      session.exceeded_limit() != ClientLimit::kNone) {
    batch.outcome.deferred.TakeBack(parts);
    replies.resize(begin);
  }
  return true;
}

bool Applier::ApplyWrite(ApplyPosition& position, Batch& batch, const Request& request,
                         ReplyWriter& reply) {
  // Apply the logged form of the command, as the other nodes do, but report it in the form that the
  // client sent.
  const Args args = batch.LoggedArgsOf(request);
  const Command& command =
      request.logged_args.empty() ? *request.command : *CommandTable::Get().Find(args);
  CommandRecorder::Scope scope(&path_->recorder, batch, Call::Of(batch, request), reply.buffer());
  if (request.logged_args.empty()) position.access.hashed_key = request.hashed_key();
  const Pop pop{.waiter = batch.wait.logged, .batch = &batch};
  const bool ran =
      RunWrite(position, command, args, request.db, reply, &batch.outcome.deferred,
               batch.session().id(), batch.wait.request == batch.pass.applied ? &pop : nullptr);
  position.access.hashed_key = nullptr;
  if (ran && !batch.pass.found_nothing) scope.Finish(position.access.log_index);
  return ran;
}

bool Applier::ApplyRead(const ApplyPosition& position, Batch& batch, const Request& request,
                        ReplyWriter& reply) {
  const Call call = Call::Of(batch, request);
  const bool fast = IsFast(call.command, call.args);
  // A net loop must not read a large value, so hand over to a thread that may block.
  if (may_block_ == MayBlock::kNo && !fast &&
      !NamesSmallValues(*keyspace_, call.command, call.args, call.db, position.access)) {
    return false;
  }
  const StripeLock lock(*keyspace_, StripesOfCall(call.command, call.args, call.key),
                        LockMode::kShared, may_block_);
  if (!lock.held()) return false;
  const HoldingStripes holding;
  std::optional<raft::ReplayTimer::Exclusion> not_replayed;
  if (!fast) not_replayed.emplace();  // Timing a fast read would cost as much as running it.
  if (call.command.Is(commands::kScript)) {
    path_->scripts.RunInPlace(batch, request, call, position.access, reply);
    return true;
  }
  // All writes wait for this read, so it gets fewer steps than usual before it must defer its
  // reply.
  commands::DeferredReply& deferred = batch.outcome.deferred;
  if (!fast) deferred.set_steps_max(kShortCount);
  path_->reads.Run(batch, call, position.access, &deferred, reply);
  deferred.set_steps_max(kMaxStepsAtOnce);
  return true;
}

bool Applier::ApplyExec(ApplyPosition& position, Batch& batch, const Request& request,
                        ReplyWriter& reply) {
  if (MustLeave()) return false;
  const bool writes = request.transaction->queue.has_write();
  const keyspace::StripeSet stripes = request.transaction->Stripes();
  const StripeLock lock(*keyspace_, writes ? events_.Widen(stripes) : stripes,
                        writes ? LockMode::kExclusive : LockMode::kShared, may_block_);
  if (!lock.held()) return false;
  const std::string refusal = RefuseBanned(request);
  if (writes) watch_.BeginRecord(position.ordinal, kExecName);
  events_.Around(writes ? stripes : keyspace::StripeSet(), position.access, [&] {
    path_->transactions.Run(batch, request, position.access,
                            CommandSeed(position.seed, position.ordinal), reply, refusal);
  });
  watch_.EndRecord();
  // A transaction without writes is not logged, so it must not use up an ordinal: the other nodes
  // never see it.
  if (writes) ++position.ordinal;
  return true;
}

// Applies the records at the end of a pass that remove expired keys (Batch::RemoveFirst). Returns
// false if the thread would have to block and must not.
bool Applier::RemoveKeys(ApplyPosition& position, Batch& batch) {
  Pass& pass = batch.pass;
  std::array<std::string_view, 2> storage;
  for (; pass.applied - pass.next < pass.removals.size(); ++pass.applied) {
    const Removal& removal = pass.removals[pass.applied - pass.next];
    const Args args = removal.Args(&storage);
    const Command* const command = CommandTable::Get().Find(args);
    ReplyWriter reply = DiscardedReply();
    if (!RunWrite(position, *command, args, static_cast<uint64_t>(removal.db), reply, &unread_)) {
      return false;
    }
    keyspace_->TellRecordApplied();
  }
  return true;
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
  ServeBlocked(nullptr);
  keyspace_->TellEntryApplied();
  connection::PushQueue::Wake();
  return {};
}

}  // namespace kiwi::request
