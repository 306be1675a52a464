#include "keyspace/checkpoint.h"

#include <algorithm>
#include <atomic>
#include <chrono>
#include <cstdint>
#include <deque>
#include <memory>
#include <string>
#include <thread>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/mutex.h"
#include "base/process.h"
#include "base/random.h"
#include "base/runtime/runtime.h"
#include "base/thread.h"
#include "keyspace/body.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/checkpoint_loader.h"
#include "keyspace/db_stripe.h"
#include "keyspace/impl.h"
#include "keyspace/starvation_guard.h"
#include "keyspace/tier/stub.h"
#include "keyspace/tier/tier.h"
#include "keyspace/watch.h"
#include "storage/fs/files.h"

namespace kiwi::keyspace {

// --- the writer ---
//
// Writes checkpoints, one at a time.
//
// A checkpoint must contain the keyspace exactly as it was at Begin, although writing it takes long
// and the applier keeps changing keys. Kiwi does not fork. Instead, Begin increments the checkpoint
// number, which implicitly marks every existing object as unsaved (see Leaf::marked_for). The
// writer's thread then walks all leaves, and saves their unsaved objects as pages. If the applier
// is about to change or remove an object that is still unsaved, it first saves the old value into a
// queue (ObjectSaver), which the writer's thread drains as it goes.
//
// Whichever thread saves an object clears its mark, under the stripe's lock, and objects created
// after Begin never get one. So the file contains each object that existed at Begin exactly once,
// with the value that it had then. FLUSHDB and SWAPDB need no special care, because they replace or
// exchange whole Database objects, and the writer keeps references to those that it began with.
//
// Large values are captured as a ValueImage, which the writer's thread saves later. Of a stub, only
// the row is noted. Rows never change, and the checkpoint pins them, so it copies them all at its
// end, in the order in which they lie on disk.
//
// The queue takes memory, and so do images, because a write copies the parts that a value shares
// with its image. While memory is short, the applier therefore writes old values itself.

class CheckpointWriter final : public ObjectSaver {
 public:
  CheckpointWriter(Keyspace* keyspace, storage::Files* files, const CheckpointOptions& options);
  ~CheckpointWriter() override;

  // Freezes the state for the next Run. The caller must hold all stripe locks exclusively.
  void Begin(uint64_t applied_index, std::string host);
  Status Run(const CheckpointPace& pace);
  // Ends the checkpoint that Begin froze, and returns `status`. Run calls this itself.
  Status End(const Status& status);
  // Makes a Run that is in progress return kAborted soon. Thread-safe.
  void Cancel() { cancelled_.store(true, std::memory_order_relaxed); }
  // Detaches from the keyspace so that another writer can take over. The caller holds all stripes
  // exclusively, and Run must not be in progress.
  void Detach();

  // See Checkpointer::FallsBehind.
  bool falls_behind() const {
    return waiting_bytes_.load(std::memory_order_relaxed) > options_.queue_bytes_max / 4 ||
           short_of_memory_.load(std::memory_order_relaxed);
  }
  const StarvationGuard& starvation() const { return starvation_; }
  bool running() const override { return active_.load(std::memory_order_acquire); }
  uint64_t pages_written() const { return pages_written_.load(std::memory_order_relaxed); }
  uint64_t bytes_written() const { return bytes_written_.load(std::memory_order_relaxed); }

  void SaveObject(uint32_t database_id, const Object& object) override;

 private:
  struct LargeValue {
    BlockKind kind = BlockKind::kLargeValue;  // or kUpload
    std::string head;                         // head of the object or upload
    std::unique_ptr<ValueImage> image;
  };

  struct ColdValue {
    RowId row;
    uint32_t database;
  };

  // Call for each old value. Returns true if memory is short.
  bool MeasureMemory(size_t old_value_bytes);
  // Writes a large value to the file, without a copy. The caller holds its stripe.
  void WriteAtOnce(uint32_t database, const Object& object) KIWI_EXCLUDES(write_mu_);
  // If the value is cold, or too large to be copied in one step, queues it in cold_ or large_ and
  // returns true.
  bool SaveLater(uint32_t database, const Object& object) KIWI_EXCLUDES(waiting_mu_);
  // Saves the leaf's unsaved objects into pages_ and values_.
  void SaveLeaf(PageHead place, Leaf& leaf) KIWI_EXCLUDES(waiting_mu_);
  size_t walked_bytes() const { return pages_.size() + values_.size(); }
  // Creates the file and writes its first blocks, unless that has happened. The applier may need
  // the file before Run begins.
  Status Open() KIWI_REQUIRES(write_mu_);
  Status Write();
  Status WriteStripe(uint32_t database, int stripe);
  // Waits until the queue of old values holds at most `bytes_max`. The caller holds a stripe lock.
  void ShrinkQueue(size_t bytes_max) KIWI_EXCLUDES(write_mu_, waiting_mu_);
  // Writes pages_ and values_, and clears them.
  Status WriteWalked() KIWI_EXCLUDES(write_mu_);
  // Writes the oldest element of portions_, if there is one. Both the thread in Run and the applier
  // call this. (The values in large_ are written only by the thread in Run.)
  Status WritePortion() KIWI_REQUIRES(write_mu_) KIWI_EXCLUDES(waiting_mu_);
  Status WriteLargeValues() KIWI_EXCLUDES(write_mu_, waiting_mu_);
  Status WriteColdValues() KIWI_EXCLUDES(write_mu_, waiting_mu_);
  Status Append(BlockKind kind, std::string_view contents, bool continues = false)
      KIWI_REQUIRES(write_mu_);
  Status CheckCancelled() const;
  // Pauses for as long as `pace_` asks, but keeps writing full portions of the queue meanwhile.
  Status KeepPace() KIWI_EXCLUDES(write_mu_, waiting_mu_);
  void Forget();

  Keyspace& keyspace_;
  Keyspace::Impl& impl_;
  storage::Files& files_;
  const CheckpointOptions options_;

  std::atomic<bool> active_{false};
  std::atomic<bool> cancelled_{false};
  bool detached_ = false;
  std::atomic<uint64_t> pages_written_{0};
  std::atomic<uint64_t> bytes_written_{0};
  std::atomic<uint64_t> bytes_saved_{0};  // before compression
  std::atomic<bool> short_of_memory_{false};
  std::atomic<int64_t> unmeasured_room_bytes_{0};  // old values until the next measurement
  StarvationGuard starvation_;

  // The frozen state. Begin sets it with all stripes locked, and it is constant while the
  // checkpoint is active.
  std::vector<std::shared_ptr<Database>> databases_;
  std::unordered_map<uint32_t, uint32_t> places_;  // database id to index in databases_
  StoredMeta meta_;
  Metadata::Frozen metadata_;
  ScriptStore::State scripts_;
  RecentChanges recent_changes_;
  std::string cells_;            // Encoded; empty if the keyspace has none.
  ColdStore* pinned_ = nullptr;  // null without tiering

  // Only the thread in Run uses these.
  CheckpointPace pace_;
  std::string pages_;
  std::string values_;
  std::vector<const Object*> unsaved_;  // scratch for SaveLeaf
  ValueEncoder walk_encoder_;

  Mutex write_mu_;  // lock order: before waiting_mu_
  std::unique_ptr<BlockWriter> out_ KIWI_GUARDED_BY(write_mu_);
  Status status_ KIWI_GUARDED_BY(write_mu_);  // the first error, which Run returns

  Mutex waiting_mu_;  // acquired while stripe locks are held
  ValueEncoder queue_encoder_ KIWI_GUARDED_BY(waiting_mu_);
  // The queue of old values that the applier has saved, split into portions of one write each.
  std::deque<std::string> portions_ KIWI_GUARDED_BY(waiting_mu_);
  std::deque<LargeValue> large_ KIWI_GUARDED_BY(waiting_mu_);
  std::deque<ColdValue> cold_ KIWI_GUARDED_BY(waiting_mu_);
  std::atomic<size_t> waiting_bytes_{0};  // size of portions_; written under waiting_mu_
};

namespace {

// The writer releases a stripe lock as soon as it reaches either of these limits, because the
// applier may be waiting for the lock.
constexpr int kLeavesPerHold = 32;
constexpr size_t kBytesPerHold = 32 << 10;
constexpr size_t kSavedAtOnceBytes = 16 << 10;  // Larger values are captured as images.
constexpr auto kPauseMax = std::chrono::milliseconds(20);
constexpr auto kQueuePollInterval = std::chrono::microseconds(100);
constexpr int64_t kLongWaitNs = 1'000'000'000;  // Warn if the applier waits this long.
// Writes that add data stop at 90 % of the memory limit. Removals go on, and need old values too.
constexpr uint64_t kShortOfMemoryPercent = 92;
constexpr uint64_t kUnmeasuredBytesMin = 256 << 10;
constexpr uint64_t kUnmeasuredBytesMax = 4 << 20;

bool IsLarge(const Object& object) {
  return !object.cold() && object.has_body() && object.body()->memory_bytes() > kSavedAtOnceBytes;
}

class CountingSink final : public ValueSink {
 public:
  void Append(std::string_view bytes) override { size_ += bytes.size(); }
  size_t size() const { return size_; }

 private:
  size_t size_ = 0;
};

// Gathers the bytes of one large value into blocks.
class BlockSink final : public ValueSink {
 public:
  using Write = std::function<void(std::string_view contents, bool continues)>;
  explicit BlockSink(Write write) : write_(std::move(write)) {}

  void Append(std::string_view bytes) override {
    while (!bytes.empty()) {
      const std::string_view part = bytes.substr(0, BlockWriter::kBlockBytes - contents_.size());
      contents_.append(part);
      bytes.remove_prefix(part.size());
      if (contents_.size() == BlockWriter::kBlockBytes) Flush();
    }
  }
  void Flush() {
    if (!contents_.empty()) write_(contents_, std::exchange(continues_, true));
    contents_.clear();
  }

 private:
  const Write write_;
  std::string contents_;
  bool continues_ = false;
};

void WarnOfLongWait(int64_t begin_ns) {
  if (const int64_t ns = SystemClock().MonotonicNs() - begin_ns; ns >= kLongWaitNs) {
    KIWI_LOG(kWarn, "writes waited for the disk to take old values of a checkpoint ms={}",
             ns / 1'000'000);
  }
}

}  // namespace

CheckpointWriter::CheckpointWriter(Keyspace* keyspace, storage::Files* files,
                                   const CheckpointOptions& options)
    : keyspace_(*keyspace), impl_(keyspace->impl()), files_(*files), options_(options) {}

CheckpointWriter::~CheckpointWriter() {
  if (!detached_) impl_.checkpoint.saver = nullptr;
  if (pinned_ != nullptr) pinned_->Unpin();
}

void CheckpointWriter::Detach() {
  detached_ = true;
  impl_.checkpoint.saver = nullptr;
  active_ = false;  // The destructor frees the frozen state later, when no stripe is held.
}

void CheckpointWriter::Begin(uint64_t applied_index, std::string host) {
  ++impl_.checkpoint.number;
  impl_.checkpoint.saver = this;
  databases_ = impl_.databases;
  meta_ = {.id = EntropySeed(),
           .applied_index = applied_index,
           .options = impl_.options,
           .databases = {},
           .host = std::move(host),
           .checksum = impl_.checksum.state()};
  for (size_t i = 0; i < databases_.size(); ++i) {
    places_[databases_[i]->id] = static_cast<uint32_t>(i);
    uint64_t keys = 0;
    for (const auto& stripe : databases_[i]->stripes) {
      if (stripe == nullptr) continue;
      keys += stripe->count();
      meta_.has_expiring_fields |= stripe->expiring_hashes() != 0;
    }
    meta_.databases.push_back(
        {.keys = keys,
         .flushed_at = impl_.cells ? impl_.cells->flushed_at(static_cast<int>(i)) : 0,
         .swapped_at = impl_.swapped_at[i]});
  }
  metadata_ = impl_.metadata.Freeze();
  scripts_ = impl_.scripts.Capture();
  for (Uploads::Image& upload : impl_.uploads.Capture(keyspace_)) {
    MutexLock lock(waiting_mu_);
    large_.push_back({.kind = BlockKind::kUpload,
                      .head = std::move(upload.head),
                      .image = std::move(upload.bytes)});
  }
  recent_changes_ = impl_.recent_changes;
  cells_ = impl_.cells ? impl_.cells->Encode() : std::string();
  if (Tier* const tier = Tier::Get()) {
    pinned_ = &tier->store();
    pinned_->Pin();
  }
  active_.store(true, std::memory_order_release);
}

// --- saving objects, with their stripe held ---

void CheckpointWriter::SaveObject(uint32_t database_id, const Object& object) {
  if (!running()) return;
  const auto place = places_.find(database_id);
  if (place == places_.end()) return;  // The database is newer than the checkpoint.
  const bool short_of_memory = MeasureMemory(object.memory_bytes());
  if (short_of_memory && IsLarge(object)) return WriteAtOnce(place->second, object);
  if (SaveLater(place->second, object)) return;
  {
    MutexLock lock(waiting_mu_);
    if (portions_.empty() || portions_.back().size() >= options_.written_together_bytes) {
      portions_.emplace_back().reserve(options_.written_together_bytes + kSavedAtOnceBytes);
    }
    std::string& portion = portions_.back();
    const size_t before = portion.size();
    queue_encoder_.Append(place->second, object, &portion);
    waiting_bytes_.fetch_add(portion.size() - before, std::memory_order_relaxed);
  }
  ShrinkQueue(short_of_memory ? options_.written_together_bytes : options_.queue_bytes_max);
}

// A measurement reads files, so it is repeated only once old values may have taken a quarter of the
// room that the last one has found.
bool CheckpointWriter::MeasureMemory(size_t old_value_bytes) {
  const auto bytes = static_cast<int64_t>(old_value_bytes);
  if (unmeasured_room_bytes_.fetch_sub(bytes, std::memory_order_relaxed) < bytes) {
    const uint64_t room = options_.read_usage().BytesBelow(kShortOfMemoryPercent);
    short_of_memory_.store(room == 0, std::memory_order_relaxed);
    unmeasured_room_bytes_.store(static_cast<int64_t>(std::clamp<uint64_t>(
                                     room / 4, kUnmeasuredBytesMin, kUnmeasuredBytesMax)),
                                 std::memory_order_relaxed);
  }
  return short_of_memory_.load(std::memory_order_relaxed);
}

// The applier waits here until the excess has been written. If possible, it writes the portions
// itself, because the checkpoint thread may be blocked on a stripe lock that the applier holds. The
// applier polls write_mu_ instead of blocking on it, because the checkpoint thread could keep
// re-acquiring the mutex until the queue is empty.
void CheckpointWriter::ShrinkQueue(size_t bytes_max) {
  if (waiting_bytes_.load(std::memory_order_relaxed) <= bytes_max) return;
  const int64_t begin_ns = SystemClock().MonotonicNs();
  while (waiting_bytes_.load(std::memory_order_relaxed) > bytes_max) {
    if (!write_mu_.TryLock()) {
      runtime::Pause(kQueuePollInterval);
      continue;
    }
    (void)Open();
    (void)WritePortion();  // After an error, this drops the portion.
    write_mu_.Unlock();
  }
  WarnOfLongWait(begin_ns);
}

void CheckpointWriter::WriteAtOnce(uint32_t database, const Object& object) {
  const int64_t begin_ns = SystemClock().MonotonicNs();
  CountingSink counter;
  object.body()->Save(counter);
  std::string head;
  PutVarint(&head, database);
  AppendObjectHead(object, &head);
  PutVarint(&head, counter.size());

  MutexLock lock(write_mu_);
  if (!Open().ok()) return;
  BlockSink sink([this](std::string_view contents, bool continues) KIWI_NO_THREAD_SAFETY_ANALYSIS {
    if (Append(BlockKind::kValues, contents, continues).ok()) status_ = out_->SyncPart();
  });
  sink.AppendString(head);
  object.body()->Save(sink);
  sink.Flush();
  WarnOfLongWait(begin_ns);
}

bool CheckpointWriter::SaveLater(uint32_t database, const Object& object) {
  if (object.cold()) {
    MutexLock lock(waiting_mu_);
    cold_.push_back({.row = object.stub().row, .database = database});
    return true;
  }
  if (!IsLarge(object)) return false;
  LargeValue large{.head = {}, .image = object.body()->Capture(keyspace_)};
  PutVarint(&large.head, database);
  AppendObjectHead(object, &large.head);
  MutexLock lock(waiting_mu_);
  large_.push_back(std::move(large));
  return true;
}

void CheckpointWriter::SaveLeaf(PageHead place, Leaf& leaf) {
  const uint32_t number = impl_.checkpoint.number;
  unsaved_.clear();
  for (size_t i = 0; i < leaf.count(); ++i) {
    if (leaf.marked_for() == number && !leaf.unsaved(i)) continue;
    leaf.at(i)->Prefetch();
    unsaved_.push_back(leaf.at(i));
  }
  leaf.MarkAllSaved(number);
  if (unsaved_.empty()) return;
  place.depth = leaf.depth();
  AppendPage(place, unsaved_, &pages_);
  for (const Object* object : unsaved_) {
    if (SaveLater(place.database, *object) || !object->has_body()) continue;
    walk_encoder_.Append(place.database, *object, &values_);
  }
  pages_written_.fetch_add(1, std::memory_order_relaxed);
}

// --- the run ---

Status CheckpointWriter::Run(const CheckpointPace& pace) {
  KIWI_CHECK(running(), "Begin comes first");
  pace_ = pace;
  return End(starvation_.Protect([this] { return Write(); }));
}

Status CheckpointWriter::End(const Status& status) {
  active_.store(false, std::memory_order_release);
  // After a failure, the applier may still be inside SaveObject. Lock each stripe once to wait for
  // that call to return. Otherwise the value being saved could stay in the queue and end up in the
  // next checkpoint.
  for (int stripe = 0; stripe < kStripeCount && !status.ok(); ++stripe) {
    const StripeLock lock(keyspace_, StripeSet::Of(stripe), LockMode::kShared);
  }
  {
    MutexLock lock(write_mu_);
    out_.reset();
    status_ = {};
  }
  Forget();
  // Remove the unfinished file at once, because a full disk may have caused the failure.
  if (!status.ok()) static_cast<void>(files_.Remove(kUnfinishedName));
  return status;
}

Status CheckpointWriter::Open() {
  if (out_ != nullptr || !status_.ok()) return status_;
  pages_written_ = 0;
  bytes_written_ = 0;
  bytes_saved_ = 0;
  Result<std::unique_ptr<storage::FileWriter>> file = files_.Create(kUnfinishedName);
  if (!file.ok()) return status_ = file.status();
  out_ = std::make_unique<BlockWriter>(*std::move(file), meta_.id);
  KIWI_RETURN_IF_ERROR(Append(BlockKind::kMeta, EncodeMeta(meta_)));
  KIWI_RETURN_IF_ERROR(Append(BlockKind::kChanges, recent_changes_.Encode()));
  if (!cells_.empty()) KIWI_RETURN_IF_ERROR(Append(BlockKind::kCells, cells_));
  if (!metadata_.empty()) {
    KIWI_RETURN_IF_ERROR(Append(BlockKind::kMetadata, Metadata::Encode(metadata_)));
  }
  return scripts_.empty() ? Status() : Append(BlockKind::kScripts, ScriptStore::Encode(scripts_));
}

Status CheckpointWriter::Write() {
  {
    MutexLock lock(write_mu_);
    KIWI_RETURN_IF_ERROR(Open());
  }
  KIWI_RETURN_IF_ERROR(WriteLargeValues());  // writes the uploads that Begin queued
  for (uint32_t database = 0; database < databases_.size(); ++database) {
    for (int stripe = 0; stripe < kStripeCount; ++stripe) {
      KIWI_RETURN_IF_ERROR(WriteStripe(database, stripe));
    }
  }
  // Every object has now been saved, so the applier adds nothing more to the queue.
  KIWI_RETURN_IF_ERROR(WriteColdValues());
  KIWI_RETURN_IF_ERROR(WriteWalked());
  MutexLock lock(write_mu_);
  while (waiting_bytes_.load(std::memory_order_relaxed) > 0) KIWI_RETURN_IF_ERROR(WritePortion());
  KIWI_RETURN_IF_ERROR(Append(BlockKind::kEnd, {}));
  KIWI_RETURN_IF_ERROR(out_->Sync());
  return files_.Replace(kUnfinishedName, kCheckpointName);
}

Status CheckpointWriter::WriteStripe(uint32_t database, int stripe) {
  uint16_t slot = 0;  // index within the stripe
  uint64_t from = 0;  // the first hash of the next leaf
  while (slot < kSlotsPerStripe) {
    {
      const StripeLock lock = StarvationGuard::LockShared(keyspace_, stripe);
      const DbStripe* const keys = databases_[database]->stripes[static_cast<size_t>(stripe)].get();
      if (keys == nullptr) return {};
      const size_t bytes_max = walked_bytes() + kBytesPerHold;
      for (int left = kLeavesPerHold; slot < kSlotsPerStripe && left > 0;) {
        const auto whole_slot = static_cast<uint16_t>(stripe * kSlotsPerStripe + slot);
        bool all = true;
        keys->table(whole_slot).ForEachLeaf(from, [&](uint64_t first_hash, Leaf& leaf) {
          if (left == 0 || walked_bytes() >= bytes_max) {
            from = first_hash;
            return all = false;
          }
          SaveLeaf({.database = database, .slot = whole_slot, .first_hash = first_hash}, leaf);
          --left;
          return true;
        });
        if (!all) break;
        ++slot;
        from = 0;
      }
    }
    KIWI_RETURN_IF_ERROR(WriteLargeValues());
    if (walked_bytes() >= options_.written_together_bytes) KIWI_RETURN_IF_ERROR(WriteWalked());
    KIWI_RETURN_IF_ERROR(KeepPace());
  }
  return {};
}

Status CheckpointWriter::CheckCancelled() const {
  if (!cancelled_.load(std::memory_order_relaxed)) return {};
  return {StatusCode::kAborted,
          "the server is shutting down, or a snapshot has replaced this state"};
}

Status CheckpointWriter::Append(BlockKind kind, std::string_view contents, bool continues) {
  if (!status_.ok()) return status_;
  status_ = out_->Append(kind, contents, continues);
  bytes_written_.store(out_->bytes(), std::memory_order_relaxed);
  bytes_saved_.fetch_add(contents.size(), std::memory_order_relaxed);
  return status_;
}

Status CheckpointWriter::WriteWalked() {
  MutexLock lock(write_mu_);
  if (!pages_.empty()) KIWI_RETURN_IF_ERROR(Append(BlockKind::kPages, pages_));
  if (!values_.empty()) KIWI_RETURN_IF_ERROR(Append(BlockKind::kValues, values_));
  pages_.clear();
  values_.clear();
  if (status_.ok()) status_ = out_->SyncPart();
  return status_;
}

Status CheckpointWriter::WritePortion() {
  std::string portion;
  {
    MutexLock lock(waiting_mu_);
    if (portions_.empty()) return status_;
    portion = std::move(portions_.front());
    portions_.pop_front();
    waiting_bytes_.fetch_sub(portion.size(), std::memory_order_relaxed);
  }
  KIWI_RETURN_IF_ERROR(Append(BlockKind::kValues, portion));
  return status_ = out_->SyncPart();
}

Status CheckpointWriter::WriteLargeValues() {
  for (;;) {
    LargeValue value;
    {
      MutexLock lock(waiting_mu_);
      if (large_.empty()) return {};
      value = std::move(large_.front());
      large_.pop_front();
    }
    Status status;
    BlockSink sink([&](std::string_view contents, bool continues) {
      if (!status.ok()) return;
      {
        MutexLock lock(write_mu_);
        if (Append(value.kind, contents, continues).ok()) status_ = out_->SyncPart();
        status = status_;
      }
      if (status.ok()) status = KeepPace();
    });
    sink.AppendString(value.head);
    value.image->Save(sink);
    sink.Flush();
    KIWI_RETURN_IF_ERROR(status);
  }
}

Status CheckpointWriter::WriteColdValues() {
  // A scan keeps the engine from deleting files and from resuming, so it must not last long.
  constexpr size_t kRowsPerScan = 8192;
  std::deque<ColdValue> cold;
  {
    MutexLock lock(waiting_mu_);
    cold.swap(cold_);
  }
  std::ranges::sort(cold, {}, &ColdValue::row);
  const auto copy = [&](size_t i, const Result<std::string_view>& scanned) -> Status {
    std::string reread;
    const Status read = scanned.ok() ? Status() : pinned_->Read(cold[i].row, &reread);
    if (!read.ok()) Tier::Get()->Abandon(read);
    KIWI_CHECK(AppendRowAsValue(cold[i].database, scanned.ok() ? *scanned : reread, &values_),
               "an authenticated row is malformed");
    if (walked_bytes() < options_.written_together_bytes) return {};
    KIWI_RETURN_IF_ERROR(WriteWalked());
    return KeepPace();
  };
  for (std::vector<RowId> rows; !cold.empty(); rows.clear()) {
    while (rows.size() < std::min(cold.size(), kRowsPerScan)) rows.push_back(cold[rows.size()].row);
    KIWI_RETURN_IF_ERROR(pinned_->Scan(rows, copy));
    cold.erase(cold.begin(), cold.begin() + std::ssize(rows));
  }
  return {};
}

Status CheckpointWriter::KeepPace() {
  for (;;) {
    KIWI_RETURN_IF_ERROR(CheckCancelled());
    const std::chrono::nanoseconds pause(pace_ ? pace_(bytes_saved_.load(std::memory_order_relaxed))
                                               : 0);
    if (waiting_bytes_.load(std::memory_order_relaxed) >= options_.written_together_bytes) {
      MutexLock lock(write_mu_);
      KIWI_RETURN_IF_ERROR(WritePortion());
    } else if (pause.count() > 0) {
      runtime::Pause(std::min<std::chrono::nanoseconds>(pause, kPauseMax));
    } else {
      return {};
    }
  }
}

void CheckpointWriter::Forget() {
  pace_ = nullptr;
  short_of_memory_ = false;
  unmeasured_room_bytes_ = 0;
  std::string().swap(pages_);
  std::string().swap(values_);
  databases_.clear();
  places_.clear();
  meta_ = {};
  recent_changes_ = {};
  metadata_.clear();
  scripts_ = {};
  if (pinned_ != nullptr) std::exchange(pinned_, nullptr)->Unpin();
  // Declared before the lock so that the images are destroyed after it is released: an image's
  // destructor takes a stripe lock.
  std::deque<LargeValue> large;
  MutexLock lock(waiting_mu_);
  portions_.clear();
  cold_ = {};
  waiting_bytes_.store(0, std::memory_order_relaxed);
  large.swap(large_);
}

// --- Checkpointer ---

namespace {

// Replaces every database with an empty one. The caller holds all stripes exclusively. A database
// that a KeyCursor still reads is freed when that cursor ends.
void FreeAllKeys(Keyspace::Impl& keyspace) {
  for (std::shared_ptr<Database>& database : keyspace.databases) {
    // Declared before the lock, so that the old keys are freed after its release.
    auto other = std::make_shared<Database>(keyspace.next_database_id++);
    MutexLock lock(keyspace.layout_mu);
    database.swap(other);
  }
  // Return the freed pages to the kernel. The allocator would keep them in the arenas of other
  // threads, where the loader threads cannot reuse them.
  ReleaseFreeMemory();
}

}  // namespace

// One thread for each core. A second one helps even on a single core, because it runs while the
// first waits for the disk. The upper limit is there because all threads share one allocator arena.
int LoadThreads() { return static_cast<int>(std::clamp(CoreCount(), 2U, 16U)); }

struct Checkpointer::Impl {
  Impl(Keyspace* k, storage::Files* f, const CheckpointOptions& o)
      : keyspace(k),
        options(o),
        files(f),
        writer(std::make_shared<CheckpointWriter>(keyspace, files, options)),
        serving(writer.get()) {}

  enum class Phase { kIdle, kBegun, kRunning, kGivenUp };  // kGivenUp: begun, but will never run

  Keyspace* const keyspace;
  const CheckpointOptions options;

  mutable Mutex mu;
  CondVar ended;
  storage::Files* files KIWI_GUARDED_BY(mu);
  std::shared_ptr<CheckpointWriter> writer KIWI_GUARDED_BY(mu);
  // A copy of writer.get() that the applier can read without `mu`. Only TakeOver changes it.
  const CheckpointWriter* serving;
  Phase phase KIWI_GUARDED_BY(mu) = Phase::kIdle;
  uint64_t begun_index KIWI_GUARDED_BY(mu) = 0;
  int64_t begun_ns KIWI_GUARDED_BY(mu) = 0;
  uint64_t begun_changes KIWI_GUARDED_BY(mu) = 0;  // Keyspace::changes at Begin
  uint64_t saved_changes KIWI_GUARDED_BY(mu) = 0;  // as of the last complete checkpoint
  Progress last KIWI_GUARDED_BY(mu);
};

Checkpointer::Checkpointer(Keyspace* keyspace, storage::Files* files,
                           const CheckpointOptions& options)
    : impl_(std::make_unique<Impl>(keyspace, files, options)) {}
Checkpointer::~Checkpointer() = default;

Result<CheckpointMeta> Checkpointer::Load(int threads) {
  MutexLock lock(impl_->mu);
  // Remove a checkpoint that a crash left unfinished.
  KIWI_RETURN_IF_ERROR(impl_->files->Remove(kUnfinishedName));
  const Result<std::unique_ptr<CheckpointFile>> file = CheckpointFile::Open(*impl_->files);
  if (file.status().code() == StatusCode::kNotFound) return CheckpointMeta{};
  KIWI_RETURN_IF_ERROR(file.status());
  KIWI_RETURN_IF_ERROR(CheckpointLoader(impl_->keyspace, file->get()).Load(threads));
  const StoredMeta& meta = (*file)->meta();
  impl_->last.applied_index = meta.applied_index;
  return CheckpointMeta{.applied_index = meta.applied_index, .host = meta.host};
}

Status Checkpointer::Reload(int threads) {
  const auto changed = [] {
    return Status(StatusCode::kBusy, "the data have changed since the checkpoint");
  };
  const auto file = [&]() -> Result<std::unique_ptr<CheckpointFile>> {
    MutexLock lock(impl_->mu);
    // Writes wait for the load, so do not begin one that is sure to be discarded.
    if (impl_->saved_changes != impl_->keyspace->changes()) return changed();
    return CheckpointFile::Open(*impl_->files);
  }();
  KIWI_RETURN_IF_ERROR(file.status());
  Keyspace loaded(impl_->keyspace->options());
  KIWI_RETURN_IF_ERROR(CheckpointLoader(&loaded, file->get()).Load(threads));
  const StripeLock stripes(*impl_->keyspace, StripeSet::All(), LockMode::kExclusive);
  MutexLock lock(impl_->mu);
  const auto metadata = [](const Keyspace& of) { return Metadata::Encode(of.metadata().Freeze()); };
  if (impl_->phase != Impl::Phase::kIdle || loaded.Digest(0) != impl_->keyspace->Digest(0) ||
      metadata(loaded) != metadata(*impl_->keyspace)) {
    return changed();
  }
  impl_->keyspace->TakeContents(loaded);
  impl_->saved_changes = impl_->keyspace->changes();
  return {};
}

void Checkpointer::Begin(CheckpointMeta meta) {
  MutexLock lock(impl_->mu);
  KIWI_CHECK(impl_->phase == Impl::Phase::kIdle, "one checkpoint at a time");
  impl_->phase = Impl::Phase::kBegun;
  impl_->begun_index = meta.applied_index;
  impl_->begun_ns = SystemClock().MonotonicNs();
  impl_->begun_changes = impl_->keyspace->changes();
  impl_->writer->Begin(meta.applied_index, std::move(meta.host));
}

Status Checkpointer::Run(const CheckpointPace& pace) { return Finish(&pace); }

void Checkpointer::Abandon() { (void)Finish(nullptr); }

Status Checkpointer::Finish(const CheckpointPace* pace) {
  const int64_t begin_ns = SystemClock().MonotonicNs();
  std::shared_ptr<CheckpointWriter> writer;
  {
    MutexLock lock(impl_->mu);
    if (impl_->phase == Impl::Phase::kGivenUp) {
      impl_->phase = Impl::Phase::kIdle;
      return {StatusCode::kAborted, "checkpoint: a snapshot has replaced this state"};
    }
    KIWI_CHECK(impl_->phase == Impl::Phase::kBegun, "Begin comes first");
    impl_->phase = Impl::Phase::kRunning;
    writer = impl_->writer;
  }
  const Status status =
      pace != nullptr ? writer->Run(*pace) : writer->End({StatusCode::kAborted, "abandoned"});
  MutexLock lock(impl_->mu);
  impl_->phase = Impl::Phase::kIdle;
  impl_->ended.NotifyAll();
  if (!status.ok()) return status.WithContext("checkpoint");
  impl_->last.applied_index = impl_->begun_index;
  impl_->saved_changes = impl_->begun_changes;
  impl_->last.duration_ms = (SystemClock().MonotonicNs() - begin_ns) / 1'000'000;
  return {};
}

void Checkpointer::Cancel() {
  MutexLock lock(impl_->mu);
  impl_->writer->Cancel();
}

void Checkpointer::TakeOver(Checkpointer& next, FunctionRef<void()> load) {
  storage::Files* files = nullptr;
  {
    MutexLock lock(next.impl_->mu);
    files = next.impl_->files;
  }
  {
    MutexLock lock(impl_->mu);
    impl_->writer->Cancel();
    while (impl_->phase == Impl::Phase::kRunning) impl_->ended.Wait(impl_->mu);
    if (impl_->phase == Impl::Phase::kBegun) impl_->phase = Impl::Phase::kGivenUp;
  }

  // The old writer may hold references to the old keys, so destroy it before loading the new keys.
  // No stripe lock may be held while it is destroyed.
  auto writer = std::make_shared<CheckpointWriter>(impl_->keyspace, files, impl_->options);
  {
    const StripeLock stripes(*impl_->keyspace, StripeSet::All(), LockMode::kExclusive);
    MutexLock lock(impl_->mu);
    impl_->writer->Detach();
    impl_->writer.swap(writer);
    impl_->serving = impl_->writer.get();
    impl_->files = files;
  }
  writer.reset();

  const StripeLock stripes(*impl_->keyspace, StripeSet::All(), LockMode::kExclusive);
  FreeAllKeys(impl_->keyspace->impl());
  load();
  impl_->keyspace->TakeContents(*next.impl_->keyspace);
  impl_->keyspace->checksum().Load(next.impl_->keyspace->checksum().state());
  const uint64_t applied_index = next.progress().applied_index;
  MutexLock lock(impl_->mu);
  impl_->last = {.applied_index = applied_index};
  impl_->saved_changes = impl_->keyspace->changes();
}

bool Checkpointer::FallsBehind() const { return impl_->serving->falls_behind(); }

void Checkpointer::GiveWay() const { impl_->serving->starvation().GiveWay(); }

Checkpointer::Progress Checkpointer::progress() const {
  MutexLock lock(impl_->mu);
  Progress progress = impl_->last;
  progress.running = impl_->writer->running();
  if (impl_->phase == Impl::Phase::kBegun || impl_->phase == Impl::Phase::kRunning) {
    progress.running_ms = (SystemClock().MonotonicNs() - impl_->begun_ns) / 1'000'000;
  }
  progress.unsaved_changes = impl_->keyspace->changes() - impl_->saved_changes;
  progress.pages_written = impl_->writer->pages_written();
  progress.bytes_written = impl_->writer->bytes_written();
  return progress;
}

}  // namespace kiwi::keyspace
