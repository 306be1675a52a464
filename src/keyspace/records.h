// Records are replicated name-value pairs for state that is neither a key nor a setting, such as an
// ACL user ("user:alice"). They are unrelated to the records of a log entry. Like keys, they change
// only through the log and are saved in checkpoints, so all nodes have the same records at each log
// index.
//
// Only the applier changes records, and each access is thread-safe. The applier also holds all
// stripes while it changes a record that commands depend on (kAllStripes), so such a record is
// stable for a thread that holds any one. A record that changes often must do without that, because
// one slow reader would stall the applier, and the applier all other readers.
#pragma once

#include <atomic>
#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "base/mutex.h"
#include "base/status.h"

namespace kiwi::keyspace {

// Called on the thread that changes a record, with its stripe locks held. The callbacks must be
// quick, and must not take a stripe lock.
class RecordListener {
 public:
  virtual ~RecordListener() = default;
  // `text` is null if the record was removed.
  virtual void OnRecordChanged(std::string_view name, const std::string* text) = 0;
  // A checkpoint or a snapshot has replaced all records.
  virtual void OnRecordsReplaced() = 0;
};

class Records {
 public:
  using Text = std::shared_ptr<const std::string>;
  using Frozen = std::vector<std::pair<std::string, Text>>;

  // Returns the record's text, or null if there is none. Texts are immutable, so comparing pointers
  // detects a change.
  Text Find(std::string_view name) const;
  // Visits the records whose names begin with `prefix`, in order of name.
  void ForEach(std::string_view prefix,
               FunctionRef<void(std::string_view name, const Text& text)> visit) const;

  // Returns a number that changes whenever a record does. It differs between nodes.
  uint64_t version() const { return version_.load(std::memory_order_relaxed); }

  void Set(std::string_view name, std::string text);
  bool Remove(std::string_view name);  // Returns false if there is no such record.

  // Call this before the first change. The listener must stay alive as long as records change.
  void AddListener(RecordListener* listener) { listeners_.push_back(listener); }

  // --- checkpoints ---
  Frozen Freeze(std::string_view prefix = {}) const KIWI_EXCLUDES(mu_);
  static std::string Encode(const Frozen& records);
  Status Load(std::string_view encoded);
  void TakeFrom(Records& loaded);

 private:
  using Map = std::map<std::string, Text, std::less<>>;

  Map Take() KIWI_EXCLUDES(mu_);
  void Replace(Map records) KIWI_EXCLUDES(mu_);

  mutable Mutex mu_;  // Never held during a callback.
  Map records_ KIWI_GUARDED_BY(mu_);
  std::atomic<uint64_t> version_ = 1;
  std::vector<RecordListener*> listeners_;
};

}  // namespace kiwi::keyspace
