#include "engine/lookahead.h"

#include <algorithm>
#include <string_view>
#include <utility>

#include "commands/core/handler_call.h"
#include "engine/command_kind.h"
#include "keyspace/event_rules.h"
#include "keyspace/tier/tier.h"

namespace kiwi::engine {

// --- CallFetch ---

uint64_t CallFetch::BytesMax() { return keyspace::Tier::Get()->options().memory_bytes / 4; }

void CallFetch::AddCall(const commands::Command* command, commands::Args args, int64_t db) {
  using Need = keyspace::Fetch::Need;
  keyspace::Tier& tier = *keyspace::Tier::Get();
  if (command == nullptr || !commands::CommandTable::ArityOk(*command, args.size()) ||
      !commands::HasDatabase(keyspace_, static_cast<uint64_t>(db)) ||
      tier.store().live_rows() == 0 || tier.options().mode == keyspace::SpillMode::kAllUnfetched ||
      (may_block_ == MayBlock::kNo && waits())) {
    return;
  }
  Need need = Need::kAny;
  if (const auto ignores = command->spec->ignores_value; ignores != nullptr && ignores(args)) {
    // A write first removes a key that has expired, and the event for that may carry its value.
    if (!command->Is(commands::kWrite) || keyspace_.event_rules().stripes().empty()) return;
    need = Need::kExpiring;
  }
  positions_.clear();
  if (!commands::CommandTable::KeyPositions(*command, args, &positions_)) return;
  // A script may use keys that it has not declared.
  const bool names_all = !command->Is(commands::kScript) &&
                         (positions_.empty() ||
                          commands::CommandTable::Stripes(*command, args).bits() != ~uint64_t{0});
  uncertain_ |= may_block_ == MayBlock::kNo && !names_all;
  for (const int i : positions_)
    uncertain_ |= !fetch_.Add(static_cast<int>(db), args[static_cast<size_t>(i)], need);
}

void CallFetch::AddQueue(const QueuedCommands& queue, int db) {
  for (const QueuedCommands::Queued& queued : queue.commands()) {
    AddCall(queued.command, queued.args, db);
    db = queued.Selects(keyspace_.databases()).value_or(db);
  }
}

void CallFetch::AddRecord(const raft::RecordReader& record) {
  const auto add = [this](const raft::CommandRecord& call) {
    AddCall(commands::CommandTable::Get().Find(call.args), call.args,
            static_cast<int64_t>(call.db));
  };
  if (record.kind() == raft::RecordKind::kCommand) return add(record.command());
  if (record.kind() != raft::RecordKind::kTransaction) return;
  const raft::TransactionRecord& transaction = record.transaction();
  for (size_t i = 0; i < transaction.command_count; ++i) add(transaction.commands[i]);
}

bool CallFetch::full() const {
  constexpr uint64_t kFetchedAheadBytesMax = 16 << 20;
  return fetch_.bytes() >= std::min(kFetchedAheadBytesMax, BytesMax() / 4);
}

uint64_t CallFetch::CountBytes() {
  fetch_.RemoveRepeats();
  return fetch_.bytes();
}

bool CallFetch::Run() {
  if (!waits()) return true;
  if (may_block_ == MayBlock::kNo) return false;
  fetch_.Run(BytesMax());
  return true;
}

// --- Lookahead ---

Lookahead::Lookahead(keyspace::Keyspace* keyspace, MayBlock may_block)
    : keyspace_(*keyspace), prefetch_(*keyspace) {
  if (keyspace::Tier::Get() != nullptr) [[unlikely]]
    fetch_.emplace(keyspace, may_block);
}

void Lookahead::AddRecord(const raft::RecordReader& record) {
  if (fetch_) [[unlikely]]
    return fetch_->AddRecord(record);
  if (record.kind() != raft::RecordKind::kCommand) return;
  const raft::CommandRecord& call = record.command();
  // Nearly all writes have their first key in args[1]. Prefetching a non-key is harmless.
  if (call.args.size() >= 2 && commands::HasDatabase(keyspace_, call.db))
    prefetch_.Add(static_cast<int>(call.db), call.args[1]);
}

void Lookahead::AddCall(const commands::Command& command, commands::Args args, int db,
                        const keyspace::HashedKey* key) {
  if (fetch_) [[unlikely]]
    return fetch_->AddCall(&command, args, db);
  if (key != nullptr) {
    const std::string_view element = ElementHint(command, args);
    // Many pipelines work on a single key.
    if (std::exchange(last_hash_, key->hash) == key->hash && element.empty()) return;
    const uint64_t element_hash = keyspace::Prefetch::HashOfElement(keyspace_, element);
    prefetch_.Add(db, key->slot, {.key = key->hash, .element = element_hash});
  } else if (command.Is(commands::kScript) && args.size() > 3 && args[2] != "0") {
    prefetch_.Add(db, args[3]);
  }
}

bool Lookahead::Run() {
  if (fetch_) return fetch_->Run();
  prefetch_.Run();
  return true;
}

}  // namespace kiwi::engine
