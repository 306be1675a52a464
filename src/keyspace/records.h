// Records are replicated name-value pairs for state that is neither a key nor a setting, such as an
// ACL user ("user:alice"). They are unrelated to the records of a log entry. Like keys, they change
// only through the log and are saved in checkpoints, so all nodes have the same records at each log
// index.
//
// Only the applier changes records, and it holds all stripes exclusively meanwhile (a command asks
// for that with kAllStripes). So it may read them without a stripe; other threads hold any one.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"

namespace kiwi::keyspace {

// Called on the thread that changes a record, with all stripe locks held. The callbacks must be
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
  uint64_t version() const { return version_; }

  void Set(std::string_view name, std::string text);
  bool Remove(std::string_view name);  // Returns false if there is no such record.

  // Call this before the first change. The listener must stay alive as long as records change.
  void AddListener(RecordListener* listener) { listeners_.push_back(listener); }

  // --- checkpoints ---
  Frozen Freeze() const { return {records_.begin(), records_.end()}; }
  static std::string Encode(const Frozen& records);
  Status Load(std::string_view encoded);
  void TakeFrom(Records& loaded);

 private:
  std::map<std::string, Text, std::less<>> records_;
  uint64_t version_ = 1;
  std::vector<RecordListener*> listeners_;
};

}  // namespace kiwi::keyspace
