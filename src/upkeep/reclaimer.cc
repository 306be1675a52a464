#include "upkeep/reclaimer.h"

#include <algorithm>
#include <string_view>
#include <unordered_map>
#include <utility>

#include "base/clock.h"
#include "commands/core/expiry_args.h"
#include "engine/engine.h"
#include "engine/internal_write.h"
#include "engine/thread_state.h"
#include "keyspace/body.h"
#include "keyspace/uploads.h"
#include "request/stages/upload.h"

namespace kiwi::upkeep {
namespace {

// Maximum number of expired keys and fields per round, so that a round delays clients by a few
// milliseconds at most.
constexpr size_t kRoundSize = 8192;
// Eviction rounds come every few milliseconds, but look for expired keys only this often, because
// each look visits every key that is about to expire.
constexpr uint64_t kExpiryIntervalNs = 50'000'000;
constexpr size_t kRecordKeysMax = 256;
constexpr size_t kRecordBytesMax = 1 << 20;

// Estimates how many bytes are freed by removing the keys in `expired`. The caller must hold their
// stripe locks.
uint64_t BytesOf(keyspace::Keyspace& keyspace,
                 std::span<const keyspace::Keyspace::ExpiredKey> expired) {
  const keyspace::AccessContext before_expiry{.now_ms = 0};
  uint64_t bytes = 0;
  for (const auto& key : expired) {
    const keyspace::Object* const object =
        keyspace::Db(keyspace, key.db, before_expiry).FindNoTouch(key.key);
    if (object == nullptr) continue;
    bytes += key.fields == 0 ? object->memory_bytes()
                             : object->memory_bytes() / object->body()->size() * key.fields;
  }
  return bytes;
}

// Returns the number of keys in `expired` as a fraction of the stripe's keys that have a TTL. The
// caller must hold the stripe's lock.
double StaleShare(keyspace::Keyspace& keyspace, int stripe,
                  std::span<const keyspace::Keyspace::ExpiredKey> expired) {
  const auto keys = std::ranges::count_if(expired, [](const auto& key) { return key.fields == 0; });
  if (keys == 0) return 0;
  return metrics::Ratio(static_cast<uint64_t>(keys), keyspace.CountKeys(stripe, /*expiring=*/true));
}

}  // namespace

// One round of removals. Each proposed write holds a reference to the round, so the destructor runs
// once the last write has been applied or has failed. The destructor may then schedule the next
// round.
struct Reclaimer::Round {
  explicit Round(Reclaimer* reclaimer) : owner(*reclaimer) {}
  ~Round() {
    // Continue only if this round removed something. Otherwise another round would only fill the
    // log.
    if (more && progress && !owner.paused_() && owner.worker_task_.Schedule()) return;
    const bool loop_evicts = progress && owner.evicts_ && engine::CurrentLoop() != nullptr;
    owner.busy_ = false;
    // Wake has ignored the writes that were admitted during this round.
    if (loop_evicts && owner.evictor_.NearLimit()) owner.Wake();
  }

  void Note(const engine::WriteResult& reply) {
    if (reply.ok() && reply->count != 0) progress = true;
  }

  Reclaimer& owner;
  bool more = false;
  uint64_t expired_bytes = 0;
  std::atomic<bool> progress{false};
};

Reclaimer::Reclaimer(engine::Engine* engine, request::ReadPath* reads, request::Evictor* evictor,
                     scheduler::PriorityChannel* channel, std::function<bool()> paused)
    : node_(engine->node()),
      keyspace_(engine->keyspace()),
      reads_(*reads),
      evictor_(*evictor),
      paused_(std::move(paused)),
      worker_task_(channel, scheduler::Priority::kHigh, [this](scheduler::UniqueTask& task) {
        task.Rearm();
        Run();
      }) {}

void Reclaimer::Tick() {
  if (paused_()) return;
  if (!node_.is_leader() || node_.storage_failed()) {
    stale_percent_ = 0;
    return reads_.NoneExpiredLeft();
  }
  if (evictor_.OverLimit()) return EvictOnWorker();
  if (busy_.exchange(true)) return;
  evicts_ = false;
  Run();
}

void Reclaimer::Wake() {
  if (busy_.load(std::memory_order_relaxed)) return;
  net::Loop* const loop = engine::CurrentLoop();
  if (loop == nullptr) return EvictOnWorker();
  if (!BeginEviction()) return;
  loop->AfterOutput([this, loop] {
    Run();
    loop->Wake();  // The next iteration kicks the node.
  });
}

void Reclaimer::EvictOnWorker() {
  if (BeginEviction()) worker_task_.Schedule();
}

bool Reclaimer::BeginEviction() {
  if (paused_() || busy_.exchange(true)) return false;
  evicts_ = true;
  return true;
}

void Reclaimer::Run() {
  const auto round = std::make_shared<Round>(this);
  if (paused_() || node_.storage_failed()) return;
  const uint64_t now = Ticks::Now();
  if (expires_ && node_.is_leader() &&
      (!evicts_ || Ticks::ToNs(none_expired_ticks_, now) >= kExpiryIntervalNs)) {
    round->more = Expire(round);
    if (!round->more) none_expired_ticks_ = now;
  }
  // Evict live keys only when no expired ones are left.
  if (evicts_ && !round->more) {
    const bool more = evictor_.EvictAhead(
        round->expired_bytes, [round](const engine::WriteResult& reply) { round->Note(reply); });
    round->more = more && evictor_.OverLimit();  // Only an excess needs a worker.
  }
  // One kick, so that all proposals share one log sync. A net loop kicks when its iteration ends.
  if (engine::CurrentLoop() == nullptr) node_.Kick(MayBlock::kYes);
}

bool Reclaimer::Expire(const RoundRef& round) {
  // This time only selects the candidates. The applier checks again that they have expired.
  const int64_t now_ms = node_.running_clock().WallMs();
  if (node_.proposer().holds_bulk()) bulk_held_ms_ = now_ms;
  const bool pieces_may_come =
      now_ms - bulk_held_ms_ > keyspace::Uploads::kPatienceMs && node_.ReadAllowed();
  std::vector<keyspace::Keyspace::ExpiredKey> found;
  std::vector<keyspace::Keyspace::ExpiredKey> keys;
  std::vector<keyspace::Keyspace::ExpiredKey> hashes;
  std::vector<std::string> abandoned;
  size_t taken = 0;
  bool skipped = false;
  int visited = 0;
  double stale_shares = 0;
  for (int i = 0; i < keyspace::kStripeCount && taken < kRoundSize; ++i) {
    const int stripe = std::exchange(next_stripe_, (next_stripe_ + 1) % keyspace::kStripeCount);
    const keyspace::StripeLock lock(keyspace_, keyspace::StripeSet::Of(stripe),
                                    keyspace::LockMode::kSharedBriefly, engine::ThreadMayBlock());
    skipped = skipped || !lock.held();
    if (!lock.held()) continue;
    found.clear();
    keyspace_.CollectExpired(stripe, now_ms, kRoundSize - taken, &found);
    ++visited;
    stale_shares += StaleShare(keyspace_, stripe, found);
    round->expired_bytes += BytesOf(keyspace_, found);
    if (pieces_may_come) keyspace_.uploads().FindAbandoned(stripe, now_ms, &abandoned);
    for (auto& key : found) {
      taken += std::max<size_t>(key.fields, 1);
      (key.fields == 0 ? keys : hashes).push_back(std::move(key));
    }
  }
  ProposeKeys(keys, round);
  ProposeFields(hashes, round);
  if (taken == 0 && !skipped) reads_.NoneExpiredLeft();
  for (const std::string& id : abandoned) request::Upload::Drop(node_, id);
  if (visited > 0) stale_percent_ = 0.95 * stale_percent_ + 0.05 * 100 * stale_shares / visited;
  if (taken >= kRoundSize) ++full_rounds_;
  return taken >= kRoundSize;
}

void Reclaimer::ProposeKeys(std::span<keyspace::Keyspace::ExpiredKey> expired,
                            const RoundRef& round) {
  std::unordered_map<int, std::vector<std::string>> by_db;
  size_t bytes = 0;
  for (auto& key : expired) {
    auto& args = by_db[key.db];
    if (args.empty()) args.emplace_back(commands::kExpireCommand);
    bytes += key.key.size();
    args.push_back(std::move(key.key));
    if (bytes < kRecordBytesMax && args.size() <= kRecordKeysMax) continue;
    for (const auto& [db, full] : std::exchange(by_db, {})) Propose(db, full, round);
    bytes = 0;
  }
  for (const auto& [db, args] : by_db) Propose(db, args, round);
}

void Reclaimer::ProposeFields(std::span<const keyspace::Keyspace::ExpiredKey> hashes,
                              const RoundRef& round) {
  struct Write {
    std::vector<std::string> args = {std::string(commands::kExpireFieldsCommand)};
    size_t room = commands::kExpiredFieldsMax;
  };
  std::unordered_map<int, Write> by_db;
  size_t bytes = 0;
  for (const auto& hash : hashes) {
    for (size_t left = hash.fields; left > 0 && bytes < kRecordBytesMax; bytes += hash.key.size()) {
      Write& write = by_db[hash.db];
      const size_t taken = std::min(left, write.room);
      write.args.push_back(hash.key);
      write.room -= taken;
      left -= taken;
      if (write.room > 0) continue;
      Propose(hash.db, write.args, round);
      by_db.erase(hash.db);
    }
  }
  for (const auto& [db, write] : by_db) Propose(db, write.args, round);
}

// The writes of a round may share an entry, so each is judged by the size of the whole round.
void Reclaimer::Propose(int db, const std::vector<std::string>& args, const RoundRef& round) {
  const std::vector<std::string_view> views(args.begin(), args.end());
  engine::InternalWrite::ProposeRemoval(
      node_, scheduler::Priority::kNormal, db, views, round->expired_bytes,
      [round](const engine::WriteResult& reply) { round->Note(reply); });
}

void Reclaimer::AddStats(metrics::Report& out) const {
  const metrics::Rows rows(out, metrics::kInfoStats);
  rows.Field("expired_stale_perc", stale_percent_.load());
  // Counts the rounds that hit kRoundSize. Redis counts the cycles that hit its time limit.
  rows.Resettable("expired_time_cap_reached_count", full_rounds_.load());
  rows.Zeros({"expire_cycle_cpu_milliseconds"});
}

}  // namespace kiwi::upkeep
