#include "search/node/service.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <utility>

#include "base/clock.h"
#include "base/memory_account.h"
#include "base/text.h"
#include "commands/shared_state.h"
#include "search/aggregate/rows.h"

namespace kiwi::search {
namespace {

using health::Severity;

constexpr char kCrashFileName[] = "index-crash";
constexpr int64_t kStopGraceNs = 1'000'000'000;
// The busy_version of a query that waits for a permit instead of its index.
constexpr uint64_t kLacksPermit = UINT64_MAX;

constexpr health::Kind kIndexLoading = {"index-loading", Severity::kUnavailable, health::kUnready,
                                        "wait, or drop the index with FT.DROPINDEX"};
constexpr health::Kind kIndexBuilding = {"index-building", Severity::kDegraded, health::kNoEffect,
                                         "wait, or drop the index with FT.DROPINDEX"};
// Its message is the error of the queries, which names the remedy for its cause.
constexpr health::Kind kIndexFailed = {"index-failed", Severity::kDegraded, health::kNoEffect,
                                       "FT.DROPINDEX drops an index and keeps its keys"};
constexpr health::Kind kIndexMissing = {"index-missing", Severity::kDegraded, health::kUnready,
                                        "remove the cause that index-failed names"};

// Returns the number of a member's indexes that cannot answer queries.
constexpr rpc::Method<rpc::Nothing, uint64_t> kCountUnusable{"search.unusable", 5s};

// Describes the first build whose cause is, or is not, Cause::kLoading. A failed index has
// none, because it may fail on all nodes, and must not make them all unready.
std::string DescribeBuild(const Indexes& indexes, bool loading) {
  for (const std::shared_ptr<Index>& index : indexes) {
    const Index::State state = index->state();
    if (state.built || state.dropped || !state.fault.ok() ||
        (state.cause == Index::Cause::kLoading) != loading)
      continue;
    return fmt::format("queries need the search index {}, of which {} % are built",
                       Printable(index->name(), 256),
                       index->Describe().scanned_slots * 100 / kSlotCount);
  }
  return {};
}

}  // namespace

bool DefinitionFits(uint64_t bytes) {
  return memory::Reservation(memory::Use::kDefinitions).TryResize(bytes);
}

Service::Service(keyspace::Keyspace* keyspace, commands::KeyspaceView* access,
                 request::Admission* admission, peers::PeerCalls* peers, runtime::Runtime* runtime,
                 const std::string& data_dir)
    : keyspace_(*keyspace),
      access_(*access),
      admission_(*admission),
      peers_(*peers),
      runtime_(*runtime),
      catalog_(keyspace, data_dir + "/" + kCrashFileName),
      merger_(keyspace, &catalog_, runtime),
      indexer_(keyspace, &catalog_, &merger_, runtime),
      cursors_(peers, runtime) {
  peers_.Serve(kDefinitionFits, &DefinitionFits, peers_.service());
  peers_.Serve(
      kCountUnusable, [this] { return CountFailed(/*or_building=*/true); }, peers_.service());
  // A shutdown ends all waits. Running queries get another second.
  runtime->OnStop(runtime::Phase::kBeforeDrain, [this] {
    stop_ns_ = SystemClock().MonotonicNs() + kStopGraceNs;
    Tick();
  });
  keyspace_.metadata().AddListener(this);
  OnMetadataReplaced();
}

void Service::Start() {
  catalog_.FreeDropped();
  started_ = true;
  if (!catalog_.enabled()->empty()) WakeThreads();
}

void Service::Tick() {
  const std::shared_ptr<const Indexes> indexes = catalog_.enabled();
  if (!indexes->empty() && !(indexer_.started() && merger_.started())) WakeThreads();
  for (const std::shared_ptr<Index>& index : *indexes) index->ResumeAll();
  cursors_.DropIdle();
  permits_.Tick(stop_ns_ == INT64_MAX ? SystemClock().MonotonicNs() : INT64_MAX);
}

bool Service::FitsOtherMembers(uint64_t bytes) {
  peers::Round<bool> round = peers_.CallAll(kDefinitionFits, bytes);
  return !round.ended.Wait(runtime_.Never(runtime_.stopping())).ok() ||
         std::ranges::all_of(round.outcome->replies, [](const auto& fits) { return fits.second; });
}

// --- the applier ---

void Service::OnMetadataChanged(std::string_view name, const std::string* /*text*/) {
  if (!name.starts_with(commands::kIndexItems)) return;
  name.remove_prefix(commands::kIndexItems.size());
  catalog_.Follow(name);
  if (const auto index = catalog_.Find(name); index && catching_up_) index->NoteLoading();
  OnCatalogChanged();
}

void Service::OnMetadataReplaced() {
  const bool had_any = !catalog_.empty();
  catalog_.FollowAll();
  if (!had_any && catalog_.empty()) return;
  OnDocumentsReplaced();
  for (const auto indexes = catalog_.enabled(); const std::shared_ptr<Index>& index : *indexes)
    index->NoteLoading();
}

void Service::OnCatalogChanged() {
  keyspace_.set_document_listener(catalog_.empty() ? nullptr : this);
  admission_.SetThrottle(catalog_.empty() ? nullptr : this);
  catalog_.ChargeMemory();
  WakeThreads();
}

void Service::OnDocumentChanged(uint16_t slot, std::string_view key) {
  if (catalog_.MayCover(key)) indexer_.Queue(slot, key);
}

void Service::OnDocumentsReplaced() {
  for (const auto indexes = catalog_.enabled(); const std::shared_ptr<Index>& index : *indexes)
    index->Restart();
  OnCatalogChanged();
}

bool Service::Delays(int db, std::string_view key) {
  const auto covers = [key](const std::shared_ptr<Index>& index) {
    return index->schema()->Covers(key);
  };
  if (db != 0 || std::ranges::none_of(*catalog_.enabled(), covers)) return false;
  indexer_.CountWait(kPause);
  return true;
}

void Service::WakeThreads() {
  if (!started_) return;
  indexer_.Wake();
  merger_.Wake();
}

// --- queries ---

std::shared_ptr<Index> Service::Find(std::string_view name) const {
  std::shared_ptr<Index> index;
  access_.Read(0, keyspace::StripeSet::Of(0), [&](keyspace::Db&) { index = catalog_.Find(name); });
  return index;
}

std::vector<std::string> Service::Names() const {
  std::vector<std::string> names;
  access_.Read(0, keyspace::StripeSet::Of(0), [&](keyspace::Db&) { names = catalog_.Names(); });
  return names;
}

Status Service::Run(const QueryOptions& options, FunctionRef<Status(StopCheck&)> query) {
  QueryPermits::Claim claim(&permits_, options.patience.since_ns);
  StopCheck stop(
      [&] {
        const int64_t now_ns = SystemClock().MonotonicNs();
        return now_ns >= stop_ns_ || options.patience.EndedAt(now_ns) ||
               (options.held == nullptr && !claim.Extend());
      },
      options.memory);
  Status status = query(stop);
  if (claim.refused()) {
    if (options.busy_version != nullptr) *options.busy_version = kLacksPermit;
    status = Status(StatusCode::kBusy, std::string(stop.status().message()));
  }
  if (status.code() != StatusCode::kBusy || stop_ns_ == INT64_MAX) return status;
  return {StatusCode::kUnavailable, std::string(status.message())};
}

Result<std::vector<Answer>> Service::Search(Index& index, std::span<const Request> searches,
                                            const QueryOptions& options) {
  std::vector<Answer> answers;
  KIWI_RETURN_IF_ERROR(Run(options, [&](StopCheck& stop) -> Status {
    KIWI_ASSIGN_OR_RETURN(answers, RunLocalQueries(access_, index, searches, options, stop));
    return {};
  }));
  return answers;
}

Result<Table> Service::Aggregate(Index& index, const Plan& plan, const QueryOptions& options,
                                 SlotBits* slots) {
  Table table;
  const auto aggregate = [&](StopCheck& stop) -> Status {
    Execution execution(&plan,
                        options.for_merging ? Execution::Role::kShard : Execution::Role::kWhole,
                        options.bytes_max, &stop);
    if (plan.ranked) {
      KIWI_ASSIGN_OR_RETURN(const std::vector<Answer> pages,
                            RunLocalQueries(access_, index, plan.searches, options, stop));
      *slots = pages[0].slots;
      KIWI_RETURN_IF_ERROR(AddRankedRows(plan, pages, execution));
    } else {
      const auto add = [&](const MatchedSegment& matched) {
        return AddMatchedRows(plan, matched, execution, stop);
      };
      KIWI_ASSIGN_OR_RETURN(
          *slots, VisitLocalMatches(access_, index, plan.searches[0], options, stop, add));
    }
    KIWI_ASSIGN_OR_RETURN(table, execution.Finish());
    return {};
  };
  KIWI_RETURN_IF_ERROR(Run(options, aggregate));
  return table;
}

Result<IndexInfo> Service::Describe(Index& index, const QueryOptions& options) {
  IndexInfo info = index.Describe();
  info.pending_graphs = merger_.CountPending(index);
  if (const Status fault = index.state().fault; !fault.ok()) {
    info.last_error = fault.message();
    return info;
  }
  constexpr std::string_view kCountAll[] = {"*", "LIMIT", "0", "0"};
  KIWI_ASSIGN_OR_RETURN(const Request request, ParseRequest(index.schema(), kCountAll));
  const Result<std::vector<Answer>> all = Search(index, {&request, 1}, options);
  if (all.ok()) info.documents = all->front().total;
  return all.ok() || info.building() ? Result<IndexInfo>(std::move(info)) : all.status();
}

void Service::Await(Index& index, uint64_t version, const Patience& patience,
                    std::function<void()> resume) {
  if (version == kLacksPermit) {
    permits_.Await(patience, std::move(resume));
  } else {
    index.Await(version, std::move(resume));
  }
  if (stop_ns_ != INT64_MAX) Tick();  // No later Tick is sure to come.
}

// --- health and statistics ---

uint64_t Service::CountFailed(bool or_building) const {
  uint64_t count = catalog_.disabled().ok() ? 0 : 1;
  for (const auto indexes = catalog_.enabled(); const std::shared_ptr<Index>& index : *indexes)
    count += index->failed() || (or_building && !index->built()) ? 1 : 0;
  return count;
}

// Only a minority can be worse than a majority, so a load balancer never loses most of its nodes.
bool Service::IsWorseThanMajority(bool loading) {
  const uint64_t failed = CountFailed(/*or_building=*/false);
  if (failed == 0) {
    poll_.reset();
    // Without this presumption, a rolling restart could go on before the first replies arrive.
    worse_than_majority_ = loading;
    return false;
  }
  if (poll_) {
    if (!poll_->ended.ready()) return worse_than_majority_;
    const peers::Outcome<uint64_t>& others = *poll_->outcome;
    const auto better = std::ranges::count_if(
        others.replies, [failed](const auto& reply) { return reply.second < failed; });
    worse_than_majority_ = 2 * better > 1 + std::ssize(others.replies) + std::ssize(others.silent);
  }
  poll_ = peers_.CallAll(kCountUnusable);
  return worse_than_majority_;
}

void Service::CheckConditions(health::ConditionList& out) {
  // Never set it again: after a loss of quorum, an FT.CREATE would make all nodes unready at once.
  if (out.found().ready()) catching_up_ = false;
  const std::shared_ptr<const Indexes> indexes = catalog_.enabled();
  const bool loading = out.Check(kIndexLoading, DescribeBuild(*indexes, /*loading=*/true));
  out.Check(kIndexBuilding, DescribeBuild(*indexes, /*loading=*/false), {.after_ms = 1000});
  Status fault = catalog_.disabled();
  for (const std::shared_ptr<Index>& index : *indexes) {
    if (fault.ok()) fault = index->state().fault;
  }
  // Leave out the code of the error reply.
  out.Check(kIndexFailed, Printable(fault.message().substr(fault.message().find(' ') + 1), 2048));
  out.Check(kIndexMissing, health::If(IsWorseThanMajority(loading),
                                      "a search index has failed here, but works on most members"));
}

void Service::AddStats(metrics::Report& out) {
  const metrics::Rows rows(out, metrics::kInfoModules | metrics::kPageRuntime);
  if (!rows) return;
  const std::shared_ptr<const Indexes> indexes = catalog_.enabled();
  IndexInfo sum;
  size_t building = 0;
  for (const std::shared_ptr<Index>& index : *indexes) {
    const IndexInfo info = index->Describe();
    sum.documents += info.documents;
    sum.segments += info.segments;
    sum.bytes += info.bytes;
    building += info.building() ? 1 : 0;
  }
  rows.Gauge("search_number_of_indexes", {"kiwi_search_indexes", "Search indexes."},
             indexes->size());
  rows.Gauge("search_building_indexes",
             {"kiwi_search_building_indexes", "Search indexes that are being built."}, building);
  rows.Gauge("search_documents", {"kiwi_search_documents", "Documents in all search indexes."},
             sum.documents);
  rows.Gauge("search_segments", {"kiwi_search_segments", "Segments of all search indexes."},
             sum.segments);
  rows.Gauge("search_used_memory_indexes",
             {"kiwi_search_memory_bytes", "Memory of the search indexes, as maxmemory counts it."},
             sum.bytes);
  rows.Gauge("search_queued_keys",
             {"kiwi_search_queued_keys", "Changed keys that wait for the indexer."},
             catalog_.backlog().keys());
  rows.Counter("search_indexed_documents",
               {"kiwi_search_indexed_documents_total", "Documents that the indexer has added."},
               indexer_.indexed());
  rows.Counter("search_scanned_keys",
               {"kiwi_search_scanned_keys_total", "Keys that the builds of indexes have visited."},
               indexer_.scanned());
  rows.Counter("search_indexing_failures",
               {"kiwi_search_indexing_failures_total", "Documents that could not be indexed."},
               indexer_.failures());
  rows.Counter("search_merges", {"kiwi_search_merges_total", "Merges of segments."},
               merger_.merges());
  rows.Counter("search_write_wait_us",
               {"kiwi_search_write_wait_seconds_total",
                "Time for which writes have waited for the indexer.", metrics::kFromUs},
               indexer_.waited_ns() / 1000);
}

}  // namespace kiwi::search
