// One search index on this node: a view of immutable segments, and the keys that the view lacks.
//
// The invariant: a key's entry in the view is current, or the key is queued, or the scan that
// builds the index has not published the key yet. A key stays queued until the view that has its
// change is published. A query therefore finds every change either in the view or in the queue.
#pragma once

#include <atomic>
#include <bitset>
#include <compare>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <tuple>
#include <unordered_set>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "base/memory_account.h"
#include "base/mutex.h"
#include "base/status.h"
#include "keyspace/keyspace.h"
#include "search/index/bitmap.h"
#include "search/index/graphs.h"
#include "search/index/segment.h"
#include "search/language/schema.h"

namespace kiwi::search {

using SlotBits = std::bitset<kSlotCount>;

// A segment in one view. Copies are cheap, and share what they point to.
struct Part {
  Part(const Schema& schema, std::shared_ptr<const Segment> built);

  SegmentView view() const { return {segment.get(), dead.get(), graphs.get(), &expiries}; }
  bool IsDead(DocId doc) const { return dead != nullptr && dead->Has(doc); }
  size_t live() const { return segment->size() - dead_count; }
  // Returns the live documents' share of the part's memory.
  size_t live_bytes() const;
  // Marks the documents as dead, in a new bitmap. They must be live and distinct.
  void Kill(const std::vector<DocId>& docs);

  std::shared_ptr<const Segment> segment;
  // Includes the graphs before they exist. Otherwise a new graph would make a full cache evict, and
  // the merge that follows would discard the graph, again and again.
  size_t bytes = 0;
  std::shared_ptr<const SlotBits> slots;  // The slots of all documents.
  std::shared_ptr<const Graphs> graphs;   // May be null.
  std::shared_ptr<const Bitmap> dead;     // Null if no document is dead.
  size_t dead_count = 0;
  Expiries expiries;
};

// No key is live in two parts.
using View = std::vector<Part>;

// Returns when the view's entry of the document is due, if that entry has the same values.
std::optional<Due> FindUnchanged(const View& view, const Document& document);

inline constexpr int64_t kUrgeNsMax = 1'000'000'000;

// The queued keys of all indexes. A key that two indexes cover counts twice.
struct Backlog {
  uint64_t keys() const {
    const uint64_t done = finished;  // Read first, so that the difference is never negative.
    return queued - done;
  }

  std::atomic<uint64_t> queued{0};          // Since the start.
  std::atomic<uint64_t> finished{0};        // Since the start, whether indexed or discarded.
  std::atomic<uint64_t> bytes{0};           // The memory of the queues.
  std::atomic<int64_t> urgent_until_ns{0};  // See Index::Urge.
};

// How far a build has scanned the keys: all slots below `slot`, and that slot up to `cursor`.
struct ScanPosition {
  bool ended() const { return slot == kSlotCount; }
  auto operator<=>(const ScanPosition&) const = default;

  uint32_t slot = 0;
  uint64_t cursor = 0;  // The cursor of Db::Scan.
};

// The state of an index on one node, for FT.INFO and the statistics.
struct IndexInfo {
  bool building() const { return scanned_slots < kSlotCount; }

  uint64_t documents = 0;  // In the view.
  uint64_t terms = 0;
  uint64_t records = 0;
  uint64_t bytes = 0;  // As counted for maxmemory.
  uint64_t segments = 0;
  uint64_t pending_graphs = 0;  // The merges and graphs that are due once the index is idle.
  uint64_t scanned_slots = 0;
  uint64_t failures = 0;  // The attempts to index a document that have failed since the build.
  std::string last_error = {};
  std::string last_error_key = {};

  static auto Fields(auto& i) {
    return std::tie(i.documents, i.terms, i.records, i.bytes, i.segments, i.pending_graphs,
                    i.scanned_slots, i.failures, i.last_error, i.last_error_key);
  }
};

// The class is thread-safe. Its locks are taken after stripe locks.
class Index {
 public:
  // Why the index is being built, or would be.
  enum class Cause : uint8_t {
    kCreated,    // FT.CREATE on a running node.
    kLoading,    // The node has started or caught up, and is not ready without the index.
    kRestarted,  // The index has been built before.
  };
  // The index as a query sees it at one moment.
  struct State {
    Status fault;  // The error for queries, if the index cannot answer them.
    bool built = false;
    bool dropped = false;
    Cause cause = Cause::kCreated;
    uint64_t version = 0;  // For Await.
    std::shared_ptr<const View> view = {};
    std::optional<std::vector<std::string>> queued = {};  // Unset if there are too many.
  };
  // The work of one round of the indexer.
  struct Work {
    uint64_t epoch = 0;
    std::vector<std::string> keys = {};
    ScanPosition scan = {};
    std::map<std::string, Due, std::less<>> unchanged = {};  // These `keys` keep their entries.
    // The hashes that could not be indexed, but will change when a field expires, with that time.
    std::vector<std::pair<std::string, int64_t>> rejected = {};
    // The keys whose documents got no memory. They are queued, and the first is taken first.
    std::vector<std::string> postponed = {};
  };

  // `keyspace` and `backlog` must outlive every call.
  Index(std::string name, std::shared_ptr<const Schema> schema, uint64_t checksum,
        const keyspace::Keyspace* keyspace, Backlog* backlog);

  const std::string& name() const { return name_; }
  const std::shared_ptr<const Schema>& schema() const { return schema_; }
  uint64_t checksum() const { return checksum_; }  // Covers the stored text of the definition.

  // --- for the applier, which holds the key's stripe, or all stripes, exclusively ---
  // Queues a changed key, unless the scan has yet to reach it. If the queues have grown too large,
  // restarts the build instead, and returns true. The scan may call this too, under its stripe.
  bool Queue(uint16_t slot, std::string_view key) KIWI_EXCLUDES(mu_);
  // Discards the view and the queue, so that the index is built again.
  void Restart() KIWI_EXCLUDES(mu_);
  // Makes Cause::kLoading the cause of the current build, if there is one.
  void NoteLoading() KIWI_EXCLUDES(mu_);
  // Discards the view and the queue for good. Queue must not be called afterwards.
  void Drop() KIWI_EXCLUDES(mu_);

  // --- for queries ---
  // The result is complete if the caller holds all stripes. It lists up to `queued_max` keys, which
  // may repeat. A rejected hash counts as queued if a field has expired at `now_ms`.
  State Observe(size_t queued_max, int64_t now_ms) const KIWI_EXCLUDES(mu_);
  // Returns the state without the queued keys.
  State state() const { return Observe(0, 0); }
  // Calls `resume` once the index is built and has changed since `version`, or at the next
  // ResumeAll. It runs on any thread, perhaps before Await returns, and must not block.
  void Await(uint64_t version, std::function<void()> resume) KIWI_EXCLUDES(mu_);
  void ResumeAll() KIWI_EXCLUDES(mu_);
  // Makes the applier give way to the indexer however few keys are queued, until EndUrge or the
  // monotonic time `until_ns`. The effect lasts kUrgeNsMax at most, so a waiting query must repeat
  // it.
  void Urge(int64_t until_ns);
  void EndUrge();

  // Collects all keys that change during its life, even in fields that are not indexed.
  class Watch {
   public:
    // `index` must outlive the watch.
    explicit Watch(Index* index);
    ~Watch();
    Watch(const Watch&) = delete;
    Watch& operator=(const Watch&) = delete;

    // Returns the keys since the last call, which may repeat. Returns nullopt if there were too
    // many, or if the index has restarted.
    std::optional<std::vector<std::string>> Take();

   private:
    friend class Index;
    Index& index_;
    // The index's lock guards these fields.
    std::optional<std::vector<std::string>> keys_{std::in_place};
    memory::Reservation room_{memory::Use::kQueries};
  };

  // --- for the indexer ---
  // Takes queued keys until they reach either limit. They stay visible to queries until Publish.
  Work TakeWork(size_t keys_max, size_t bytes_max) KIWI_EXCLUDES(mu_);
  // Notes the progress of `work.scan`. The caller must still hold the stripe that it has scanned.
  void NoteScan(const Work& work) KIWI_EXCLUDES(mu_);
  void NoteFailure(std::string_view key, const Status& error) KIWI_EXCLUDES(mu_);
  // Replaces the entries of `work.keys` by `segment`, which may be null. The other taken keys are
  // queued again. Does nothing if the index has restarted since TakeWork.
  void Publish(const Work& work, std::shared_ptr<const Segment> segment)
      KIWI_EXCLUDES(edit_mu_, mu_);
  // Sets the error for the queries of an index that is never built.
  void SetFault(Status fault) KIWI_EXCLUDES(mu_);
  // Frees the view and the queue. Queries get `fault` until Recover. `futile_limit` is the
  // maxmemory under which eviction has not helped, or 0.
  void Fail(Status fault, uint64_t futile_limit) KIWI_EXCLUDES(mu_);
  // Ends a failure, if the index has been built again.
  void Recover() KIWI_EXCLUDES(mu_);
  bool failed() const { return failed_; }  // False once the index is dropped.
  uint64_t futile_limit() const { return futile_limit_; }
  bool built() const { return built_; }
  // Frees the views that Restart and Drop have discarded, which takes too long for the applier.
  void FreeDiscarded() KIWI_EXCLUDES(mu_);

  // --- for the merger ---
  // Returns a number that changes at each Restart, Fail and Drop. Read it before the view.
  uint64_t epoch() const { return epoch_; }
  std::shared_ptr<const View> view() const KIWI_EXCLUDES(mu_);
  // Returns the monotonic time of the last Publish that has changed a document.
  int64_t published_ns() const { return published_ns_; }
  // Replaces the parts `sources` by `merged`, in which the documents that have died since are dead.
  void Replace(uint64_t epoch, const View& sources, std::shared_ptr<const Segment> merged)
      KIWI_EXCLUDES(edit_mu_, mu_);
  void Attach(const Segment& segment, const std::shared_ptr<const Graphs>& graphs)
      KIWI_EXCLUDES(edit_mu_, mu_);

  // Leaves IndexInfo::pending_graphs at 0.
  IndexInfo Describe() const KIWI_EXCLUDES(mu_);
  // Returns true from the start of a rebuild until its segments are merged. They are larger until
  // then than the index has been before.
  bool settling() const { return settling_; }
  void NoteSettled() { settling_ = false; }
  // Returns the live share of the view's memory, plus the keys of Work::rejected.
  size_t bytes() const { return bytes_ + rejected_bytes_; }

 private:
  using Keys = std::unordered_set<std::string, StringHash, std::equal_to<>>;

  void Discard() KIWI_REQUIRES(mu_);
  void Enqueue(std::string_view key) KIWI_REQUIRES(mu_);
  // Removes `keys` from the backlog.
  void Finish(const Keys& keys) KIWI_REQUIRES(mu_);
  void NoteRejected(const Work& work) KIWI_REQUIRES(mu_);
  // Returns the old view, which the caller should free after it has released mu_.
  std::shared_ptr<const View> Install(View view) KIWI_REQUIRES(mu_);

  const std::string name_;
  const std::shared_ptr<const Schema> schema_;
  const uint64_t checksum_;
  const keyspace::Keyspace& keyspace_;
  Backlog& backlog_;

  // Held while the next view is derived from the current one. The applier and queries never take
  // it.
  Mutex edit_mu_;
  mutable Mutex mu_;
  std::shared_ptr<const View> view_ KIWI_GUARDED_BY(mu_);
  std::vector<std::shared_ptr<const View>> discarded_ KIWI_GUARDED_BY(mu_);
  Keys queued_ KIWI_GUARDED_BY(mu_);
  Keys taken_ KIWI_GUARDED_BY(mu_);  // The keys of the indexer's current round.
  memory::Reservation queue_room_ KIWI_GUARDED_BY(mu_){memory::Use::kIndexer};  // For both sets.
  std::optional<std::string> first_postponed_ KIWI_GUARDED_BY(mu_);             // One of queued_.
  std::map<std::string, int64_t, std::less<>> rejected_ KIWI_GUARDED_BY(mu_);   // See Work.
  std::set<std::pair<int64_t, std::string_view>> rejected_by_time_ KIWI_GUARDED_BY(mu_);
  ScanPosition scan_ KIWI_GUARDED_BY(mu_);
  bool dropped_ KIWI_GUARDED_BY(mu_) = false;
  Cause cause_ KIWI_GUARDED_BY(mu_) = Cause::kCreated;
  uint64_t version_ KIWI_GUARDED_BY(mu_) = 0;
  Status fault_ KIWI_GUARDED_BY(mu_);
  IndexInfo failures_ KIWI_GUARDED_BY(mu_);  // Only the fields about failures are set.
  std::vector<std::function<void()>> waiting_ KIWI_GUARDED_BY(mu_);
  std::vector<Watch*> watches_ KIWI_GUARDED_BY(mu_);
  // These change under mu_.
  std::atomic<uint64_t> epoch_{0};
  std::atomic<bool> built_{false};
  std::atomic<bool> failed_{false};
  std::atomic<uint64_t> futile_limit_{0};
  std::atomic<size_t> bytes_{0};
  std::atomic<size_t> rejected_bytes_{0};
  std::atomic<int64_t> published_ns_{0};

  std::atomic<bool> urged_{false};
  std::atomic<bool> settling_{false};
};

}  // namespace kiwi::search
