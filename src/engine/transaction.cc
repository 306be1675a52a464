#include "engine/transaction.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "base/hash.h"
#include "base/numbers.h"
#include "base/random.h"
#include "base/thresholds.h"
#include "commands/core/handler_call.h"
#include "commands/scripting/script_call.h"
#include "engine/command_kind.h"
#include "engine/loop_role.h"

namespace kiwi::engine {

using commands::Args;
using commands::Command;
using commands::CommandTable;

std::optional<int> QueuedCommands::Queued::Selects(int databases) const {
  int64_t index = 0;
  const bool selects = command->Is(commands::Special::kSelect) && args.size() == 2 &&
                       refusal.empty() && ParseInt64(args[1], &index) && index >= 0 &&
                       index < databases;
  return selects ? std::optional(static_cast<int>(index)) : std::nullopt;
}

size_t QueuedCommands::BytesOf(Args args) {
  size_t bytes = 0;
  for (const std::string_view arg : args) bytes += arg.size() + sizeof(std::string);
  return bytes;
}

void QueuedCommands::Add(const Command* command, Args args, std::string_view refusal,
                         std::vector<std::string> settings_write) {
  size_t text_bytes = 0;
  for (const std::string_view arg : args) text_bytes += arg.size();
  Queued queued{.command = command,
                .text = std::make_unique_for_overwrite<char[]>(text_bytes),
                .args = {args.begin(), args.end()},
                .refusal = std::string(refusal),
                .settings_write = std::move(settings_write)};
  char* next = queued.text.get();
  for (std::string_view& arg : queued.args) {
    arg = {next, arg.copy(next, arg.size())};
    next += arg.size();
  }
  queued.logged_args.assign(queued.settings_write.begin(), queued.settings_write.end());
  bytes_ += BytesOf(args);
  arguments_ += args.size();
  Count(queued);
  if (const std::optional<int> db = queued.Selects(INT32_MAX)) selected_ = db;
  slow_commands_ += !IsFast(*command, args) || command->Is(commands::kScript);
  constexpr size_t kTypicalCommands = 4;
  if (commands_.empty()) commands_.reserve(kTypicalCommands);
  commands_.push_back(std::move(queued));
}

void QueuedCommands::ResolveDatabases(int db, int databases) {
  for (Queued& queued : commands_) {
    queued.db = db;
    db = queued.Selects(databases).value_or(db);
  }
}

void QueuedCommands::LogMessages() {
  for (Queued& queued : commands_) {
    queued.logged_message = queued.command->Is(commands::Special::kPublish);
    Count(queued);
  }
}

void QueuedCommands::Clear() { *this = {}; }

void QueuedCommands::Count(const Queued& queued) {
  if (!queued.refusal.empty()) return;
  has_write_ = has_write_ || queued.is_write();
  has_data_write_ = has_data_write_ || IsDataWrite(*queued.command);
  has_deny_oom_ = has_deny_oom_ || queued.command->Is(commands::kDenyOom);
  stripes_.Merge(commands::StripesInUnit(*queued.command, queued.args));
}

void QueuedCommands::Refuse(size_t index, std::string error) {
  commands_[index].refusal = std::move(error);
  has_write_ = has_data_write_ = has_deny_oom_ = false;
  stripes_ = {};
  for (const Queued& queued : commands_) Count(queued);
}

void Transaction::AddWatch(keyspace::KeyWatch watch) {
  constexpr size_t kOverhead = 192;  // Here and in the keyspace's table.
  const size_t bytes = kOverhead + watch.key().size();
  if (watches.insert(std::move(watch)).second) watch_bytes += bytes;
}

bool Transaction::WatchedKeyChanged() const {
  return std::ranges::any_of(watches, &keyspace::KeyWatch::changed);
}

void Transaction::Unwatch() {
  watches = decltype(watches)();  // clear() would keep the memory.
  watch_bytes = 0;
  elided_watch.reset();
}

bool Transaction::large() const {
  return queue.arguments() > kFastQueueArguments || queue.bytes() > kFastBytes ||
         watches.size() > kFastQueueArguments;
}

bool Transaction::IsShort(keyspace::Keyspace& keyspace,
                          const keyspace::AccessContext& access) const {
  const auto is_short = [&](const QueuedCommands::Queued& queued) {
    return IsShortStep(keyspace, *queued.command, queued.args, queued.db, access);
  };
  return !slow() || (!large() && std::ranges::all_of(queue.commands(), is_short));
}

keyspace::StripeSet Transaction::Stripes() const {
  keyspace::StripeSet stripes = queue.Stripes();
  for (const keyspace::KeyWatch& watch : watches) stripes.AddKey(watch.key());
  return stripes;
}

keyspace::StripeSet Transaction::FirstStripes() const {
  if (!queue.Stripes().all()) return Stripes();
  keyspace::StripeSet first;
  for (const QueuedCommands::Queued& queued : queue.commands()) {
    if (!queued.refusal.empty()) continue;
    first.Merge(queued.command->Is(commands::kScript)
                    ? commands::NamedStripes(queued.args)
                    : commands::StripesInUnit(*queued.command, queued.args));
  }
  for (const keyspace::KeyWatch& watch : watches) first.AddKey(watch.key());
  return first;
}

void Transaction::NoteExpired(keyspace::Keyspace& keyspace,
                              const keyspace::AccessContext& access) const {
  for (const keyspace::KeyWatch& watch : watches) {
    keyspace::Db(keyspace, watch.db(), access).NoteExpired(watch.key());
  }
  std::vector<int> positions;
  for (const auto& queued : queue.commands()) {
    if (!queued.command->Is(commands::kReadOnly) || !queued.refusal.empty()) continue;
    const keyspace::Db db(keyspace, queued.db, access);
    const Args args = queued.args;
    if (CommandTable::Stripes(*queued.command, args).bits() == ~uint64_t{0}) db.NoteAllExpired();
    positions.clear();
    if (!CommandTable::KeyPositions(*queued.command, args, &positions)) continue;
    for (const int i : positions) db.NoteExpired(args[static_cast<size_t>(i)]);
  }
}

raft::Watches Transaction::WatchedKeys() const {
  raft::Watches watched{.since = unchanged_at, .keys = {}};
  watched.keys.reserve(watches.size());
  for (const keyspace::KeyWatch& watch : watches) {
    watched.keys.push_back(
        {.db = static_cast<uint64_t>(watch.db()), .existed = watch.existed(), .key = watch.key()});
  }
  return watched;
}

void Transaction::AppendRecord(std::string* out) const {
  if (!queue.has_write()) return;
  size_t writes = 0;
  for (const auto& queued : queue.commands()) writes += queued.is_write();
  raft::AppendTransactionHeader(WatchedKeys(), writes, out);
  for (const auto& queued : queue.commands()) {
    if (!queued.is_write()) continue;
    raft::AppendCommandBody(static_cast<uint64_t>(queued.db), queued.LoggedArgs(), out);
  }
}

void MultiState::End() {
  open = refused = false;
  queue.Clear();
  Unwatch();
}

Transaction MultiState::Take() {
  open = refused = false;
  return std::exchange<Transaction>(*this, {});
}

void MultiState::Reopen(Transaction taken) {
  static_cast<Transaction&>(*this) = std::move(taken);
  open = true;
}

uint64_t CommandSeed(uint64_t seed, uint64_t ordinal) {
  return Random(seed ^ (ordinal * 0x9e3779b97f4a7c15ULL)).Next();
}

}  // namespace kiwi::engine
