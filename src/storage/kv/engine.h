#pragma once

#include <atomic>
#include <memory>
#include <string_view>

#include "base/status.h"
#include "storage/kv/backend.h"
#include "storage/kv/backend_options.h"

namespace kiwi::storage {

// Held by every iterator and snapshot of an engine, which cannot be closed while there is one.
class View {
 public:
  explicit View(std::atomic<int>* views) : views_(views) { views_->fetch_add(1); }
  ~View() { views_->fetch_sub(1); }
  View(const View&) = delete;
  View& operator=(const View&) = delete;

 private:
  std::atomic<int>* views_;
};

// The adapter of an on-disk engine; the methods are those of Backend. ManagedBackend adds the
// directory lock, the failed state, Resume and write statistics, so an engine need not remember a
// failure or recover while it is open.
class Engine {
 public:
  virtual ~Engine() = default;
  virtual Status Write(const WriteOptions& options, WriteBatch* batch) = 0;
  virtual Status Sync() = 0;
  virtual Status Flush() = 0;
  virtual Status Compact() = 0;
  virtual Status Get(const ReadOptions& options, std::string_view key,
                     std::string* value) const = 0;
  virtual std::unique_ptr<Iterator> NewIterator(const ReadOptions& options) const = 0;
  virtual std::unique_ptr<const Snapshot> GetSnapshot() const = 0;
  virtual Stats GetStats() const = 0;
  // Returns the size of the files that the engine removes at its next opening, before it writes.
  virtual uint64_t LeftoverBytes() const { return 0; }
};

// Constant that describes one kind of engine.
struct EngineKind {
  std::string_view name;
  // Opens a directory that is locked, and refuses damaged data (kCorruption). `views` outlives the
  // engine.
  Result<std::unique_ptr<Engine>> (*open)(const BackendOptions& options, std::atomic<int>* views);
  // Creates a batch that works with every instance, including those opened later.
  std::unique_ptr<WriteBatch> (*new_batch)();
};

}  // namespace kiwi::storage
