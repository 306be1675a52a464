#include "search/node/indexer.h"

#include <algorithm>
#include <chrono>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/crash_note.h"
#include "base/fault/index_faults.h"
#include "base/fault/poison.h"
#include "base/memory_account.h"
#include "keyspace/tier/fetch.h"
#include "keyspace/tier/tier.h"
#include "search/index/document.h"
#include "search/index/segment.h"
#include "search/index/stop_check.h"
#include "search/node/background.h"

namespace kiwi::search {
namespace {

using std::chrono::milliseconds;
using std::chrono::nanoseconds;

// Limits of one batch. Writes may have to wait for it.
constexpr size_t kBatchDocuments = 512;
constexpr size_t kBatchBytes = size_t{2} << 20;
constexpr size_t kBatchScanSteps = 8192;  // Keys and slots.
constexpr size_t kKeysPerHold = 32;
constexpr size_t kIndexingPerCopy =
    16;  // Indexing a document takes at least this much longer than copying it.

// Keys are collected for this long, unless there are kEagerKeys, because each segment has a fixed
// cost. Queries do not wait for them.
constexpr nanoseconds kCollectTime = milliseconds(5);
constexpr uint64_t kEagerKeys = 64;
// With a longer backlog, the writers of covered keys wait, because each query has to index the
// backlog itself. The bytes are estimated from the last batch.
constexpr uint64_t kBacklogKeysMax = 256;
constexpr uint64_t kBacklogDocumentBytesMax = uint64_t{1} << 20;
// With this backlog, the applier gives way. The writers are then on other nodes, or very many.
constexpr uint64_t kOverrunKeys = 65'536;
constexpr nanoseconds kGiveWayTimeMax = milliseconds(100);
constexpr nanoseconds kMemoryCheckTime = milliseconds(100);

// At time 0, nothing has expired.
keyspace::Db StoredKeys(keyspace::Keyspace& keyspace) { return {keyspace, 0, {}}; }

// Returns the size at which a batch ends. Building a segment can take fifty times as much.
size_t BatchBytes(size_t bytes_max) {
  return std::clamp<size_t>(memory::Account::OfProcess().Available() / 64, 1, bytes_max);
}

bool HasColdValues() {
  keyspace::Tier* const tier = keyspace::Tier::Get();
  return tier != nullptr && tier->store().live_rows() != 0 &&
         tier->options().mode != keyspace::SpillMode::kAllUnfetched;
}

// Loads the cold values of the first keys, so that copying them does not wait for the disk under a
// stripe lock.
void FetchDocuments(keyspace::Keyspace& keyspace, std::span<const std::string> keys,
                    size_t bytes_max) {
  keyspace::Fetch fetch(&keyspace, MayBlock::kYes);
  for (size_t i = 0; i < keys.size() && fetch.bytes() < bytes_max; ++i) fetch.Add(0, keys[i]);
  if (!fetch.empty()) fetch.Run(fetch.bytes());
}

bool IsUrgent(const Backlog& backlog) {
  const int64_t until_ns = backlog.urgent_until_ns;
  return until_ns != 0 && SystemClock().MonotonicNs() < until_ns;
}

}  // namespace

// The documents that the indexer copies out of the keyspace for one segment.
struct Indexer::Batch {
  size_t size() const { return documents.size() + failures; }

  // Requires the object's stripe. Returns the work, as a number of bytes to index.
  size_t Add(const keyspace::Object& object, const std::string& crash_path) {
    if (!IsCovered(*index->schema(), object)) return 0;
    const CrashNote note(crash_path, index->name());
    if (fault::PoisonEnabled() && object.key().starts_with("index-poison:")) [[unlikely]] {
      const std::string_view poison = object.key().substr(object.key().find("poison:"));
      fault::RunPoison({&poison, 1});
    }
    Result<Document> document = CopyDocument(*index->schema(), object, /*now_ms=*/0);
    if (document.ok() && view != nullptr && FindUnchanged(*view, *document)) {
      work.unchanged.emplace(std::move(document->key), document->due);
      return document->memory_bytes() / kIndexingPerCopy;
    }
    if (document.ok()) return documents.emplace_back(std::move(*document)).memory_bytes();
    ++failures;
    index->NoteFailure(object.key(), document.status());
    if (!object.has_expiring_fields()) return 0;
    return work.rejected.emplace_back(object.key(), DueMs(object, /*now_ms=*/0)).first.size();
  }

  // Returns the peak of the memory for publishing the batch, or 0 if it adds nothing.
  size_t NeededBytes() const {
    size_t bytes = documents.empty() ? 0 : Segment::BuildBytes(*index->schema(), documents);
    for (const Document& document : documents) bytes += document.memory_bytes();
    for (const auto& hash : work.rejected) bytes += sizeof(hash) + 2 * hash.first.size();
    return bytes;
  }

  // The largest document is retried first, so that smaller ones do not hide that it never fits.
  void Postpone() {
    std::ranges::sort(documents, std::greater<>(), &Document::memory_bytes);
    for (Document& document : documents) work.postponed.push_back(std::move(document.key));
    for (auto& hash : work.rejected) work.postponed.push_back(std::move(hash.first));
    documents.clear();
    work.rejected.clear();
  }

  Index* index = nullptr;
  Index::Work work;
  std::shared_ptr<const View> view = {};  // Null for a scan, whose keys have no entries.
  std::vector<Document> documents = {};
  uint64_t failures = 0;
  size_t last_step = 0;  // The step of the scan that last came to this batch.
};

Indexer::Indexer(keyspace::Keyspace* keyspace, Catalog* catalog, Merger* merger,
                 runtime::Runtime* runtime)
    : keyspace_(*keyspace),
      catalog_(*catalog),
      merger_(*merger),
      guard_(keyspace, catalog),
      thread_("kiwi-indexer", runtime, runtime::Phase::kBeforeDrain) {}

void Indexer::Wake() {
  WakeForRound(thread_, [this] { return Round(); });
}

void Indexer::Queue(uint16_t slot, std::string_view key) {
  // A longer key is in no index, and would fill the queue.
  if (key.size() > kIndexedBytesMax || fault::g_stale_index) return;
  const Backlog& backlog = catalog_.backlog();
  const uint64_t queued = backlog.queued;
  catalog_.ForEachCovering(key, [&](Index& index) {
    if (index.Queue(slot, key)) Wake();
  });
  const uint64_t added = backlog.queued - queued;
  if (added == 0) return;
  const uint64_t keys = backlog.keys();
  if (keys <= added) progress_ns_ = SystemClock().MonotonicNs();
  if (keys <= added || (keys >= kEagerKeys && keys - added < kEagerKeys)) Wake();
}

bool Indexer::IsCrowded() const {
  const uint64_t keys = catalog_.backlog().keys();
  return keys > kBacklogKeysMax || keys * bytes_per_key_ > kBacklogDocumentBytesMax ||
         FallsBehind();
}

bool Indexer::DelaysWriters() const {
  // An indexer that is stuck must not stop the writes.
  return IsCrowded() && SystemClock().MonotonicNs() - progress_ns_ < kUrgeNsMax;
}

bool Indexer::FallsBehind() const {
  const uint64_t keys = catalog_.backlog().keys();
  return keys > kOverrunKeys || (keys != 0 && IsUrgent(catalog_.backlog()));
}

void Indexer::GiveWay() {
  const Backlog& backlog = catalog_.backlog();
  const uint64_t finished = backlog.finished;
  const uint64_t queued = backlog.queued;
  const uint64_t added = queued - std::exchange(seen_queued_, queued);
  // An indexer that is stuck costs one wait, not one for each record.
  if (added == 0 || finished == stuck_finished_) return;
  const UntimedWait waiting;
  const int64_t begin_ns = SystemClock().MonotonicNs();
  int64_t now_ns = begin_ns;
  // A batch of large documents can take longer than the usual wait.
  const nanoseconds time_max = IsUrgent(backlog) ? nanoseconds(kUrgeNsMax) : kGiveWayTimeMax;
  MutexLock lock(mu_);
  while (FallsBehind() && backlog.finished - finished < 2 * added) {
    const nanoseconds left = time_max - nanoseconds(now_ns - begin_ns);
    if (left.count() <= 0) {
      stuck_finished_ = backlog.finished;
      break;
    }
    advanced_.WaitFor(mu_, left);
    now_ns = SystemClock().MonotonicNs();
  }
  waited_ns_ += static_cast<uint64_t>(now_ns - begin_ns);
}

runtime::Duration Indexer::Round() {
  // Read the list first. An index that is dropped after that causes another round.
  const std::shared_ptr<const Indexes> indexes = catalog_.enabled();
  catalog_.FreeDropped();
  guard_.Review(indexes);
  if (indexes->empty()) return runtime::Service::kNever;
  if (fault::g_stalled_indexer) return kCollectTime;
  const Backlog& backlog = catalog_.backlog();
  const int64_t now_ns = SystemClock().MonotonicNs();
  if (now_ns < next_round_ns_ && backlog.keys() != 0 && backlog.keys() < kEagerKeys && !IsCrowded())
    return nanoseconds(next_round_ns_ - now_ns);

  if (!guard_.IsStarved()) progress_ns_ = now_ns;
  std::map<ScanPosition, Batches> scans;
  bool indexed = false;
  for (const std::shared_ptr<Index>& index : *indexes) {
    if (thread_.stopping()) return runtime::Service::kNever;
    index->FreeDiscarded();
    if (!guard_.MayIndex(*index)) continue;
    Batch changed{index.get(), index->TakeWork(kBatchDocuments, kBacklogDocumentBytesMax),
                  index->view()};
    if (const Index::Work& work = changed.work; !work.scan.ended())
      scans[work.scan].emplace(index.get(), Batch{index.get(), {.epoch = work.epoch}});
    indexed |= !changed.work.keys.empty();
    if (!changed.work.keys.empty()) IndexChanged(changed);
    // A failure ends only here, because the scan may have left its largest documents in the queue.
    if (index->failed() && changed.work.postponed.empty()) {
      index->Recover();
      catalog_.ChargeMemory();
    }
  }
  bool scanned = false;
  for (; !scans.empty() && !thread_.stopping(); scans.erase(scans.begin())) {
    auto& [from, batches] = *scans.begin();
    std::erase_if(batches, [this](const auto& entry) { return !guard_.MayScan(*entry.first); });
    scanned |= !batches.empty();
    if (!batches.empty()) Scan(from, batches);
  }
  next_round_ns_ = scanned ? 0 : now_ns + kCollectTime.count();
  if (scanned) return nanoseconds(0);
  if (backlog.keys() != 0) return indexed || !guard_.IsStarved() ? nanoseconds(0) : kCollectTime;
  return guard_.pending() ? kMemoryCheckTime : runtime::Service::kNever;
}

void Indexer::IndexChanged(Batch& batch) {
  size_t read = 0;
  size_t bytes = 0;
  const size_t bytes_max = BatchBytes(kBacklogDocumentBytesMax);
  if (HasColdValues()) FetchDocuments(keyspace_, batch.work.keys, bytes_max);
  for (; read < batch.work.keys.size() && bytes < bytes_max; ++read) {
    const std::string& key = batch.work.keys[read];
    const keyspace::StripeLock lock(keyspace_, keyspace::StripeSet::OfSlot(KeySlot(key)),
                                    keyspace::LockMode::kShared);
    if (const keyspace::Object* const object = StoredKeys(keyspace_).FindNoTouch(key))
      bytes += batch.Add(*object, catalog_.crash_path());
  }
  batch.work.keys.resize(read);
  bytes_per_key_ = bytes / std::max<size_t>(read, 1);
  Publish(batch);
}

ScanPosition Indexer::FetchForScan(ScanPosition at, const Batches& batches, size_t steps_max,
                                   size_t bytes_max) {
  std::vector<std::string> keys;
  size_t bytes = 0;
  size_t steps = 0;
  const auto visit = [&](const keyspace::Object& object) {
    ++steps;
    bool covered = false;
    catalog_.ForEachCovering(object.key(), [&](Index& index) {
      covered |= batches.contains(&index) && IsCovered(*index.schema(), object);
    });
    if (!covered) return;
    keys.emplace_back(object.key());
    bytes += object.memory_bytes();
  };
  for (; !at.ended() && steps < steps_max && bytes < bytes_max && keys.size() < kBatchDocuments;
       ++steps) {
    const auto slot = static_cast<uint16_t>(at.slot);
    const keyspace::StripeLock lock(keyspace_, keyspace::StripeSet::OfSlot(slot),
                                    keyspace::LockMode::kShared);
    at.cursor = StoredKeys(keyspace_).Scan(at.cursor, kKeysPerHold, visit, slot);
    if (at.cursor == 0) ++at.slot;
  }
  FetchDocuments(keyspace_, keys, 2 * bytes_max);  // The last step may have exceeded the limit.
  return at;
}

void Indexer::Scan(ScanPosition at, Batches& batches) {
  // Indexes that share the keys need more of them, or else their segments would be tiny.
  const size_t steps_max = kBatchScanSteps * std::min<size_t>(batches.size(), 8);
  size_t bytes = 0;
  const size_t bytes_max = BatchBytes(kBatchBytes);
  bool full = false;
  std::set<Index*> overflowed;
  const std::optional<ScanPosition> end =
      HasColdValues() ? std::optional(FetchForScan(at, batches, steps_max, bytes_max))
                      : std::nullopt;
  for (size_t steps = 0; !at.ended() && at != end && steps < steps_max && !full; ++steps) {
    const auto slot = static_cast<uint16_t>(at.slot);
    const keyspace::StripeLock lock(keyspace_, keyspace::StripeSet::OfSlot(slot),
                                    keyspace::LockMode::kShared);
    // A step cannot end early, so the documents beyond the limit are queued instead.
    std::vector<std::pair<Index*, std::string_view>> deferred;
    const auto visit = [&](const keyspace::Object& object) {
      ++steps;
      ++scanned_;
      catalog_.ForEachCovering(object.key(), [&](Index& index) {
        const auto found = batches.find(&index);
        if (found == batches.end() || std::exchange(found->second.last_step, steps) == steps)
          return;
        if (bytes >= bytes_max) return void(deferred.emplace_back(&index, object.key()));
        bytes += found->second.Add(object, catalog_.crash_path());
        full |= bytes >= bytes_max || found->second.size() >= kBatchDocuments;
      });
    };
    at.cursor = StoredKeys(keyspace_).Scan(at.cursor, kKeysPerHold, visit, slot);
    if (at.cursor == 0) ++at.slot;
    for (auto& [index, batch] : batches) {
      batch.work.scan = at;
      index->NoteScan(batch.work);
    }
    for (const auto& [index, key] : deferred) {
      if (key.size() <= kIndexedBytesMax && index->Queue(slot, key)) overflowed.insert(index);
    }
  }
  for (Index* const index : overflowed) guard_.FailForQueue(*index);
  for (auto& [index, batch] : batches) Publish(batch);
}

void Indexer::Publish(Batch& batch) {
  Index& index = *batch.index;
  if (batch.work.epoch != index.epoch()) return;
  const CrashNote note(catalog_.crash_path(), index.name());
  memory::Reservation room(memory::Use::kIndexer);
  if (!guard_.Reserve(index, batch.NeededBytes(), &room)) batch.Postpone();
  const size_t bytes_before = index.bytes();
  std::shared_ptr<const Segment> segment;
  if (!batch.documents.empty()) {
    StopCheck stop([this] { return thread_.stopping(); });
    Result<std::shared_ptr<const Segment>> built =
        Segment::Build(*index.schema(), batch.documents, stop);
    if (!built.ok()) return;
    segment = std::move(*built);
  }
  index.Publish(batch.work, std::move(segment));
  indexed_ += batch.documents.size();
  failures_ += batch.failures;
  if (room.bytes() != 0 && index.bytes() > bytes_before) guard_.CheckGrowth(index);
  catalog_.ChargeMemory();
  if (batch.work.unchanged.empty() || batch.work.unchanged.size() < batch.work.keys.size())
    merger_.Wake();
  MutexLock lock(mu_);
  advanced_.NotifyAll();
}

}  // namespace kiwi::search
