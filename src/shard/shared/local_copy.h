// Knows which version of the shared state this node has applied, and logs the copies that the first shard sends.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "keyspace/records.h"
#include "shard/node/service.h"
#include "shard/shared/messages.h"

namespace kiwi::shard {

// The class is thread-safe.
class LocalCopy final : private keyspace::RecordListener {
 public:
  // Create it before the node starts. `revoke_default` is called, with all stripes held, if a cluster's first
  // copy gives its default user other passwords. It must close that user's connections.
  LocalCopy(const LocalShard& local, std::function<void()> revoke_default);

  SharedStamp stamp() const;

 private:
  void OnCopy(const std::string& request, const Bus::Reply& reply);
  void OnRecordChanged(std::string_view name, const std::string* text) override;
  void OnRecordsReplaced() override;

  const LocalShard local_;
  const std::function<void()> revoke_default_;
  mutable Mutex mu_;
  SharedStamp stamp_ KIWI_GUARDED_BY(mu_);
  // This is the default user's record from before the first copy. It may be null.
  keyspace::Records::Text own_default_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::shard
