#include "search/node/local_query.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <deque>
#include <functional>
#include <iterator>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <tuple>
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
constexpr size_t kCopiesPerHold = 256;
constexpr size_t kShardOffsetMax = 10'000;

int64_t QueryClockNs() { return SystemClock().MonotonicNs(); }

// Every field may name the same value.
size_t BytesToCopyChanged(const Schema& schema, const Object& object) {
  return 2 * std::min(kIndexedBytesMax, schema.fields.size() * object.memory_bytes());
}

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
  // Makes a hash without fields.
  explicit HeldDocument(StopCheck& stop) : memory_(stop) { memory_.Grow(kEntryBytes); }
  // The copy is incomplete if `stop` fires.
  HeldDocument(const Db& db, const Object& object, const WantedFields* wanted, bool by_cursor,
               StopCheck& stop)
      : wanted_(wanted), memory_(stop) {
    if (!memory_.Grow(by_cursor ? 4 * kEntryBytes : kEntryBytes)) return;
    if (object.type() == keyspace::Type::kJson) {
      const std::string_view block = keyspace::JsonOf(object).packed();
      if (by_cursor) {
        json_ = std::make_unique<keyspace::StringCursor>(db.keyspace(), object, 0, block.size());
      } else if (memory_.Grow(block.size())) {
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
    if (json_ != nullptr && memory_.Grow(json_->size())) json_->AppendTo(&bytes_);
    if (hash_ != nullptr) hash_->ForEach([this](keyspace::HashField f) { Keep(f); });
    KIWI_RETURN_IF_ERROR(stop.status());
    WorkingMemory memory = std::move(memory_);
    const std::string bytes = std::move(bytes_);
    if (request.schema->on_json)
      return bytes.empty()
                 ? Content()
                 : ContentOfJson(request, hit, json::Value(bytes.data()), stop, bytes_max);
    std::vector<keyspace::HashField> fields;
    std::string_view rest = bytes;
    for (keyspace::HashField f;
         GetLengthPrefixed(&rest, &f.field) && GetLengthPrefixed(&rest, &f.value);) {
      if (!memory.Grow(2 * sizeof(f))) return stop.status();
      fields.push_back(f);
    }
    return ContentOfHash(request, hit, fields, stop, bytes_max);
  }

 private:
  static constexpr size_t kEntryBytes = 128;  // This object as an entry of a map.

  void Keep(keyspace::HashField field) {
    if (*wanted_ && !(*wanted_)->contains(field.field)) return;
    // Strings double.
    if (!memory_.Grow(2 * (field.field.size() + field.value.size() + 2))) return;
    PutLengthPrefixed(&bytes_, field.field);
    PutLengthPrefixed(&bytes_, field.value);
  }

  const WantedFields* wanted_ = nullptr;
  WorkingMemory memory_;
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
    if (!request.returned || request.appends_document) return;
    wanted_.emplace();
    for (const ReturnedField& field : *request.returned) wanted_->insert(field.identifier);
  }

  // Runs the steps 1 to 3 of all queries, with one common moment.
  static Status ReachMoment(std::span<const std::unique_ptr<LocalQuery>> queries) {
    for (const auto& query : queries) KIWI_RETURN_IF_ERROR(query->Begin());
    bool at_moment = false;
    for (int64_t locked_ns = kLockedNsMin; !at_moment;
         locked_ns = std::min(2 * locked_ns, kLockedNsMax)) {
      for (const auto& query : queries) KIWI_RETURN_IF_ERROR(query->Prepare());
      const auto take_moment = [&](const Db& db) {
        at_moment = true;
        for (const auto& query : queries) {
          if (at_moment) KIWI_RETURN_IF_ERROR(query->TakeMoment(db, locked_ns, &at_moment));
        }
        return Status();
      };
      KIWI_RETURN_IF_ERROR(queries[0]->Locked(take_moment));
    }
    return {};
  }

  // Makes the query keep the fields of all its matches. Call this before ReachMoment.
  void CopyAllMatches() {
    if (!request_.no_content) watch_.emplace(&index_);
  }

  // Step 4 has these two forms.
  Result<Answer> Rank() {
    for (const Part& part : view_)
      KIWI_RETURN_IF_ERROR(Collect(evaluated_.at(part.segment.get()).matches));
    KIWI_RETURN_IF_ERROR(EvaluateChanged(
        [this](const Segment&, const Matches& matches) { return Collect(matches); }));
    return MakeAnswer();
  }
  Result<SlotBits> Visit(FunctionRef<Status(const MatchedSegment&)> visit) {
    watch_.reset();
    const auto read = [this](std::string_view key, Content* content) {
      return ReadCopy(key, content);
    };
    const auto visit_one = [&](const Segment& segment, const Matches& matches) {
      return visit({segment, matches.docs(), statistics_, read});
    };
    for (const Part& part : view_)
      KIWI_RETURN_IF_ERROR(visit_one(*part.segment, evaluated_.at(part.segment.get()).matches));
    KIWI_RETURN_IF_ERROR(EvaluateChanged(visit_one));
    return ~unserved_;
  }

 private:
  // The matches in one segment, and how far they are masked.
  struct Evaluated {
    Part part;
    int64_t expiry_ms;
    Matches matches;
    WorkingMemory memory;
    // The documents that were masked although they were live. The indexer keeps such an entry if
    // its key has changed back, or has only got another expiry time.
    std::vector<DocId> masked = {};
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

  // Step 1.
  Status Begin() {
    // A shard would have to copy all documents before the page, while it holds up writes.
    if (options_.for_merging && !request_.no_content && request_.offset > kShardOffsetMax) {
      return {StatusCode::kInvalidArgument,
              fmt::format("OFFSET exceeds maximum of {} with shards, except with NOCONTENT",
                          kShardOffsetMax)};
    }
    KIWI_RETURN_IF_ERROR(Locked([this](const Db& db) { return Observe(db); }));
    return Weigh();
  }

  // Step 2.
  Status Prepare() {
    held_.clear();
    KIWI_RETURN_IF_ERROR(EvaluateView(stop_));
    outdated_.clear();
    return watch_ ? UpdateCopies() : Status();
  }

  // Step 3. Leaves *taken false if new segments take longer than `locked_ns` to evaluate.
  Status TakeMoment(const Db& db, int64_t locked_ns, bool* taken) {
    KIWI_RETURN_IF_ERROR(Observe(db));
    StopCheck brief([end_ns = QueryClockNs() + locked_ns] { return QueryClockNs() >= end_ns; },
                    options_.memory);
    *taken = EvaluateView(brief).ok() && (!watch_ || has_copies_);
    if (!*taken) return stop_.status();
    std::vector<std::string> revived = FindRevived();
    KIWI_RETURN_IF_ERROR(CopyChanged(db, &revived, /*keeps_entries=*/false));
    index_.EndUrge();
    return watch_ ? HoldUncopied(db, taken) : HoldDocuments(db);
  }

  Status AnswerTooLarge() const {
    return {StatusCode::kInvalidArgument,
            fmt::format("ERR the documents exceed {} bytes; {}", options_.bytes_max,
                        request_.marks_json_types
                            ? "load fewer fields, make them SORTABLE, or narrow the query"
                            : "lower LIMIT, or use RETURN or NOCONTENT")};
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

  // The query needs no memory for a changed document once the indexer has taken it, so it waits.
  Status ChangedLackMemory() {
    return {TooMuchChanged().code(),
            fmt::format("{}; retry when the index {} has caught up with the latest changes",
                        memory::kNoRoomError, index_.name())};
  }

  // Finds the view, and the keys for which it cannot answer.
  Status Observe(const Db& db) {
    ObserveTimeAndSlots(db);
    Index::State state = index_.Observe(kChangedKeysMax, RunningMs(db));
    if (options_.busy_version != nullptr) *options_.busy_version = state.version;
    KIWI_RETURN_IF_ERROR(state.fault);
    if (state.dropped || (!state.built && db.size() > kChangedKeysMax)) return Lags();
    if (!state.queued) return TooMuchChanged();
    documents_.clear();
    changed_bytes_ = 0;
    changed_memory_.Resize(0);
    bool fits = true;
    const auto add_changed = [&](std::string_view key) {
      fits = fits && changed_memory_.TryGrow(key.size());
      if (fits) changed_.emplace_back(key);
    };
    if (state.built) {
      view_ = *state.view;
      changed_ = std::move(*state.queued);
      for (const std::string& key : changed_) fits = fits && changed_memory_.TryGrow(key.size());
    } else {  // A small database needs no index.
      view_.clear();
      changed_.clear();
      db.ForEach([&](const Object& object) {
        if (IsCovered(schema_, object)) add_changed(object.key());
      });
    }

    // A hash outlives the expiry of some of its fields. Any other document that is due is gone.
    const bool may_outlive = !schema_.on_json && db.expiring_hashes() != 0;
    for (const Part& part : view_) {
      NoteDueKeys(db, part);
      if (!may_outlive) continue;
      part.expiries.ForEachDue(INT64_MIN, expiry_ms_, [&](DocId doc, Due due) {
        if (due.outlived && !part.IsDead(doc)) add_changed(part.segment->key(doc));
        return fits && changed_.size() <= kChangedKeysMax;
      });
      if (changed_.size() > kChangedKeysMax) return Lags();
    }
    if (!fits) return ChangedLackMemory();
    std::ranges::sort(changed_);
    changed_.erase(std::unique(changed_.begin(), changed_.end()), changed_.end());
    return CopyChanged(db, &changed_, /*keeps_entries=*/true);
  }

  // Masks cannot be taken back, so the results are of no use if a masked key may have returned.
  // That happens when a slot arrives, and when an import suspends expiry.
  void ObserveTimeAndSlots(const Db& db) {
    const int64_t before_ms = std::exchange(expiry_ms_, db.access().expiry_ms());
    const keyspace::SlotStates& slots = db.keyspace().slots();
    if (expiry_ms_ >= before_ms && slots_version_ == slots.version()) return;
    slots_version_ = slots.version();
    evaluated_.clear();
    has_copies_ = false;
    for (uint16_t slot = 0; slot < kSlotCount; ++slot) unserved_[slot] = !slots.serves(slot);
  }

  // Returns the time up to which expiries matter to the query (keyspace/due_keys.h).
  int64_t RunningMs(const Db& db) const {
    return db.access().due_keys() == nullptr ? expiry_ms_ : db.display_ms();
  }

  // Any document that has expired since the last entry may decide the answer.
  void NoteDueKeys(const Db& db, const Part& part) const {
    keyspace::DueKeys* const due = db.access().due_keys();
    if (due == nullptr) return;
    part.expiries.ForEachDue(expiry_ms_, RunningMs(db), [&](DocId doc, Due when) {
      if (!part.IsDead(doc)) due->Met(0, part.segment->key(doc), when.at_ms, expiry_ms_);
      return due->expired().size() < keyspace::DueKeys::kMaxKeys;
    });
  }

  // Visits the part's changed documents, and those that have become due after `since_ms`.
  void ForEachStale(const Part& part, int64_t since_ms, FunctionRef<void(DocId)> visit) const {
    for (const std::string& key : changed_) {
      if (const std::optional<DocId> doc = part.segment->Find(key)) visit(*doc);
    }
    part.expiries.ForEachDue(since_ms, expiry_ms_, [&visit](DocId doc, Due) {
      visit(doc);
      return true;
    });
  }

  // Returns the keys whose entries are masked, but current again.
  std::vector<std::string> FindRevived() const {
    std::vector<std::string> keys;
    for (const Part& part : view_) {
      for (const DocId doc : evaluated_.at(part.segment.get()).masked) {
        if (!part.IsDead(doc) && !std::ranges::binary_search(changed_, part.segment->key(doc)))
          keys.emplace_back(part.segment->key(doc));
      }
    }
    return keys;
  }

  // Adds the changed documents of the part to those that `known` has masked.
  void NoteMasked(const Part& part, Evaluated* known) const {
    std::vector<DocId>& masked = known->masked;
    for (const std::string& key : changed_) {
      if (const std::optional<DocId> doc = part.segment->Find(key)) masked.push_back(*doc);
    }
    std::erase_if(masked, [&part](DocId doc) { return part.IsDead(doc); });
    std::ranges::sort(masked);
    masked.erase(std::unique(masked.begin(), masked.end()), masked.end());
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
    ForEachStale(part, INT64_MIN, exclude);
    if (slots_version_ != 0 && (*part.slots & unserved_).any()) {
      for (DocId doc = 0; doc < part.segment->size(); ++doc) {
        if (unserved_[part.segment->slot(doc)]) exclude(doc);
      }
    }
    return view;
  }

  // Gathers the statistics of step 1, so that scores do not depend on how far the indexer is.
  Status Weigh() {
    if (!NeedsScores(request_)) return {};
    std::vector<SegmentView> views;
    std::deque<Bitmap> bitmaps;
    std::shared_ptr<const Segment> changed;
    for (const Part& part : view_) views.push_back(WithoutStale(part, &bitmaps.emplace_back()));
    if (!documents_.empty()) {
      KIWI_ASSIGN_OR_RETURN(changed, IndexChanged());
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
        outdated_.push_back(std::move(known->second));
        evaluated_.erase(known);
        margin_ = std::min(std::max<size_t>(4 * margin_, 16), 4 * kChangedKeysMax);
      }
      Bitmap storage;
      KIWI_ASSIGN_OR_RETURN(Matches matches,
                            Evaluate(request_, WithoutStale(part, &storage), statistics_,
                                     request_.depth() + margin_, stop));
      WorkingMemory memory(stop_);
      if (!memory.Grow(matches.memory_bytes())) return stop_.status();
      const auto added = evaluated_.emplace(
          part.segment.get(), Evaluated{part, expiry_ms_, std::move(matches), std::move(memory)});
      NoteMasked(part, &added.first->second);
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
    int64_t since_ms = known->expiry_ms;
    if (!part.expiries.SameAs(known->part.expiries)) {
      known->part.expiries.ForEachDue(
          INT64_MIN, std::exchange(since_ms, INT64_MIN), [&](DocId doc, Due) {
            if (!keyspace::HasPassed(part.expiries.Of(doc).at_ms, expiry_ms_))
              known->masked.push_back(doc);
            return true;
          });
    }
    ForEachStale(part, since_ms, [&mask](DocId doc) { mask(doc); });
    NoteMasked(part, known);
    known->part = part;
    known->expiry_ms = expiry_ms_;
    return known->matches.HasBest(request_.depth());
  }

  // Adds the documents of *keys to `documents_`. With `keeps_entries`, it instead removes a key
  // from the list if the view's entry is as good, as it is after EXPIRE.
  Status CopyChanged(const Db& db, std::vector<std::string>* keys, bool keeps_entries) {
    const int64_t end_ns = QueryClockNs() + kChangedNsMax;
    for (std::string& key : std::exchange(*keys, {})) {
      if (options_.held == nullptr && QueryClockNs() > end_ns) return TooMuchChanged();
      const keyspace::LoadScope loads(keyspace::LoadScope::Keep::kSome);
      const Object* const object = db.FindNoTouch(keys->emplace_back(std::move(key)));
      if (object == nullptr || !IsCovered(schema_, *object) || unserved_[object->Slot()]) continue;
      db.NoteAllFields(*object);
      const size_t reserved = changed_memory_.bytes();
      if (!changed_memory_.TryGrow(BytesToCopyChanged(schema_, *object)))
        return ChangedLackMemory();
      Result<Document> document = CopyDocument(schema_, *object, expiry_ms_);
      changed_memory_.Resize(reserved);
      if (!stop_.Spend(object->memory_bytes())) return stop_.status();
      if (!document.ok()) continue;
      // An aggregation's copy lacks the expiry of a field, so such a hash always counts as changed.
      if (const std::optional<Due> due =
              keeps_entries ? FindUnchanged(view_, *document) : std::nullopt;
          due && !keyspace::HasPassed(due->at_ms, expiry_ms_) &&
          !(watch_ && object->has_expiring_fields())) {
        keys->pop_back();
        continue;
      }
      changed_bytes_ += document->memory_bytes();
      if (changed_bytes_ > kChangedBytesMax) return TooMuchChanged();
      if (!changed_memory_.TryGrow(2 * document->memory_bytes())) return ChangedLackMemory();
      documents_.push_back(std::move(*document));
    }
    return {};
  }

  Result<std::shared_ptr<const Segment>> IndexChanged() {
    if (!changed_memory_.TryGrow(Segment::BuildBytes(schema_, documents_)))
      return ChangedLackMemory();
    return Segment::Build(schema_, documents_, stop_);
  }

  // Adds a document to `held_`, and its size to *bytes. `object` may be null.
  Status Hold(const Db& db, std::string_view key, const Object* object, size_t* bytes) {
    if (object == nullptr || !IsCovered(schema_, *object)) {
      held_.try_emplace(key, stop_);
      return stop_.status();
    }
    const keyspace::LoadScope loads(keyspace::LoadScope::Keep::kSome);
    const bool by_cursor = options_.held == nullptr && object->has_body() &&
                           *bytes + object->memory_bytes() > kMaxBytesAtOnce;
    *bytes += held_.try_emplace(key, db, *object, &wanted_, by_cursor, stop_)
                  .first->second.copied_bytes();
    // The changed documents are held too, although few of them may be returned.
    return *bytes - std::min(*bytes, kChangedBytesMax) > options_.bytes_max ? AnswerTooLarge()
                                                                            : stop_.status();
  }

  // --- the fields of all matches ---
  //
  // A document that matches at the moment, and has not changed since the watch began, has matched
  // in step 2 as well, or was queued then. So its copy exists, and is current.

  // Copies the matches in the first round, and the documents that have changed since in each.
  Status UpdateCopies() {
    KIWI_RETURN_IF_ERROR(TakeWatched());
    std::vector<std::string_view> keys(uncopied_.begin(), uncopied_.end());
    WorkingMemory keys_memory(stop_);
    if (!std::exchange(has_copies_, true)) {
      keys.insert(keys.end(), changed_.begin(), changed_.end());
      for (const Part& part : view_) {
        const Matches& matches = evaluated_.at(part.segment.get()).matches;
        if (!keys_memory.Grow(3 * sizeof(std::string_view) * matches.count()))
          return stop_.status();
        matches.docs().ForEach([&](DocId doc) {
          keys.push_back(part.segment->key(doc));
          return true;
        });
      }
      copies_.reserve(keys.size());
    }
    for (std::span<const std::string_view> rest = keys; !rest.empty();) {
      const std::span<const std::string_view> step =
          rest.first(std::min(rest.size(), kCopiesPerHold));
      rest = rest.subspan(step.size());
      KIWI_RETURN_IF_ERROR(Locked([&](const Db& db) { return HoldAll(db, step); }));
      for (auto& [key, document] : held_) KIWI_RETURN_IF_ERROR(KeepCopy(key, document));
      held_.clear();
    }
    uncopied_.clear();
    uncopied_memory_.Clear();
    return {};
  }

  Status TakeWatched() {
    std::optional<std::vector<std::string>> keys = watch_->Take();
    if (!keys) return Lags();
    for (const std::string& key : *keys)
      uncopied_memory_.Grow(2 * sizeof(std::string) + key.size());
    std::ranges::move(*keys, std::back_inserter(uncopied_));
    return stop_.status();
  }

  Status HoldAll(const Db& db, std::span<const std::string_view> keys) {
    size_t bytes = 0;
    for (const std::string_view key : keys)
      KIWI_RETURN_IF_ERROR(Hold(db, key, db.FindNoTouch(key), &bytes));
    return {};
  }

  Status KeepCopy(std::string_view key, HeldDocument& document) {
    constexpr size_t kCopyBytes = 112;
    KIWI_ASSIGN_OR_RETURN(const Content content,
                          document.TakeContent(request_, Hit(), stop_, options_.bytes_max));
    if (!copies_memory_.GrowTo(copied_bytes_ + key.size() + 3 * BytesOfContent(content)))
      return stop_.status();
    const auto [copy, is_new] = copies_.try_emplace(std::string(key));
    copied_bytes_ += is_new ? kCopyBytes + key.size() : 0;
    copied_bytes_ -= std::exchange(copy->second, EncodeContent(content)).size();
    copy->second.shrink_to_fit();
    copied_bytes_ += copy->second.size();
    if (!stop_.Spend(256 + copy->second.size())) return stop_.status();
    return copied_bytes_ > options_.bytes_max ? AnswerTooLarge() : Status();
  }

  // Holds the documents whose copies are outdated. Leaves *taken false if they are too many.
  Status HoldUncopied(const Db& db, bool* taken) {
    KIWI_RETURN_IF_ERROR(TakeWatched());
    *taken = uncopied_.size() <= kChangedKeysMax;
    if (!*taken) return {};
    std::vector<std::string_view> keys(uncopied_.begin(), uncopied_.end());
    for (const Document& document : documents_) keys.push_back(document.key);
    return HoldAll(db, keys);
  }

  Status ReadCopy(std::string_view key, Content* content) {
    if (const auto held = held_.find(key); held != held_.end()) {
      KIWI_ASSIGN_OR_RETURN(*content,
                            held->second.TakeContent(request_, Hit(), stop_, options_.bytes_max));
      return {};
    }
    const auto copy = copies_.find(key);
    content->clear();
    return copy != copies_.end() && DecodeContent(copy->second, content) ? Status() : Lags();
  }

  // --- the fields of a page ---

  // Keeps every document that may end up on the page. Copies no hit, because a deep page can have a
  // million of them before it.
  Status HoldDocuments(const Db& db) {
    if (request_.no_content || request_.depth() == 0) return {};
    size_t bytes = 0;
    for (const Document& document : documents_)
      KIWI_RETURN_IF_ERROR(Hold(db, document.key, db.FindNoTouch(document.key), &bytes));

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
        KIWI_RETURN_IF_ERROR(Hold(db, key, db.Find(key), &bytes));
      }
    }
    return {};
  }

  Status Collect(const Matches& matches) {
    if (!stop_.Hold(2 * matches.memory_bytes())) return stop_.status();  // `hits_` doubles.
    matches_ += matches.count();
    std::ranges::move(matches.Best(request_.depth()), std::back_inserter(hits_));
    return {};
  }

  Status EvaluateChanged(FunctionRef<Status(const Segment&, const Matches&)> use) {
    if (documents_.empty()) return {};
    KIWI_ASSIGN_OR_RETURN(const auto segment, IndexChanged());
    KIWI_ASSIGN_OR_RETURN(const Matches matches, Evaluate(request_, {.segment = segment.get()},
                                                          statistics_, request_.depth(), stop_));
    return use(*segment, matches);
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
      const size_t own_bytes = BytesOfContent(content);
      bytes += own_bytes;
      if (bytes > options_.bytes_max) return AnswerTooLarge();
      if (!stop_.Hold(own_bytes) || !stop_.Spend(own_bytes)) return stop_.status();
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
  std::vector<Document> documents_;   // Those of `changed_`, and at the moment the revived ones.
  size_t changed_bytes_ = 0;
  // Also covers the segment of `documents_`. It is apart from `stop_`, whose refusals are final.
  memory::Reservation changed_memory_{memory::Use::kQueries};
  int64_t expiry_ms_ = 0;
  uint64_t slots_version_ = 0;
  SlotBits unserved_;

  Statistics statistics_;
  size_t margin_ = 0;  // Extra hits to rank, because some may be masked later.
  std::map<const Segment*, Evaluated> evaluated_;
  std::vector<Evaluated> outdated_;  // Freeing these can take too long for step 3.

  // Only for CopyAllMatches.
  std::optional<Index::Watch> watch_;
  bool has_copies_ = false;
  std::unordered_map<std::string, std::string, StringHash, std::equal_to<>> copies_;  // Encoded.
  size_t copied_bytes_ = 0;
  std::vector<std::string> uncopied_;  // The keys that have changed since they were copied.
  WorkingMemory copies_memory_{stop_};
  WorkingMemory uncopied_memory_{stop_};

  // As of the query's moment. The keys point into documents_, evaluated_ and uncopied_.
  std::unordered_map<std::string_view, HeldDocument> held_;
  std::vector<Hit> hits_;
  size_t matches_ = 0;
};

Result<std::vector<Answer>> RankAtOneMoment(commands::KeyspaceView& access, Index& index,
                                            std::span<const Request> requests,
                                            const QueryOptions& options, StopCheck& stop) {
  std::vector<std::unique_ptr<LocalQuery>> queries;
  for (const Request& request : requests)
    queries.push_back(std::make_unique<LocalQuery>(&access, &index, request, options, &stop));
  KIWI_RETURN_IF_ERROR(LocalQuery::ReachMoment(queries));
  std::vector<Answer> answers;
  for (const auto& query : queries) {
    KIWI_ASSIGN_OR_RETURN(answers.emplace_back(), query->Rank());
  }
  return answers;
}

bool HasCutSortKey(const Request& request, const Hit& hit) {
  const auto* const text = std::get_if<std::string>(&hit.sort_key);
  return text != nullptr && text->size() == kTextSortKeyBytes &&
         HasCutSortKeys(request.schema->fields[*request.sort->field]);
}

// Widens the page until it includes all hits whose cut keys tie with its last one, and sorts them
// by the texts in their documents.
Result<Answer> RankByWholeTexts(commands::KeyspaceView& access, Index& index,
                                const Request& request, const QueryOptions& options,
                                StopCheck& stop) {
  Request wide[] = {request, {}};
  std::tie(wide[1].schema, wide[1].query, wide[1].sort) =
      std::tie(request.schema, request.query, request.sort);
  const std::string& field = request.schema->fields[*request.sort->field].name;
  wide[1].returned = {*ResolveReturned(request.schema, field, field)};
  QueryOptions unpaged = options;
  unpaged.for_merging = true;
  const size_t depth = request.depth();
  for (size_t limit = 2 * depth;; limit *= 4) {
    for (Request& each : wide) std::tie(each.offset, each.limit) = std::pair(0, limit);
    KIWI_ASSIGN_OR_RETURN(std::vector<Answer> both,
                          RankAtOneMoment(access, index, wide, unpaged, stop));
    Answer& answer = both[0];
    std::vector<Hit>& hits = answer.hits;
    if (hits.size() == limit && HasCutSortKey(request, hits.back()) &&
        hits.back().sort_key == hits[depth - 1].sort_key)
      continue;
    std::unordered_map<std::string_view, std::string*> texts;
    for (const Hit& hit : both[1].hits) {
      if (Content& content = both[1].contents[hit.origin]; !content.empty())
        texts[hit.key] = &content[0].second;
    }
    for (Hit& hit : hits) {
      const auto text = texts.find(hit.key);
      if (HasCutSortKey(request, hit) && text != texts.end() &&
          text->second->starts_with(std::get<std::string>(hit.sort_key)))
        hit.sort_key = std::move(*text->second);
    }
    KeepBest(request, depth, &hits);
    if (options.for_merging) return std::move(answer);
    Page page = MakePage(request, std::move(hits), answer.total);
    answer.total = page.total;
    answer.hits = std::move(page.hits);
    return std::move(answer);
  }
}

}  // namespace

Result<std::vector<Answer>> RunLocalQueries(commands::KeyspaceView& access, Index& index,
                                            std::span<const Request> requests,
                                            const QueryOptions& options, StopCheck& stop) {
  const size_t parsed_bytes = options.memory->bytes();
  KIWI_ASSIGN_OR_RETURN(std::vector<Answer> answers,
                        RankAtOneMoment(access, index, requests, options, stop));
  // Only FT.SEARCH sorts by a text, and it has one request.
  if (std::ranges::any_of(answers[0].hits,
                          std::bind_front(HasCutSortKey, std::cref(requests[0])))) {
    if (!stop.Hold(2 * parsed_bytes)) return stop.status();  // For the copies of the request.
    KIWI_ASSIGN_OR_RETURN(answers[0], RankByWholeTexts(access, index, requests[0], options, stop));
  }
  return answers;
}

Result<SlotBits> VisitLocalMatches(commands::KeyspaceView& access, Index& index,
                                   const Request& request, const QueryOptions& options,
                                   StopCheck& stop,
                                   FunctionRef<Status(const MatchedSegment&)> visit) {
  const auto query = std::make_unique<LocalQuery>(&access, &index, request, options, &stop);
  query->CopyAllMatches();
  KIWI_RETURN_IF_ERROR(LocalQuery::ReachMoment({&query, 1}));
  return query->Visit(visit);
}

}  // namespace kiwi::search
