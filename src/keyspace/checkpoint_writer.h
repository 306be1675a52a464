// Writes checkpoints, one at a time. The writer's thread walks all leaves and saves their objects
// as pages. If the applier changes an object before the walk reaches it, the applier saves that
// object into a queue (ObjectSaver), which the writer's thread drains before it continues. Large
// values are never copied under a lock: they are captured as an image, which the writer's thread
// saves later.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <memory>
#include <string>
#include <unordered_map>
#include <vector>

#include "base/mutex.h"
#include "keyspace/body.h"
#include "keyspace/checkpoint.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/checkpoint_hook.h"
#include "keyspace/impl.h"
#include "keyspace/page.h"
#include "storage/fs/files.h"

namespace kiwi::keyspace {

class CheckpointWriter final : public ObjectSaver {
 public:
  CheckpointWriter(Keyspace* keyspace, storage::Files* files, const CheckpointOptions& options);
  ~CheckpointWriter() override;

  // All stripes held exclusively.
  void Begin(uint64_t applied_index, std::string host);
  Status Run(const CheckpointPace& pace);
  // Makes a running Run end soon with kAborted. Thread-safe.
  void Cancel() { cancelled_.store(true, std::memory_order_relaxed); }
  // Hands the keyspace to another writer. Requires all stripes, exclusively, and no running Run.
  void Detach();

  // See Checkpointer::FallsBehind.
  bool falls_behind() const {
    return waiting_bytes_.load(std::memory_order_relaxed) > options_.queue_bytes_max / 4;
  }
  bool running() const { return active_.load(std::memory_order_acquire); }
  uint64_t pages_written() const { return pages_written_.load(std::memory_order_relaxed); }
  uint64_t bytes_written() const { return bytes_written_.load(std::memory_order_relaxed); }

  void SaveObject(uint32_t database_id, const Object& object) override;

 private:
  struct LargeValue {
    BlockKind kind = BlockKind::kLargeValue;  // or kUpload
    std::string head;                         // head of the object or upload
    std::unique_ptr<ValueImage> image;
  };

  // Encodes objects that are not in a page, and reuses its buffers.
  class ValueEncoder {
   public:
    void Append(uint32_t database, const Object& object, std::string* out);

   private:
    std::string head_;
    std::string body_;
  };

  // Queues an image and returns true if the value is too large to be copied at once.
  bool SaveIfLarge(uint32_t database, const Object& object) KIWI_EXCLUDES(waiting_mu_);
  // Saves the leaf's unsaved objects into pages_ and values_.
  void SaveLeaf(PageHead place, Leaf& leaf) KIWI_EXCLUDES(waiting_mu_);
  size_t walked_bytes() const { return pages_.size() + values_.size(); }
  Status Write();
  std::string EncodeCells() const;
  Status WriteStripe(uint32_t database, int stripe);
  // Returns once at most queue_bytes_max are waiting. The caller holds a stripe.
  void ShrinkQueue() KIWI_EXCLUDES(write_mu_, waiting_mu_);
  // Writes pages_ and values_, and clears them.
  Status WriteWalked() KIWI_EXCLUDES(write_mu_);
  // Writes the oldest portion of the queue, if there is one. Large values are left to the writer's thread.
  Status WritePortion() KIWI_REQUIRES(write_mu_) KIWI_EXCLUDES(waiting_mu_);
  Status WriteLargeValues() KIWI_EXCLUDES(write_mu_, waiting_mu_);
  Status Append(BlockKind kind, std::string_view contents, bool continues = false)
      KIWI_REQUIRES(write_mu_);
  Status CheckCancelled() const;
  // Returns when the walk may go on. Meanwhile it writes the full portions of the queue.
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

  // Set by Begin with all stripes held; constant while active.
  std::vector<std::shared_ptr<Database>> databases_;
  std::unordered_map<uint32_t, uint32_t> places_;  // database id to index in databases_
  StoredMeta meta_;
  Records::Frozen records_;
  ScriptStore::State scripts_;
  std::vector<std::vector<uint64_t>> cells_;  // per stripe; empty if all zero

  // Only the thread in Run uses these.
  CheckpointPace pace_;
  std::string pages_;
  std::string values_;
  std::vector<const Object*> unsaved_;  // scratch for SaveLeaf
  ValueEncoder walk_encoder_;

  Mutex write_mu_;  // before waiting_mu_
  std::unique_ptr<BlockWriter> out_ KIWI_GUARDED_BY(write_mu_);
  Status status_ KIWI_GUARDED_BY(write_mu_);  // the first error

  Mutex waiting_mu_;  // taken with stripes held
  ValueEncoder queue_encoder_ KIWI_GUARDED_BY(waiting_mu_);
  // Values that the applier has saved. Each portion is written at once.
  std::deque<std::string> portions_ KIWI_GUARDED_BY(waiting_mu_);
  std::deque<LargeValue> large_ KIWI_GUARDED_BY(waiting_mu_);
  std::atomic<size_t> waiting_bytes_{0};  // size of portions_; written under waiting_mu_
};

}  // namespace kiwi::keyspace
