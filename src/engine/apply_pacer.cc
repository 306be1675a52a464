#include "engine/apply_pacer.h"

#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <list>
#include <string>
#include <thread>
#include <utility>

#include "base/log.h"
#include "base/memory_usage.h"
#include "base/process.h"
#include "base/runtime/runtime.h"
#include "base/thresholds.h"
#include "engine/lookahead.h"
#include "engine/old_records.h"
#include "keyspace/change.h"
#include "keyspace/tier/spiller.h"

namespace kiwi::engine {

void ApplyPacer::AfterRecord(raft::LogIndex index) {
  if (tier_ != nullptr) [[unlikely]]
    KeepWithinTier();
  defrag_.AfterRecord(may_block_);
  if (index <= replay_end_ && tier_ == nullptr) [[unlikely]]
    ExitUnlessReplayFits(index);
  if (may_block_ == MayBlock::kNo) return;
  checkpointer_->GiveWay();
  keyspace::DocumentListener* const indexes = keyspace_->document_listener();
  if (indexes != nullptr && indexes->FallsBehind()) indexes->GiveWay();
}

void ApplyPacer::AfterEntry() {
  if (tier_ != nullptr && tier_->options().mode != keyspace::SpillMode::kIdlest) [[unlikely]]
    keyspace_->spiller().SpillAll();
}

std::optional<size_t> ApplyPacer::LookAhead(std::string_view records) {
  Lookahead keys(keyspace_, may_block_);
  for (size_t count = 0; count < kMaxBatchRequests && !keys.full() && ahead_.Next(&records);
       ++count)
    keys.AddRecord(ahead_);
  return keys.Run() ? std::optional(records.size()) : std::nullopt;
}

bool ApplyPacer::Fetch(const commands::Command& command, commands::Args args, int db) {
  if (tier_ == nullptr) return true;
  CallFetch fetch(keyspace_, may_block_);
  fetch.AddCall(&command, args, db);
  return fetch.Run();
}

void ApplyPacer::FetchAhead(FunctionRef<const raft::Entry*()> next) {
  constexpr size_t kRecordsMax = 4096;  // The first entry waits while they are decoded.
  if (tier_ == nullptr || tier_->store().live_rows() == 0) return;
  std::list<std::string> translated;
  CallFetch fetch(keyspace_, MayBlock::kYes);
  size_t count = 0;
  const auto has_room = [&] { return count < kRecordsMax && !fetch.full(); };
  while (has_room()) {
    const raft::Entry* const entry = next();
    if (entry == nullptr) break;
    std::string_view records = entry->bytes();
    raft::Envelope envelope;
    if (entry->type != raft::EntryType::kNormal || !raft::ReadEnvelope(&records, &envelope).ok())
      continue;
    if (envelope.feature_level < raft::kBaseFeatureLevel) [[unlikely]]
      records = TranslateForInspection(records, envelope.feature_level, &translated.emplace_back());
    for (ahead_ = {}; has_room() && ahead_.Next(&records); ++count) fetch.AddRecord(ahead_);
  }
  fetch.Run();
}

Status ApplyPacer::AwaitTier() {
  KeepWithinTier();
  if (!tier_->store().failed()) return {};
  if (may_block_ == MayBlock::kNo) return {StatusCode::kBusy, {}};
  if (stopping_ == nullptr) return keyspace_->spiller().Relieve();
  runtime::System().Never(stopping_).Poll([this] { return keyspace_->spiller().Relieve().ok(); },
                                          {100ms, 100ms});
  return {};
}

// Whoever adds memory spills, if the background thread has fallen behind.
void ApplyPacer::KeepWithinTier() {
  keyspace::Spiller& spiller = keyspace_->spiller();
  spiller_falls_behind_ = spiller.Exceeds(tier_->options().memory_bytes);
  if (spiller_falls_behind_ && may_block_ == MayBlock::kYes) (void)spiller.Relieve();
}

void ApplyPacer::ExitUnlessReplayFits(raft::LogIndex index) {
  constexpr uint64_t kBytesPerCheck = 256 << 10;  // A check costs a tenth of a small write.
  const uint64_t checks = memory::BytesAllocatedByThread() / kBytesPerCheck;
  if (std::exchange(replay_checks_, checks) == checks) return;
  const Status status = keyspace_->spiller().Relieve();
  if (status.ok()) return;
  KIWI_LOG(kError, "cannot replay the log index={} error=\"{}\"", index, status.message());
  FlushLog();
  _exit(1);
}

// A write was admitted when the memory of earlier ones had gone back to the kernel. A replay lacks
// those pauses, so in a small container it purges whenever the size of the data has changed much.
void ApplyPacer::BeforeReplay() {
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

bool ApplyPacer::IndexesFallBehind() const {
  const keyspace::DocumentListener* const indexes = keyspace_->document_listener();
  return indexes != nullptr && indexes->FallsBehind();
}

}  // namespace kiwi::engine
