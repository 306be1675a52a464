// Search on one node: the indexes, the threads that maintain them, and queries on this node's keys.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/health/conditions.h"
#include "base/metrics/report.h"
#include "base/rpc/rpc.h"
#include "base/status.h"
#include "clients/peers/peer_calls.h"
#include "commands/core/server_view.h"
#include "keyspace/change.h"
#include "keyspace/keyspace.h"
#include "keyspace/metadata.h"
#include "request/stages/admission.h"
#include "search/aggregate/execution.h"
#include "search/language/request.h"
#include "search/node/catalog.h"
#include "search/node/cursors.h"
#include "search/node/index.h"
#include "search/node/indexer.h"
#include "search/node/local_query.h"
#include "search/node/merger.h"
#include "search/node/permits.h"

namespace kiwi::search {

// Asks a node whether it could reserve so many bytes for a definition. DefinitionFits answers.
inline constexpr rpc::Method<uint64_t, bool> kDefinitionFits{"search.fits", 1s};
bool DefinitionFits(uint64_t bytes);

// The class is thread-safe, except where noted.
class Service final : private keyspace::MetadataListener,
                      private keyspace::DocumentListener,
                      private request::WriteThrottle {
 public:
  // Construct this before the first entry is applied, and destroy it after the last. `access` locks
  // `keyspace` for queries. The pointers must outlive this object.
  Service(keyspace::Keyspace* keyspace, commands::KeyspaceView* access,
          request::Admission* admission, peers::PeerCalls* peers, runtime::Runtime* runtime,
          const std::string& data_dir);

  // Begins to build the indexes. Call this after the replay of the log, which it would slow down.
  void Start();
  // Lets waiting queries check their timeouts. Call this several times a second. Never blocks.
  void Tick();

  // The following functions lock stripes, unless the calling thread already holds all of them.

  // Returns null if there is no such index.
  std::shared_ptr<Index> Find(std::string_view name) const;
  std::vector<std::string> Names() const;
  // Runs a query whose schema is the index's. The message of an error is the reply for the client.
  // After kBusy, the caller may wait with Await, and must then Find the index again.
  // The searches share one moment.
  Result<std::vector<Answer>> Search(Index& index, std::span<const Request> searches,
                                     const QueryOptions& options);
  // Runs a plan like a search, and stores Answer::slots in *slots. QueryOptions::for_merging asks
  // for a shard's part of a plan that is not ranked.
  Result<Table> Aggregate(Index& index, const Plan& plan, const QueryOptions& options,
                          SlotBits* slots);
  // Counts the documents exactly, like a query. During a long build it reports the progress
  // instead. Errors are those of Search.
  Result<IndexInfo> Describe(Index& index, const QueryOptions& options);

  // Calls `resume` when a query that got kBusy should try again, and at the latest at the
  // first Tick after its patience has ended. `version` comes from QueryOptions::busy_version.
  void Await(Index& index, uint64_t version, const Patience& patience,
             std::function<void()> resume);

  // Returns false if another member denies kDefinitionFits. The caller must be able to wait.
  bool FitsOtherMembers(uint64_t bytes);

  Cursors& cursors() { return cursors_; }

  // Only the health thread may call this.
  void CheckConditions(health::ConditionList& out);
  void AddStats(metrics::Report& out);

 private:
  void OnMetadataChanged(std::string_view name, const std::string* text) override;
  void OnMetadataReplaced() override;
  void OnDocumentChanged(uint16_t slot, std::string_view key) override;
  void OnDocumentsReplaced() override;
  bool FallsBehind() const override { return indexer_.FallsBehind(); }
  void GiveWay() override { indexer_.GiveWay(); }

  bool engaged() const override { return indexer_.DelaysWriters(); }
  bool Delays(int db, std::string_view key) override;

  // Runs `query` under a permit, with a check that stops it at its deadline.
  Status Run(const QueryOptions& options, FunctionRef<Status(StopCheck&)> query);
  void OnCatalogChanged();
  void WakeThreads();
  // Counts the failed indexes, and with `or_building` also those that are not built yet.
  uint64_t CountFailed(bool or_building) const;
  // Returns true if most members have more working indexes than this node, as of their last
  // replies. `loading` says that the node is not ready, because it builds its indexes.
  bool IsWorseThanMajority(bool loading);

  keyspace::Keyspace& keyspace_;
  commands::KeyspaceView& access_;
  request::Admission& admission_;
  peers::PeerCalls& peers_;
  runtime::Runtime& runtime_;
  Catalog catalog_;
  Merger merger_;
  Indexer indexer_;
  QueryPermits permits_;
  Cursors cursors_;
  std::atomic<bool> started_{false};
  std::atomic<int64_t> stop_ns_{INT64_MAX};  // When queries must end, because of a shutdown.
  // Holds until a check of the conditions finds the node ready apart from its indexes. An index
  // that appears meanwhile may be one that the other nodes have built long ago.
  std::atomic<bool> catching_up_{true};
  // Only the health thread uses these.
  std::optional<peers::Round<uint64_t>> poll_;
  bool worse_than_majority_ = false;
};

}  // namespace kiwi::search
