// Lets a logged script count the receivers of any channel, alike on every node and in every replay.
//
// Each node keeps its view of the subscriptions in a hash table with versioned buckets. The
// metadata items hold a copy of that table, which may be old or missing. A logged call carries
// a delta: the buckets that have changed since that copy. The applier looks for a bucket first in
// the delta, and then in the copy. Refreshing the copy only makes later deltas shorter, so a
// refresh may be lost, repeated or overtaken.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/function_ref.h"
#include "base/mutex.h"
#include "base/random.h"
#include "commands/core/command.h"
#include "commands/core/pubsub_view.h"

namespace kiwi::keyspace {
class Metadata;
}

namespace kiwi::commands {

// Identifies a state of a node's table.
struct SubscriberVersion {
  uint64_t node = 0;
  uint64_t run = 0;  // Random for each process.
  uint64_t changes = 0;

  static auto Fields(auto& v) { return std::tie(v.node, v.run, v.changes); }
};

// The decoded result of SubscriberTable::EncodeDelta, into which it points.
struct SubscriberDelta {
  struct Bucket {
    uint32_t index = 0;
    std::string_view text;

    static auto Fields(auto& b) { return std::tie(b.index, b.text); }
  };

  SubscriberVersion version;
  uint64_t base = 0;            // The number of changes that the copy must have. 0 needs no copy.
  uint64_t prefix_lengths = 0;  // Bit n is set if a pattern may be filed under n bytes.
  std::vector<Bucket> buckets = {};  // Sorted by index.

  static auto Fields(auto& d) { return std::tie(d.version, d.base, d.prefix_lengths, d.buckets); }

  // Returns the number of subscribers that a message would reach, and charges `budget`. Returns
  // nullopt if a subscription that may match did not fit into the table, or if the copy is gone.
  // Only the applier may call this.
  std::optional<uint64_t> Count(SubscriptionKind kind, std::string_view channel,
                                const keyspace::Metadata& metadata, Budget& budget) const;
};

// Thread-safe. Holds at most 16 MB, or 1/128 of the memory if that is less.
class SubscriberTable {
 public:
  // Adds `change`, which may be negative, to the subscribers of `name`.
  void Add(SubscriptionKind kind, std::string_view name, int64_t change) KIWI_EXCLUDES(mu_);

  // Encodes the changes since the copy in `metadata`. `node` is this node's id. Returns nullopt if
  // they take more than about `bytes_max`, and an empty string if nobody subscribes.
  std::optional<std::string> EncodeDelta(const keyspace::Metadata& metadata, uint64_t node,
                                         size_t bytes_max) const KIWI_EXCLUDES(mu_);
  // Returns the command that refreshes the copy, and drops the copies of former members. Returns an
  // empty vector if the copy is current.
  std::vector<std::string> MakeRefreshCommand(const keyspace::Metadata& metadata, uint64_t node,
                                              FunctionRef<bool(uint64_t)> is_member) const
      KIWI_EXCLUDES(mu_);

 private:
  struct Bucket {
    uint64_t last_change = 0;
    std::string text;
  };

  const uint64_t run_ = EntropySeed();
  mutable Mutex mu_;
  std::map<uint32_t, Bucket> buckets_ KIWI_GUARDED_BY(mu_);
  std::map<uint64_t, uint32_t> by_last_change_ KIWI_GUARDED_BY(mu_);  // Keys of buckets_.
  uint64_t changes_ KIWI_GUARDED_BY(mu_) = 0;
  uint64_t prefix_lengths_ KIWI_GUARDED_BY(mu_) = 0;
  size_t bytes_ KIWI_GUARDED_BY(mu_) = 0;
};

// `_subscribers delta former-members` comes from MakeRefreshCommand.
inline constexpr std::string_view kRefreshSubscribersCommand = "_subscribers";
void RefreshSubscribers(Context& ctx);

}  // namespace kiwi::commands
