// Cluster state that is neither keys nor settings: named texts, such as the ACL users
// ("user:alice"). Like keys, records change through the log only, and checkpoints and snapshots
// contain them, so that all nodes hold the same at one log index.
//
// Changing records requires all stripes, exclusively (kAllStripes). Reading them requires any one
// stripe.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"

namespace kiwi::keyspace {

// Notified by the thread that makes a change, which holds all stripes. Must be quick, and must take
// no stripe lock.
class RecordListener {
 public:
  virtual ~RecordListener() = default;
  // text: null if the record was removed.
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
  // Visits the records whose names begin with `prefix`, by name.
  void ForEach(std::string_view prefix,
               FunctionRef<void(std::string_view name, const Text& text)> visit) const;

  void Set(std::string_view name, std::string text);
  bool Remove(std::string_view name);  // false: there was none

  // Call before the first change. The listener must outlive the last one.
  void AddListener(RecordListener* listener) { listeners_.push_back(listener); }

  // --- checkpoints ---
  Frozen Freeze() const { return {records_.begin(), records_.end()}; }
  static std::string Encode(const Frozen& records);
  Status Load(std::string_view encoded);
  void TakeFrom(Records& loaded);

 private:
  std::map<std::string, Text, std::less<>> records_;
  std::vector<RecordListener*> listeners_;
};

}  // namespace kiwi::keyspace
