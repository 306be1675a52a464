#include "keyspace/checkpoint_writer.h"

#include <chrono>
#include <thread>
#include <utility>

#include "base/check.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/random.h"
#include "keyspace/page.h"

namespace kiwi::keyspace {
namespace {

// The applier may wait for the stripe, so the writer releases it at the first of these limits.
constexpr int kLeavesPerHold = 32;
constexpr size_t kBytesPerHold = 32 << 10;
constexpr size_t kSavedAtOnceBytes = 16 << 10;  // Larger values are captured as images.
constexpr auto kPauseMax = std::chrono::milliseconds(20);
constexpr auto kQueuePollInterval = std::chrono::microseconds(100);
constexpr int64_t kLongWaitNs = 1'000'000'000;  // A longer wait of the applier causes a warning.

}  // namespace

CheckpointWriter::CheckpointWriter(Keyspace* keyspace, storage::Files* files,
                                   const CheckpointOptions& options)
    : keyspace_(*keyspace), impl_(keyspace->impl()), files_(*files), options_(options) {}

CheckpointWriter::~CheckpointWriter() {
  if (!detached_) impl_.checkpoint.saver = nullptr;
}

void CheckpointWriter::Detach() {
  detached_ = true;
  impl_.checkpoint.saver = nullptr;
  active_ = false;  // Its data are freed by the destructor, when no stripe is held.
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
    meta_.databases.push_back({.keys = keys,
                               .flushed_floor = impl_.floors[i].flushed,
                               .swapped_floor = impl_.floors[i].swapped});
  }
  records_ = impl_.records.Freeze();
  scripts_ = impl_.scripts.Capture();
  for (Uploads::Image& upload : impl_.uploads.Capture(keyspace_)) {
    MutexLock lock(waiting_mu_);
    large_.push_back({.kind = BlockKind::kUpload,
                      .head = std::move(upload.head),
                      .image = std::move(upload.bytes)});
  }
  for (const StripeState& stripe : impl_.stripes) {
    const std::span<const uint64_t> cells = stripe.cells.all();
    cells_.emplace_back(cells.begin(), cells.end());
  }
  active_.store(true, std::memory_order_release);
}

// --- saving objects, with their stripe held ---

void CheckpointWriter::SaveObject(uint32_t database_id, const Object& object) {
  if (!running()) return;
  const auto place = places_.find(database_id);
  if (place == places_.end()) return;  // The database is newer than the checkpoint.
  if (SaveIfLarge(place->second, object)) return;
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
  if (waiting_bytes_.load(std::memory_order_relaxed) <= options_.queue_bytes_max) return;
  const int64_t begin_ns = SystemClock().MonotonicNs();
  ShrinkQueue();
  if (const int64_t ns = SystemClock().MonotonicNs() - begin_ns; ns >= kLongWaitNs) {
    KIWI_LOG(kWarn, "writes waited for the disk to take old values of a checkpoint ms={}",
             ns / 1'000'000);
  }
}

// Makes the applier wait for one portion, not for the whole queue. The applier writes that portion
// itself if it can, because the writer's thread may be waiting for the applier's stripe. It polls
// the lock, because that thread could otherwise keep re-acquiring it until the queue is empty.
void CheckpointWriter::ShrinkQueue() {
  while (waiting_bytes_.load(std::memory_order_relaxed) > options_.queue_bytes_max) {
    if (!write_mu_.TryLock()) {
      std::this_thread::sleep_for(kQueuePollInterval);
      continue;
    }
    const bool written = out_ != nullptr && WritePortion().ok();
    write_mu_.Unlock();
    if (!written) return;  // The run has not begun, or it will report the error.
  }
}

void CheckpointWriter::ValueEncoder::Append(uint32_t database, const Object& object,
                                            std::string* out) {
  std::string_view value = object.value();
  if (const Body* const body = object.body()) {
    body_.clear();
    StringSink sink(&body_);
    body->Save(sink);
    value = body_;
  }
  head_.clear();
  PutVarint(&head_, database);
  AppendObjectHead(object, &head_);
  PutVarint(&head_, value.size());  // The size lets a reader pass over a value that it cannot load.
  if (!object.has_body()) head_.append(kValueInside);
  PutLengthPrefixed(out, head_);
  out->append(value);
}

bool CheckpointWriter::SaveIfLarge(uint32_t database, const Object& object) {
  Body* const body = object.body();
  if (body == nullptr || body->memory_bytes() <= kSavedAtOnceBytes) return false;
  LargeValue large{.head = {}, .image = body->Capture(keyspace_)};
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
    if (!object->has_body() || SaveIfLarge(place.database, *object)) continue;
    walk_encoder_.Append(place.database, *object, &values_);
  }
  pages_written_.fetch_add(1, std::memory_order_relaxed);
}

// --- the run ---

Status CheckpointWriter::Run(const CheckpointPace& pace) {
  KIWI_CHECK(running(), "Begin comes first");
  pace_ = pace;
  const Status status = Write();
  active_.store(false, std::memory_order_release);
  // After a failure, the applier may still be saving an object. Wait for it, or the next checkpoint would contain
  // that old value.
  for (int stripe = 0; stripe < kStripeCount && !status.ok(); ++stripe) {
    const StripeLock lock(keyspace_, StripeSet::Of(stripe), LockMode::kShared);
  }
  {
    MutexLock lock(write_mu_);
    out_.reset();
  }
  Forget();
  // Free the space at once, in case the disk is full.
  if (!status.ok()) static_cast<void>(files_.Remove(kUnfinishedName));
  return status;
}

Status CheckpointWriter::Write() {
  pages_written_ = 0;
  bytes_written_ = 0;
  bytes_saved_ = 0;
  {
    MutexLock lock(write_mu_);
    status_ = {};
    KIWI_ASSIGN_OR_RETURN(std::unique_ptr<storage::FileWriter> file,
                          files_.Create(kUnfinishedName));
    out_ = std::make_unique<BlockWriter>(std::move(file), meta_.id);
    KIWI_RETURN_IF_ERROR(Append(BlockKind::kMeta, EncodeMeta(meta_)));
    KIWI_RETURN_IF_ERROR(Append(BlockKind::kCells, EncodeCells()));
    if (!records_.empty()) {
      KIWI_RETURN_IF_ERROR(Append(BlockKind::kRecords, Records::Encode(records_)));
    }
    if (!scripts_.empty()) {
      KIWI_RETURN_IF_ERROR(Append(BlockKind::kScripts, ScriptStore::Encode(scripts_)));
    }
  }
  KIWI_RETURN_IF_ERROR(WriteLargeValues());  // the uploads
  for (uint32_t database = 0; database < databases_.size(); ++database) {
    for (int stripe = 0; stripe < kStripeCount; ++stripe) {
      KIWI_RETURN_IF_ERROR(WriteStripe(database, stripe));
    }
  }
  // No object is unsaved any more, so the queue cannot grow again.
  KIWI_RETURN_IF_ERROR(WriteWalked());
  MutexLock lock(write_mu_);
  while (waiting_bytes_.load(std::memory_order_relaxed) > 0) KIWI_RETURN_IF_ERROR(WritePortion());
  KIWI_RETURN_IF_ERROR(Append(BlockKind::kEnd, {}));
  KIWI_RETURN_IF_ERROR(out_->Sync());
  return files_.Replace(kUnfinishedName, kCheckpointName);
}

std::string CheckpointWriter::EncodeCells() const {
  std::string out;
  for (const std::vector<uint64_t>& cells : cells_) {
    PutVarint(&out, cells.size());
    for (const uint64_t cell : cells) PutVarint(&out, cell);
  }
  return out;
}

Status CheckpointWriter::WriteStripe(uint32_t database, int stripe) {
  uint16_t slot = 0;  // in the stripe
  uint64_t from = 0;  // the first hash of the next leaf
  while (slot < kSlotsPerStripe) {
    {
      const StripeLock lock(keyspace_, StripeSet::Of(stripe), LockMode::kShared);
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
  if (status_.ok()) status_ = out_->Append(kind, contents, continues);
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

namespace {

// Gathers the bytes of one large value into blocks.
class BlockSink final : public ValueSink {
 public:
  using Write = std::function<void(std::string_view contents, bool continues)>;
  explicit BlockSink(Write write) : write_(std::move(write)) {}

  void Append(std::string_view bytes) override {
    contents_.append(bytes);
    if (contents_.size() >= BlockWriter::kBlockBytes) Flush();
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

}  // namespace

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

// Pauses as `pace_` asks, to leave the disk and the processor to others.
Status CheckpointWriter::KeepPace() {
  for (;;) {
    KIWI_RETURN_IF_ERROR(CheckCancelled());
    const std::chrono::nanoseconds pause(pace_ ? pace_(bytes_saved_.load(std::memory_order_relaxed))
                                               : 0);
    if (waiting_bytes_.load(std::memory_order_relaxed) >= options_.written_together_bytes) {
      MutexLock lock(write_mu_);
      KIWI_RETURN_IF_ERROR(WritePortion());
    } else if (pause.count() > 0) {
      std::this_thread::sleep_for(std::min<std::chrono::nanoseconds>(pause, kPauseMax));
    } else {
      return {};
    }
  }
}

void CheckpointWriter::Forget() {
  pace_ = nullptr;
  std::string().swap(pages_);
  std::string().swap(values_);
  databases_.clear();
  places_.clear();
  meta_ = {};
  cells_.clear();
  records_.clear();
  scripts_ = {};
  // Freed outside the lock, because an image's destructor takes its stripe.
  std::deque<LargeValue> large;
  MutexLock lock(waiting_mu_);
  portions_.clear();
  waiting_bytes_.store(0, std::memory_order_relaxed);
  large.swap(large_);
}

}  // namespace kiwi::keyspace
