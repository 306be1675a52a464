#include "search/node/index.h"

#include <algorithm>
#include <utility>

#include "base/clock.h"
#include "base/log.h"
#include "base/text.h"
#include "keyspace/change.h"
#include "search/node/background.h"

namespace kiwi::search {
namespace {

// An index with a smaller queue is not the reason why the queues are full.
constexpr uint64_t kSmallQueueBytes = 4096;
constexpr size_t kErrorKeyBytesMax = 1024;

uint64_t QueuedBytes(std::string_view key) {
  constexpr uint64_t kEntryBytes = 64;
  return kEntryBytes + key.size();
}

// The queues may overdraw the account, because a passing shortage must not cost an index.
bool QueuesFit(uint64_t bytes) {
  constexpr uint64_t kAlwaysFitBytes = uint64_t{2} << 20;
  return bytes <= kAlwaysFitBytes || bytes <= LastingRoomBytes() / 4;
}

uint64_t RejectedBytes(std::string_view key) { return QueuedBytes(key) + QueuedBytes({}); }

void RemoveEmptyParts(View* view) {
  std::erase_if(*view, [](const Part& part) { return part.live() == 0; });
}

}  // namespace

// --- Part ---

Part::Part(const Schema& schema, std::shared_ptr<const Segment> built)
    : segment(std::move(built)),
      bytes(segment->memory_bytes() + Graphs::FinalBytes(schema, *segment)),
      expiries(segment->expiries()) {
  auto bits = std::make_shared<SlotBits>();
  for (DocId doc = 0; doc < segment->size(); ++doc) bits->set(segment->slot(doc));
  slots = std::move(bits);
}

size_t Part::live_bytes() const { return live() == 0 ? 0 : bytes / segment->size() * live(); }

void Part::Kill(const std::vector<DocId>& docs) {
  if (docs.empty()) return;
  auto bits = std::make_shared<Bitmap>(dead != nullptr ? *dead : Bitmap(segment->size()));
  for (const DocId doc : docs) bits->Add(doc);
  dead_count += docs.size();
  expiries.SkipDead(*bits);
  dead = std::move(bits);
}

std::optional<Due> FindUnchanged(const View& view, const Document& document) {
  for (const Part& part : view) {
    const std::optional<DocId> doc = part.segment->Find(document.key);
    if (!doc || part.IsDead(*doc)) continue;
    if (part.segment->digest(*doc) == document.digest()) return part.expiries.Of(*doc);
    break;
  }
  return std::nullopt;
}

// --- Index ---

Index::Watch::Watch(Index* index) : index_(*index) {
  MutexLock lock(index_.mu_);
  index_.watches_.push_back(this);
}

Index::Watch::~Watch() {
  MutexLock lock(index_.mu_);
  std::erase(index_.watches_, this);
}

std::optional<std::vector<std::string>> Index::Watch::Take() {
  MutexLock lock(index_.mu_);
  room_.Resize(0);
  return keys_ ? std::exchange(keys_, std::vector<std::string>()) : std::nullopt;
}

Index::Index(std::string name, std::shared_ptr<const Schema> schema, uint64_t checksum,
             const keyspace::Keyspace* keyspace, Backlog* backlog)
    : name_(std::move(name)),
      schema_(std::move(schema)),
      checksum_(checksum),
      keyspace_(*keyspace),
      backlog_(*backlog),
      view_(std::make_shared<const View>()) {}

bool Index::Queue(uint16_t slot, std::string_view key) {
  MutexLock lock(mu_);
  for (Watch* const watch : watches_) {
    if (watch->keys_ && !watch->room_.TryGrow(QueuedBytes(key))) watch->keys_.reset();
    if (watch->keys_) watch->keys_->emplace_back(key);
  }
  const bool scanned =
      slot < scan_.slot || (slot == scan_.slot && ScanHasPassed(keyspace_, scan_.cursor, key));
  if (!scanned || queued_.contains(key)) return false;
  if (queue_room_.bytes() + QueuedBytes(key) > kSmallQueueBytes &&
      !QueuesFit(backlog_.bytes + QueuedBytes(key))) {
    KIWI_LOG(kWarn,
             "building a search index again, because too many keys have changed index=\"{}\"",
             name_);
    Discard();
    return true;
  }
  Enqueue(key);
  return false;
}

void Index::Enqueue(std::string_view key) {
  if (!queued_.emplace(key).second) return;
  queue_room_.Resize(queue_room_.bytes() + QueuedBytes(key));
  backlog_.bytes += QueuedBytes(key);
  ++backlog_.queued;
}

void Index::Restart() {
  MutexLock lock(mu_);
  Discard();
}

void Index::NoteLoading() {
  MutexLock lock(mu_);
  if (built_ || failed_) return;
  cause_ = Cause::kLoading;
  settling_ = true;
}

void Index::Drop() {
  {
    MutexLock lock(mu_);
    Discard();
    dropped_ = true;
    failed_ = false;
  }
  ResumeAll();
}

void Index::Discard() {
  ++epoch_;
  for (Watch* const watch : watches_) watch->keys_.reset();
  if (!view_->empty()) discarded_.push_back(Install({}));
  Finish(std::exchange(queued_, {}));
  Finish(std::exchange(taken_, {}));
  rejected_by_time_.clear();
  rejected_.clear();
  rejected_bytes_ = 0;
  first_postponed_.reset();
  scan_ = {};
  built_ = false;
  failures_ = {};
}

void Index::Finish(const Keys& keys) {
  uint64_t bytes = 0;
  for (const std::string& key : keys) bytes += QueuedBytes(key);
  queue_room_.Resize(queue_room_.bytes() - bytes);
  backlog_.bytes -= bytes;
  backlog_.finished += keys.size();
}

std::shared_ptr<const View> Index::Install(View view) {
  size_t bytes = 0;
  for (const Part& part : view) bytes += part.live_bytes();
  bytes_ = bytes;
  return std::exchange(view_, std::make_shared<const View>(std::move(view)));
}

Index::State Index::Observe(size_t queued_max, int64_t now_ms) const {
  MutexLock lock(mu_);
  State state{.fault = fault_,
              .built = built_,
              .dropped = dropped_,
              .cause = cause_,
              .version = version_,
              .view = view_};
  if (queued_.size() + taken_.size() > queued_max || queue_room_.bytes() > kIndexedBytesMax)
    return state;
  std::vector<std::string> keys(queued_.begin(), queued_.end());
  keys.insert(keys.end(), taken_.begin(), taken_.end());
  for (const auto& [due_ms, key] : rejected_by_time_) {
    if (due_ms > now_ms) break;
    if (keys.size() == queued_max) return state;
    keys.emplace_back(key);
  }
  state.queued = std::move(keys);
  return state;
}

void Index::Await(uint64_t version, std::function<void()> resume) {
  {
    MutexLock lock(mu_);
    if (!dropped_ && (version == version_ || !built_)) return waiting_.push_back(std::move(resume));
  }
  resume();
}

void Index::ResumeAll() {
  std::vector<std::function<void()>> all;
  {
    MutexLock lock(mu_);
    all.swap(waiting_);
  }
  for (const std::function<void()>& resume : all) resume();
}

void Index::Urge(int64_t until_ns) {
  urged_ = true;
  backlog_.urgent_until_ns = std::min(until_ns, SystemClock().MonotonicNs() + kUrgeNsMax);
}

void Index::EndUrge() {
  if (urged_ && urged_.exchange(false)) backlog_.urgent_until_ns = 0;
}

Index::Work Index::TakeWork(size_t keys_max, size_t bytes_max) {
  MutexLock lock(mu_);
  Work work{.epoch = epoch_, .scan = scan_};
  auto next = first_postponed_ ? queued_.find(*first_postponed_) : queued_.begin();
  first_postponed_.reset();
  for (size_t bytes = 0; next != queued_.end() && work.keys.size() < keys_max && bytes < bytes_max;
       next = queued_.begin()) {
    bytes += work.keys.emplace_back(*taken_.insert(queued_.extract(next)).position).size();
  }
  // The buckets of a long queue would otherwise stay allocated.
  if (queued_.empty() && queued_.bucket_count() > 8 * keys_max) queued_ = Keys();
  return work;
}

void Index::NoteScan(const Work& work) {
  MutexLock lock(mu_);
  if (work.epoch == epoch_) scan_ = work.scan;
}

void Index::NoteFailure(std::string_view key, const Status& error) {
  MutexLock lock(mu_);
  ++failures_.failures;
  failures_.last_error = error.message();
  failures_.last_error_key = key.substr(0, kErrorKeyBytesMax);
}

void Index::Publish(const Work& work, std::shared_ptr<const Segment> segment) {
  MutexLock editing(edit_mu_);
  View next = *view();
  for (Part& part : next) {
    std::vector<DocId> replaced;
    std::vector<Expiries::Renewal> renewed;
    for (const std::string& key : work.keys) {
      const std::optional<DocId> doc = part.segment->Find(key);
      if (!doc || part.IsDead(*doc)) continue;
      if (const auto kept = work.unchanged.find(key); kept == work.unchanged.end()) {
        replaced.push_back(*doc);
      } else if (kept->second != part.expiries.Of(*doc)) {
        renewed.emplace_back(*doc, kept->second);
      }
    }
    part.expiries.Renew(std::move(renewed));
    part.Kill(replaced);
  }
  if (segment != nullptr) next.emplace_back(*schema_, std::move(segment));
  RemoveEmptyParts(&next);

  std::shared_ptr<const View> old;
  Keys done;
  {
    MutexLock lock(mu_);
    if (work.epoch != epoch_) return;
    old = Install(std::move(next));
    for (const std::string& key : work.keys) done.insert(taken_.extract(key));
    Finish(done);
    queued_.merge(taken_);
    Finish(std::exchange(taken_, {}));  // These keys have been queued again meanwhile.
    for (const std::string& key : work.postponed) Enqueue(key);
    if (!work.postponed.empty()) first_postponed_ = work.postponed.front();
    NoteRejected(work);
    built_ = work.scan.ended();
    if (built_) cause_ = Cause::kRestarted;
    ++version_;
    if (work.unchanged.empty() || work.unchanged.size() < work.keys.size())
      published_ns_ = SystemClock().MonotonicNs();
  }
  if (work.scan.ended()) ResumeAll();
}

void Index::NoteRejected(const Work& work) {
  for (const std::string& key : work.keys) {
    const auto known = rejected_.find(key);
    if (known == rejected_.end()) continue;
    rejected_by_time_.erase({known->second, key});
    rejected_.erase(known);
    rejected_bytes_ -= RejectedBytes(key);
  }
  for (const auto& hash : work.rejected) {
    const auto [entry, is_new] = rejected_.insert(hash);
    rejected_by_time_.emplace(hash.second, entry->first);
    if (is_new) rejected_bytes_ += RejectedBytes(hash.first);
  }
}

void Index::Fail(Status fault, uint64_t futile_limit) {
  {
    MutexLock lock(mu_);
    if (dropped_) return;
    Discard();
    fault_ = std::move(fault);
    failed_ = true;
    futile_limit_ = futile_limit;
    settling_ = false;
  }
  FreeDiscarded();
  ResumeAll();
}

void Index::Recover() {
  MutexLock lock(mu_);
  if (!built_ || !failed_.exchange(false)) return;
  fault_ = {};
  KIWI_LOG(kInfo, "a search index has recovered index=\"{}\"", Printable(name_, 256));
}

void Index::SetFault(Status fault) {
  MutexLock lock(mu_);
  fault_ = std::move(fault);
}

void Index::FreeDiscarded() {
  std::vector<std::shared_ptr<const View>> views;
  MutexLock lock(mu_);
  views.swap(discarded_);
}

std::shared_ptr<const View> Index::view() const {
  MutexLock lock(mu_);
  return view_;
}

void Index::Replace(uint64_t epoch, const View& sources, std::shared_ptr<const Segment> merged) {
  Part result(*schema_, std::move(merged));
  MutexLock editing(edit_mu_);
  View next = *view();
  std::vector<DocId> died;
  std::vector<Expiries::Renewal> renewed;
  for (const Part& source : sources) {
    const auto now = std::ranges::find(next, source.segment, &Part::segment);
    // A part leaves the view once all its documents are dead.
    Bitmap dead = now == next.end()      ? Bitmap::Full(source.segment->size())
                  : now->dead != nullptr ? *now->dead
                                         : Bitmap(source.segment->size());
    if (source.dead != nullptr) dead.Subtract(*source.dead);
    dead.ForEach([&](DocId doc) {
      if (const auto moved = result.segment->Find(source.segment->key(doc))) died.push_back(*moved);
      return true;
    });
    if (now == next.end()) continue;
    for (DocId doc = 0; !now->expiries.SameAs(source.expiries) && doc < source.segment->size();
         ++doc) {
      const Due due = now->expiries.Of(doc);
      if (now->IsDead(doc) || due == source.expiries.Of(doc)) continue;
      if (const auto moved = result.segment->Find(source.segment->key(doc)))
        renewed.emplace_back(*moved, due);
    }
    next.erase(now);
  }
  result.expiries.Renew(std::move(renewed));
  result.Kill(died);
  next.push_back(std::move(result));
  RemoveEmptyParts(&next);

  std::shared_ptr<const View> old;
  MutexLock lock(mu_);
  if (epoch == epoch_) old = Install(std::move(next));
}

void Index::Attach(const Segment& segment, const std::shared_ptr<const Graphs>& graphs) {
  MutexLock editing(edit_mu_);
  MutexLock lock(mu_);
  View next = *view_;
  for (Part& part : next) {
    if (part.segment.get() == &segment) part.graphs = graphs;
  }
  Install(std::move(next));
}

IndexInfo Index::Describe() const {
  MutexLock lock(mu_);
  IndexInfo info = failures_;
  for (const Part& part : *view_) {
    info.documents += part.live();
    info.terms += part.segment->term_count();
    info.records += part.segment->record_count();
  }
  info.bytes = bytes();
  info.segments = view_->size();
  info.scanned_slots = built_ ? kSlotCount : std::min<uint64_t>(scan_.slot, kSlotCount - 1);
  return info;
}

}  // namespace kiwi::search
