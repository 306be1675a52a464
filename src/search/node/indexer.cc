#include "search/node/indexer.h"

#include <algorithm>
#include <chrono>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/crash_note.h"
#include "base/fault/index_faults.h"
#include "base/fault/poison.h"
#include "search/index/document.h"
#include "search/index/segment.h"
#include "search/index/stop_check.h"

namespace kiwi::search {
namespace {

using std::chrono::milliseconds;
using std::chrono::nanoseconds;

// Limits of one batch. Writes may have to wait for it.
constexpr size_t kBatchDocuments = 512;
constexpr size_t kBatchBytes = size_t{2} << 20;
constexpr size_t kBatchScanSteps = 8192;  // Keys and slots.
constexpr size_t kKeysPerHold = 32;

// Keys are collected for this long, unless there are kEagerKeys, because each segment has a fixed
// cost. Queries do not wait for them.
constexpr nanoseconds kCollectTime = milliseconds(5);
constexpr uint64_t kEagerKeys = 64;
// With a longer backlog, the applier gives way, because each query has to index the backlog itself.
constexpr uint64_t kBacklogKeysMax = 256;
constexpr nanoseconds kGiveWayTimeMax = milliseconds(100);
constexpr nanoseconds kMemoryCheckTime = milliseconds(100);

bool IsUrgent(const Backlog& backlog) {
  const int64_t until_ns = backlog.urgent_until_ns;
  return until_ns != 0 && SystemClock().MonotonicNs() < until_ns;
}

}  // namespace

// The documents that the indexer copies out of the keyspace for one segment.
class Indexer::Batch {
 public:
  Batch(keyspace::Keyspace* keyspace, Index* index, Index::Work* work)
      : keyspace_(*keyspace), index_(*index), work_(*work) {}

  // Reads the queued keys, and removes from the work those for which the batch has no room.
  void ReadKeys() {
    size_t read = 0;
    for (; read < work_.keys.size() && !full(); ++read) {
      const std::string& key = work_.keys[read];
      const keyspace::StripeLock lock(keyspace_, keyspace::StripeSet::OfSlot(KeySlot(key)),
                                      keyspace::LockMode::kShared);
      if (const keyspace::Object* const object = StoredKeys().FindNoTouch(key)) Add(*object);
    }
    work_.keys.resize(read);
  }

  // Continues the scan. Its keys differ from the queued ones, which it had passed before.
  void Scan() {
    ScanPosition& at = work_.scan;
    for (size_t steps = 0; !at.ended() && steps < kBatchScanSteps && !full(); ++steps) {
      const auto slot = static_cast<uint16_t>(at.slot);
      const keyspace::StripeLock lock(keyspace_, keyspace::StripeSet::OfSlot(slot),
                                      keyspace::LockMode::kShared);
      const auto visit = [&](const keyspace::Object& object) {
        ++steps;
        Add(object);
      };
      at.cursor = StoredKeys().Scan(at.cursor, kKeysPerHold, visit, slot);
      if (at.cursor == 0) ++at.slot;
      index_.NoteScan(work_);
    }
  }

  const std::vector<Document>& documents() const { return documents_; }
  uint64_t failures() const { return failures_; }

 private:
  bool full() const {
    return documents_.size() + failures_ >= kBatchDocuments || bytes_ >= kBatchBytes;
  }
  // At time 0, nothing has expired.
  keyspace::Db StoredKeys() const { return {keyspace_, 0, {}}; }

  void Add(const keyspace::Object& object) {
    if (!IsCovered(*index_.schema(), object)) return;
    if (fault::PoisonEnabled() && object.key().starts_with("index-poison:")) [[unlikely]] {
      const std::string_view poison = object.key().substr(object.key().find("poison:"));
      fault::RunPoison({&poison, 1});
    }
    Result<Document> document = CopyDocument(*index_.schema(), object, /*now_ms=*/0);
    if (!document.ok()) {
      ++failures_;
      if (object.has_expiring_fields())
        work_.rejected.emplace_back(object.key(), DueMs(object, /*now_ms=*/0));
      return index_.NoteFailure(object.key(), document.status());
    }
    bytes_ += document->memory_bytes();
    documents_.push_back(std::move(*document));
  }

  keyspace::Keyspace& keyspace_;
  Index& index_;
  Index::Work& work_;
  std::vector<Document> documents_;
  size_t bytes_ = 0;
  uint64_t failures_ = 0;
};

Indexer::Indexer(keyspace::Keyspace* keyspace, Catalog* catalog, Merger* merger)
    : keyspace_(*keyspace),
      catalog_(*catalog),
      merger_(*merger),
      thread_("kiwi-indexer", [this] { return Round(); }) {}

void Indexer::Queue(uint16_t slot, std::string_view key) {
  // A longer key is in no index, and would fill the queue.
  if (key.size() > kIndexedBytesMax || fault::g_stale_index) return;
  const Backlog& backlog = catalog_.backlog();
  const uint64_t queued = backlog.queued;
  if (catalog_.Queue(slot, key)) Wake();
  const uint64_t added = backlog.queued - queued;
  if (added == 0) return;
  const uint64_t keys = backlog.keys();
  if (keys <= added || (keys >= kEagerKeys && keys - added < kEagerKeys)) Wake();
}

bool Indexer::FallsBehind() const {
  const uint64_t keys = catalog_.backlog().keys();
  return keys > kBacklogKeysMax || (keys != 0 && IsUrgent(catalog_.backlog()));
}

void Indexer::GiveWay() {
  const Backlog& backlog = catalog_.backlog();
  const uint64_t finished = backlog.finished;
  const uint64_t queued = backlog.queued;
  const uint64_t added = queued - std::exchange(seen_queued_, queued);
  // An indexer that is stuck costs one wait, not one for each record.
  if (added == 0 || finished == stuck_finished_) return;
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

OnDemandThread::Pause Indexer::Round() {
  // Read the list first. An index that is dropped after that causes another round.
  const std::shared_ptr<const Indexes> indexes = catalog_.enabled();
  catalog_.FreeDropped();
  if (indexes->empty()) return std::nullopt;
  if (fault::g_stalled_indexer) return kCollectTime;
  const Backlog& backlog = catalog_.backlog();
  const int64_t now_ns = SystemClock().MonotonicNs();
  if (now_ns < next_round_ns_ && backlog.keys() != 0 && backlog.keys() < kEagerKeys &&
      !IsUrgent(backlog))
    return nanoseconds(next_round_ns_ - now_ns);

  out_of_memory_ = false;
  bool more = false;
  for (const std::shared_ptr<Index>& index : *indexes) more |= Advance(*index);
  next_round_ns_ = more ? 0 : now_ns + kCollectTime.count();
  if (more || backlog.keys() != 0) return nanoseconds(0);
  return out_of_memory_ ? kMemoryCheckTime : OnDemandThread::kUntilWoken;
}

bool Indexer::Advance(Index& index) {
  index.FreeDiscarded();
  Index::Work work = index.TakeWork(kBatchDocuments);
  bool scans = !work.scan.ended();
  if (scans) {
    const Status memory = CheckMemory(index);
    index.SetFault(memory);
    scans = memory.ok();
    out_of_memory_ |= !scans;
  }
  if (work.keys.empty() && !scans) return false;

  const CrashNote note(catalog_.crash_path(), index.name());
  Batch batch(&keyspace_, &index, &work);
  batch.ReadKeys();
  if (scans) batch.Scan();
  std::shared_ptr<const Segment> segment;
  if (!batch.documents().empty()) {
    StopCheck stop([this] { return thread_.stopping(); });
    Result<std::shared_ptr<const Segment>> built =
        Segment::Build(*index.schema(), batch.documents(), stop);
    if (!built.ok()) return false;
    segment = std::move(*built);
  }
  index.Publish(work, std::move(segment));
  indexed_ += batch.documents().size();
  failures_ += batch.failures();
  catalog_.ChargeMemory();
  merger_.Wake();
  MutexLock lock(mu_);
  advanced_.NotifyAll();
  return scans && !work.scan.ended();
}

Status Indexer::CheckMemory(const Index& index) {
  const auto stopped = [&](std::string_view why) {
    return Status(StatusCode::kNoSpace, "OOM the build of the index " + index.name() +
                                            " has paused, because " + std::string(why));
  };
  const auto limit = static_cast<uint64_t>(keyspace_.Get(&keyspace::KeyspaceOptions::maxmemory));
  if (limit != 0 && keyspace_.charged_bytes() > limit + limit / 4 &&
      index.state().cause == Index::Cause::kCreated) {
    return stopped(
        "the keys and indexes exceed maxmemory by a quarter; drop the index, or raise maxmemory");
  }
  if (const int64_t now_ns = SystemClock().MonotonicNs(); now_ns >= room_until_ns_) {
    if (!MachineHasRoom(kBatchBytes))
      return stopped("the machine is short of memory; drop the index, or add memory");
    room_until_ns_ = now_ns + kMemoryCheckTime.count();
  }
  return {};
}

}  // namespace kiwi::search
