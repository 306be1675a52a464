#include "search/node/local_query.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <deque>
#include <iterator>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <unordered_map>
#include <unordered_set>
#include <utility>

#include "base/clock.h"
#include "base/coding.h"
#include "base/function_ref.h"
#include "base/thresholds.h"
#include "keyspace/slot_states.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/json_value.h"
#include "keyspace/types/value_cursor.h"
#include "search/index/document.h"
#include "search/index/evaluate.h"
#include "search/index/stop_check.h"

namespace kiwi::search {
namespace {

using keyspace::Db;
using keyspace::Object;

// A query indexes at most this much itself. Otherwise it waits for the indexer. Any single document
// must fit, or else a client that keeps rewriting it would starve the queries.
constexpr size_t kChangedKeysMax = 4096;
constexpr size_t kChangedBytesMax = kIndexedBytesMax + (size_t{1} << 20);
constexpr int64_t kChangedNsMax = 10'000'000;  // For copying, which holds up all writes.
// How long step 3 may evaluate new segments. The time doubles with each attempt, so that a slow
// query ends even if segments keep coming.
constexpr int64_t kLockedNsMin = 1'000'000;
constexpr int64_t kLockedNsMax = 16'000'000;

int64_t QueryClockNs() { return SystemClock().MonotonicNs(); }

// Advances `ranks` past the next `count` hits of the merged rankings, in logarithmic time. Each
// round looks `step` hits ahead in every ranking. The best of those hits has fewer than `step`
// before it in each ranking, so it is among the next `count`.
void SkipHits(const Request& request, std::span<const Matches* const> rankings, size_t count,
              std::vector<size_t>& ranks) {
  while (count > 0 && !rankings.empty()) {
    const size_t step = std::max<size_t>(1, count / rankings.size());
    const Hit* best = nullptr;
    size_t chosen = 0;
    size_t taken = 0;
    for (size_t i = 0; i < rankings.size(); ++i) {
      const size_t ahead = std::min(step, rankings[i]->ranked() - ranks[i]);
      if (ahead == 0) continue;
      const Hit& hit = rankings[i]->hit(ranks[i] + ahead - 1);
      if (best != nullptr && !RanksBefore(request, hit, *best)) continue;
      best = &hit;
      chosen = i;
      taken = ahead;
    }
    if (best == nullptr) return;
    ranks[chosen] += taken;
    count -= taken;
  }
}

// The fields of a hash that a query returns. Unset for all.
using WantedFields = std::optional<std::unordered_set<std::string_view>>;

// A document as it was at the query's moment. Constructing one requires its stripe. If it holds a
// cursor, no stripe may be locked while it is used or destroyed.
class HeldDocument {
 public:
  HeldDocument() = default;  // A hash without fields.
  HeldDocument(const Db& db, const Object& object, const WantedFields* wanted, bool by_cursor)
      : wanted_(wanted) {
    if (object.type() == keyspace::Type::kJson) {
      const std::string_view block = keyspace::JsonOf(object).packed();
      if (by_cursor) {
        json_ = std::make_unique<keyspace::StringCursor>(db.keyspace(), object, 0, block.size());
      } else {
        bytes_ = block;
      }
    } else if (by_cursor) {
      hash_ = std::make_unique<keyspace::HashCursor>(db, object);
    } else {
      keyspace::LiveFields(db, object).ForEach([this](keyspace::HashField f) { Keep(f); });
    }
  }

  size_t copied_bytes() const { return bytes_.size(); }

  // Call this at most once.
  Result<Content> TakeContent(const Request& request, const Hit& hit, StopCheck& stop,
                              size_t bytes_max) {
    if (json_ != nullptr) json_->AppendTo(&bytes_);
    if (hash_ != nullptr) hash_->ForEach([this](keyspace::HashField f) { Keep(f); });
    const std::string bytes = std::move(bytes_);
    if (request.schema->on_json)
      return bytes.empty()
                 ? Content()
                 : ContentOfJson(request, hit, json::Value(bytes.data()), stop, bytes_max);
    std::vector<keyspace::HashField> fields;
    std::string_view rest = bytes;
    for (keyspace::HashField f;
         GetLengthPrefixed(&rest, &f.field) && GetLengthPrefixed(&rest, &f.value);) {
      fields.push_back(f);
    }
    return ContentOfHash(request, hit, fields, stop, bytes_max);
  }

 private:
  void Keep(keyspace::HashField field) {
    if (*wanted_ && !(*wanted_)->contains(field.field)) return;
    PutLengthPrefixed(&bytes_, field.field);
    PutLengthPrefixed(&bytes_, field.value);
  }

  const WantedFields* wanted_ = nullptr;
  std::string bytes_;  // The packed JSON value, or the names and values of the hash's fields.
  std::unique_ptr<keyspace::StringCursor> json_;
  std::unique_ptr<keyspace::HashCursor> hash_;
};

// One run of a query. The steps are those of the header.
class LocalQuery {
 public:
  LocalQuery(commands::KeyspaceView* access, Index* index, const Request& request,
             const QueryOptions& options, StopCheck* stop)
      : access_(*access),
        index_(*index),
        schema_(*index->schema()),
        request_(request),
        options_(options),
        stop_(*stop) {
    if (!request.returned) return;
    wanted_.emplace();
    for (const ReturnedField& field : *request.returned) wanted_->insert(field.identifier);
  }

  Result<Answer> Run() {
    // A shard would have to copy all documents before the page, while it holds up writes.
    if (options_.for_merging && !request_.no_content && request_.offset > kResultsMax) {
      return Status(StatusCode::kInvalidArgument,
                    fmt::format("OFFSET exceeds maximum of {} with shards, except with NOCONTENT",
                                kResultsMax));
    }
    const bool scored = request_.query.scored_clauses != 0;
    KIWI_RETURN_IF_ERROR(Locked([&](const Db& db) {
      const Status observed = Observe(db);
      return observed.ok() && scored ? CopyChanged(db) : observed;
    }));
    KIWI_RETURN_IF_ERROR(Weigh(scored));

    bool at_moment = false;
    for (int64_t locked_ns = kLockedNsMin; !at_moment;
         locked_ns = std::min(2 * locked_ns, kLockedNsMax)) {
      KIWI_RETURN_IF_ERROR(EvaluateView(stop_));
      outdated_.clear();
      KIWI_RETURN_IF_ERROR(
          Locked([&](const Db& db) { return TakeMoment(db, locked_ns, &at_moment); }));
    }
    for (const Part& part : view_) Collect(evaluated_.at(part.segment.get()).matches);
    KIWI_RETURN_IF_ERROR(EvaluateChanged());
    return MakeAnswer();
  }

 private:
  // The matches in one segment, and how far they are masked.
  struct Evaluated {
    Part part;
    int64_t expiry_ms;
    Matches matches;
  };

  Status Locked(FunctionRef<Status(const Db&)> step) {
    Status status;
    access_.Read(0, keyspace::StripeSet::All(), [&](Db& db) {
      keyspace::AccessContext access = options_.held != nullptr ? *options_.held : db.access();
      access.due = options_.due;
      access.notes_access = options_.notes_access;
      status = step(Db(db.keyspace(), 0, access));
    });
    return status;
  }

  // Step 3. Leaves *taken false if new segments take longer than `locked_ns` to evaluate.
  Status TakeMoment(const Db& db, int64_t locked_ns, bool* taken) {
    KIWI_RETURN_IF_ERROR(Observe(db));
    StopCheck brief([end_ns = QueryClockNs() + locked_ns] { return QueryClockNs() >= end_ns; });
    *taken = EvaluateView(brief).ok();
    if (!*taken) return {};
    KIWI_RETURN_IF_ERROR(CopyChanged(db));
    index_.EndUrge();
    return HoldDocuments(db);
  }

  Status AnswerTooLarge() const {
    return {
        StatusCode::kInvalidArgument,
        fmt::format("ERR the documents exceed {} bytes; lower LIMIT, or use RETURN or NOCONTENT",
                    options_.bytes_max)};
  }

  Status Lags() const {
    const IndexInfo info = index_.Describe();
    return {StatusCode::kBusy,
            info.building() ? fmt::format("LOADING the index {} is being built, and {} % are done",
                                          index_.name(), info.scanned_slots * 100 / kSlotCount)
                            : "LOADING the index " + index_.name() + " lacks too many changes"};
  }

  // The usual backpressure counts keys, so it lets a backlog of a few large documents persist.
  Status TooMuchChanged() {
    if (options_.held == nullptr) index_.Urge(options_.patience.deadline_ns);
    return Lags();
  }

  // Finds the view, and the keys for which it cannot answer.
  Status Observe(const Db& db) {
    ObserveTimeAndSlots(db);
    Index::State state = index_.Observe(kChangedKeysMax, RunningMs(db));
    if (options_.busy_version != nullptr) *options_.busy_version = state.version;
    KIWI_RETURN_IF_ERROR(state.fault);
    if (state.dropped || !state.queued || (!state.built && db.size() > kChangedKeysMax))
      return Lags();
    if (state.built) {
      view_ = *state.view;
      changed_ = std::move(*state.queued);
    } else {  // A small database needs no index.
      view_.clear();
      changed_.clear();
      db.ForEach([this](const Object& object) {
        if (IsCovered(schema_, object)) changed_.emplace_back(object.key());
      });
    }

    // A hash outlives the expiry of some of its fields. Any other document that is due is gone.
    const bool may_outlive = !schema_.on_json && db.expiring_hashes() != 0;
    for (const Part& part : view_) {
      NoteDueKeys(db, part);
      if (!may_outlive) continue;
      for (const DocId doc : DueDocs(part, expiry_ms_)) {
        if (part.segment->outlives_due(doc) && !part.IsDead(doc))
          changed_.emplace_back(part.segment->key(doc));
        if (changed_.size() > kChangedKeysMax) return Lags();
      }
    }
    std::ranges::sort(changed_);
    changed_.erase(std::unique(changed_.begin(), changed_.end()), changed_.end());
    return {};
  }

  // Masks cannot be taken back, so the results are of no use if a masked key may have returned.
  // That happens when a slot arrives, and when an import suspends expiry.
  void ObserveTimeAndSlots(const Db& db) {
    const int64_t before_ms = std::exchange(expiry_ms_, db.access().expiry_ms());
    if (expiry_ms_ < before_ms) evaluated_.clear();
    const keyspace::SlotStates& slots = db.keyspace().slots();
    if (slots_version_ == slots.version()) return;
    slots_version_ = slots.version();
    evaluated_.clear();
    for (uint16_t slot = 0; slot < kSlotCount; ++slot) unserved_[slot] = !slots.serves(slot);
  }

  // Returns the time up to which expiries matter to the query (keyspace/due_keys.h).
  int64_t RunningMs(const Db& db) const {
    return db.access().due_keys() == nullptr ? expiry_ms_ : db.display_ms();
  }

  static std::span<const DocId> DueDocs(const Part& part, int64_t now_ms) {
    const std::span<const DocId> due = part.segment->DueAt(now_ms);
    return due.subspan(std::min(due.size(), part.dead_due));
  }

  // Any document that has expired since the last entry may decide the answer.
  void NoteDueKeys(const Db& db, const Part& part) const {
    keyspace::DueKeys* const due = db.access().due_keys();
    if (due == nullptr) return;
    const std::span<const DocId> docs = DueDocs(part, RunningMs(db));
    for (const DocId doc : docs.subspan(DueDocs(part, expiry_ms_).size())) {
      if (part.IsDead(doc)) continue;
      due->Met(0, part.segment->key(doc), part.segment->due_ms(doc), expiry_ms_);
      if (due->expired().size() == keyspace::DueKeys::kMaxKeys) return;
    }
  }

  // Visits the part's changed documents, and its due documents after the first `skip`.
  void ForEachStale(const Part& part, size_t skip, FunctionRef<void(DocId)> visit) const {
    for (const std::string& key : changed_) {
      if (const std::optional<DocId> doc = part.segment->Find(key)) visit(*doc);
    }
    const std::span<const DocId> due = part.segment->DueAt(expiry_ms_);
    for (const DocId doc : due.subspan(std::min(skip, due.size()))) visit(doc);
  }

  // Returns the part without its stale documents and those of unserved slots. The result may point
  // to `storage`.
  SegmentView WithoutStale(const Part& part, Bitmap* storage) const {
    SegmentView view = part.view();
    const auto exclude = [&](DocId doc) {
      if (part.IsDead(doc)) return;
      if (view.dead != storage) *storage = part.dead ? *part.dead : Bitmap(part.segment->size());
      view.dead = storage;
      storage->Add(doc);
    };
    ForEachStale(part, part.dead_due, exclude);
    if (slots_version_ != 0 && (*part.slots & unserved_).any()) {
      for (DocId doc = 0; doc < part.segment->size(); ++doc) {
        if (unserved_[part.segment->slot(doc)]) exclude(doc);
      }
    }
    return view;
  }

  // Gathers the statistics of step 1, so that scores do not depend on how far the indexer is.
  Status Weigh(bool scored) {
    std::vector<SegmentView> views;
    std::deque<Bitmap> bitmaps;
    std::shared_ptr<const Segment> changed;
    if (scored) {
      for (const Part& part : view_) views.push_back(WithoutStale(part, &bitmaps.emplace_back()));
    }
    if (!documents_.empty()) {
      KIWI_ASSIGN_OR_RETURN(changed, Segment::Build(schema_, documents_, stop_));
      views.push_back({.segment = changed.get()});
    }
    KIWI_ASSIGN_OR_RETURN(statistics_, GatherStatistics(request_, views, stop_));
    return {};
  }

  // Makes `evaluated_` hold the best matches of each part of the view. Keeps its progress if it is
  // stopped.
  Status EvaluateView(StopCheck& stop) {
    for (const Part& part : view_) {
      if (const auto known = evaluated_.find(part.segment.get()); known != evaluated_.end()) {
        if (Mask(part, &known->second)) continue;
        outdated_.push_back(std::move(known->second.matches));
        evaluated_.erase(known);
        margin_ = std::min(std::max<size_t>(4 * margin_, 16), 4 * kChangedKeysMax);
      }
      Bitmap storage;
      KIWI_ASSIGN_OR_RETURN(Matches matches,
                            Evaluate(request_, WithoutStale(part, &storage), statistics_,
                                     request_.depth() + margin_, stop));
      evaluated_.emplace(part.segment.get(), Evaluated{part, expiry_ms_, std::move(matches)});
    }
    return {};
  }

  // Masks what has become stale since the last call. Returns false if too few hits are left.
  bool Mask(const Part& part, Evaluated* known) const {
    const auto mask = [known](DocId doc) {
      known->matches.Mask(doc);
      return true;
    };
    if (part.dead != known->part.dead) {
      Bitmap died = *part.dead;
      if (known->part.dead != nullptr) died.Subtract(*known->part.dead);
      died.ForEach(mask);
    }
    ForEachStale(part, part.segment->DueAt(known->expiry_ms).size(),
                 [&mask](DocId doc) { mask(doc); });
    known->part = part;
    known->expiry_ms = expiry_ms_;
    return known->matches.HasBest(request_.depth());
  }

  // Fills `documents_`.
  Status CopyChanged(const Db& db) {
    documents_.clear();
    size_t bytes = 0;
    const int64_t end_ns = QueryClockNs() + kChangedNsMax;
    for (const std::string& key : changed_) {
      if (options_.held == nullptr && QueryClockNs() > end_ns) return TooMuchChanged();
      const Object* const object = db.FindNoTouch(key);
      if (object == nullptr || !IsCovered(schema_, *object) || unserved_[object->Slot()]) continue;
      db.NoteAllFields(*object);
      Result<Document> document = CopyDocument(schema_, *object, expiry_ms_);
      if (!stop_.Spend(object->memory_bytes())) return stop_.status();
      if (!document.ok()) continue;
      bytes += document->memory_bytes();
      if (bytes > kChangedBytesMax) return TooMuchChanged();
      documents_.push_back(std::move(*document));
    }
    return {};
  }

  // Keeps every document that may end up on the page. Copies no hit, because a deep page can have a
  // million of them before it.
  Status HoldDocuments(const Db& db) {
    if (request_.no_content || request_.depth() == 0) return {};
    // The changed documents are held too, although few of them may be returned.
    const size_t bytes_max = options_.bytes_max + kChangedBytesMax;
    size_t bytes = 0;
    const auto hold = [&](std::string_view key, const Object* object) {
      if (object == nullptr || !IsCovered(schema_, *object) || bytes > bytes_max)
        return void(held_.try_emplace(key));
      const bool by_cursor = options_.held == nullptr && object->has_body() &&
                             bytes + object->memory_bytes() > kMaxBytesAtOnce;
      bytes +=
          held_.try_emplace(key, db, *object, &wanted_, by_cursor).first->second.copied_bytes();
    };
    for (const Document& document : documents_) hold(document.key, db.FindNoTouch(document.key));

    std::vector<const Matches*> rankings;
    rankings.reserve(view_.size());
    for (const Part& part : view_) rankings.push_back(&evaluated_.at(part.segment.get()).matches);
    // Each changed document can move a hit down by one rank.
    const bool skips = request_.keeps_order() && !options_.for_merging;
    const size_t offset = skips ? std::min(request_.offset, request_.depth()) : 0;
    const size_t first = offset - std::min(offset, documents_.size());
    std::vector<size_t> begin(rankings.size());
    SkipHits(request_, rankings, first, begin);
    std::vector<size_t> end = begin;
    SkipHits(request_, rankings, request_.depth() - first, end);
    for (size_t i = 0; i < rankings.size(); ++i) {
      for (size_t rank = begin[i]; rank < end[i]; ++rank) {
        const std::string& key = rankings[i]->hit(rank).key;
        hold(key, db.Find(key));
      }
    }
    return bytes > bytes_max ? AnswerTooLarge() : Status();
  }

  void Collect(const Matches& matches) {
    matches_ += matches.count();
    std::ranges::move(matches.Best(request_.depth()), std::back_inserter(hits_));
  }

  Status EvaluateChanged() {
    if (documents_.empty()) return {};
    KIWI_ASSIGN_OR_RETURN(const auto segment, Segment::Build(schema_, documents_, stop_));
    KIWI_ASSIGN_OR_RETURN(const Matches matches, Evaluate(request_, {.segment = segment.get()},
                                                          statistics_, request_.depth(), stop_));
    Collect(matches);
    return {};
  }

  Result<Answer> MakeAnswer() {
    Answer answer{.total = matches_, .slots = ~unserved_};
    if (options_.for_merging) {
      KeepBest(request_, request_.depth(), &hits_);
      answer.hits = std::move(hits_);
    } else {
      Page page = MakePage(request_, std::move(hits_), matches_);
      answer.total = page.total;
      answer.hits = std::move(page.hits);
    }
    if (request_.no_content) return answer;

    size_t bytes = 0;
    for (Hit& hit : answer.hits) {
      KIWI_ASSIGN_OR_RETURN(
          Content content, held_.at(hit.key).TakeContent(request_, hit, stop_, options_.bytes_max));
      const size_t before = bytes;
      for (const auto& field : content)
        bytes += sizeof(field) + field.first.size() + field.second.size();
      if (bytes > options_.bytes_max) return AnswerTooLarge();
      if (!stop_.Spend(bytes - before)) return stop_.status();
      hit.origin = answer.contents.size();
      answer.contents.push_back(std::move(content));
    }
    return answer;
  }

  commands::KeyspaceView& access_;
  Index& index_;
  const Schema& schema_;
  const Request& request_;
  const QueryOptions& options_;
  StopCheck& stop_;
  WantedFields wanted_;

  // As of the last Observe.
  View view_;
  std::vector<std::string> changed_;  // Sorted.
  int64_t expiry_ms_ = 0;
  uint64_t slots_version_ = 0;
  SlotBits unserved_;

  Statistics statistics_;
  size_t margin_ = 0;  // Extra hits to rank, because some may be masked later.
  std::map<const Segment*, Evaluated> evaluated_;
  std::vector<Matches> outdated_;  // Freeing these can take too long for step 3.

  // As of the query's moment.
  std::vector<Document> documents_;  // The changed ones.
  // The keys point into documents_ and evaluated_.
  std::unordered_map<std::string_view, HeldDocument> held_;
  std::vector<Hit> hits_;
  size_t matches_ = 0;
};

}  // namespace

Result<Answer> RunLocalQuery(commands::KeyspaceView& access, Index& index, const Request& request,
                             const QueryOptions& options, StopCheck& stop) {
  return LocalQuery(&access, &index, request, options, &stop).Run();
}

}  // namespace kiwi::search
