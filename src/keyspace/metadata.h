// Metadata is the replicated state that is neither a key nor a setting. It consists of items, each
// a name and a text, such as an ACL user ("user:alice"). Like keys, items change only through the
// log and are saved in checkpoints, so all nodes have the same metadata at each log index.
//
// Only the applier changes items, and each access is thread-safe. The applier also holds all
// stripes while it changes an item that commands depend on (kAllStripes), so such an item is
// stable for a thread that holds any one. An item that changes often must do without that, because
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

// Called on the thread that changes an item, with its stripe locks held. The callbacks must be
// quick, and must not take a stripe lock.
class MetadataListener {
 public:
  virtual ~MetadataListener() = default;
  // `text` is null if the item was removed.
  virtual void OnMetadataChanged(std::string_view name, const std::string* text) = 0;
  // A checkpoint or a snapshot has replaced all items.
  virtual void OnMetadataReplaced() = 0;
};

class Metadata {
 public:
  using Text = std::shared_ptr<const std::string>;
  using Frozen = std::vector<std::pair<std::string, Text>>;

  // Returns the item's text, or null if there is none. Texts are immutable, so comparing pointers
  // detects a change.
  Text Find(std::string_view name) const;
  // Visits the items whose names begin with `prefix`, in order of name.
  void ForEach(std::string_view prefix,
               FunctionRef<void(std::string_view name, const Text& text)> visit) const;

  // Returns a number that changes whenever an item does. It differs between nodes.
  uint64_t version() const { return version_.load(std::memory_order_relaxed); }

  void Set(std::string_view name, std::string text);
  bool Remove(std::string_view name);  // Returns false if there is no such item.

  // Call this before the first change. The listener must stay alive as long as items change.
  void AddListener(MetadataListener* listener) { listeners_.push_back(listener); }

  // --- checkpoints ---
  Frozen Freeze(std::string_view prefix = {}) const KIWI_EXCLUDES(mu_);
  static std::string Encode(const Frozen& items);
  Status Load(std::string_view encoded);
  void TakeFrom(Metadata& loaded);

 private:
  using Map = std::map<std::string, Text, std::less<>>;

  Map Take() KIWI_EXCLUDES(mu_);
  void Replace(Map items) KIWI_EXCLUDES(mu_);

  mutable Mutex mu_;  // Never held during a callback.
  Map items_ KIWI_GUARDED_BY(mu_);
  std::atomic<uint64_t> version_ = 1;
  std::vector<MetadataListener*> listeners_;
};

}  // namespace kiwi::keyspace
