#include "server/cron/active_expirer.h"

#include <algorithm>
#include <string_view>
#include <unordered_map>
#include <utility>

#include "commands/core/expiry_args.h"
#include "keyspace/uploads.h"
#include "request/execute/internal_write.h"
#include "request/execute/upload.h"
#include "request/thread_state.h"

namespace kiwi::server {

namespace {

// These limits bound the work of one cycle.
constexpr size_t kExpirePerStripe = 200;
constexpr size_t kExpireBytes = 1 << 20;  // A write is full once its key names reach this size.
constexpr int kMaxExpirationsUnderWay = 256;

}  // namespace

ActiveExpirer::ActiveExpirer(request::Engine* engine, request::ReadPath* reads)
    : engine_(engine), reads_(reads) {}

void ActiveExpirer::RunCycle() {
  if (!enabled_) return;
  raft::Node& node = engine_->node();
  if (!node.ReadAllowed() || node.storage_failed()) return reads_->NoneExpiredLeft();
  keyspace::Keyspace& keyspace = engine_->keyspace();
  const int64_t now_ms = node.running_clock().WallMs();  // The applier checks the time again.
  std::vector<keyspace::Keyspace::ExpiredKey> expired;
  std::vector<std::string> abandoned;
  if (node.proposer().holds_bulk()) bulk_held_ms_ = now_ms;
  const bool pieces_may_come = now_ms - bulk_held_ms_ > keyspace::Uploads::kPatienceMs;
  bool none = true;
  for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) {
    if (expirations_under_way_.load() >= kMaxExpirationsUnderWay) {
      none = false;
      break;
    }
    expired.clear();
    {
      keyspace::StripeSet one;
      one.AddSlot(static_cast<uint16_t>(stripe * keyspace::kSlotsPerStripe));
      const keyspace::StripeLock lock(keyspace, one, keyspace::LockMode::kShared, MayBlock::kNo);
      if (!lock.held()) {  // The next cycle visits this stripe again.
        none = false;
        continue;
      }
      keyspace.CollectExpired(stripe, now_ms, kExpirePerStripe, &expired);
      if (pieces_may_come) keyspace.uploads().FindAbandoned(stripe, now_ms, &abandoned);
      none = none && expired.empty();
    }
    const auto hashes =
        std::ranges::stable_partition(expired, [](const auto& key) { return key.fields == 0; });
    ProposeInBatches({expired.begin(), hashes.begin()});
    ProposeFields(hashes);
  }
  if (none) reads_->NoneExpiredLeft();
  for (const std::string& id : abandoned) request::Upload::Drop(node, id);
  node.Kick(request::ThreadMayBlock());  // All proposals share one sync.
}

void ActiveExpirer::ProposeInBatches(std::span<keyspace::Keyspace::ExpiredKey> expired) {
  std::unordered_map<int, std::vector<std::string>> by_db;
  size_t bytes = 0;
  for (auto& key : expired) {
    auto& args = by_db[key.db];
    if (args.empty()) args.emplace_back(request::kExpireCommand);
    bytes += key.key.size();
    args.push_back(std::move(key.key));
    if (bytes < kExpireBytes) continue;
    for (const auto& [db, full] : by_db) Propose(db, full);
    by_db.clear();
    bytes = 0;
  }
  for (const auto& [db, args] : by_db) Propose(db, args);
}

void ActiveExpirer::ProposeFields(std::span<const keyspace::Keyspace::ExpiredKey> hashes) {
  struct Write {
    std::vector<std::string> args = {std::string(request::kExpireFieldsCommand)};
    size_t room = commands::kExpiredFieldsMax;
  };
  std::unordered_map<int, Write> by_db;
  size_t bytes = 0;
  for (const auto& hash : hashes) {
    for (size_t left = hash.fields; left > 0 && bytes < kExpireBytes; bytes += hash.key.size()) {
      Write& write = by_db[hash.db];
      const size_t taken = std::min(left, write.room);
      write.args.push_back(hash.key);
      write.room -= taken;
      left -= taken;
      if (write.room > 0) continue;
      Propose(hash.db, write.args);
      by_db.erase(hash.db);
    }
  }
  for (const auto& [db, write] : by_db) Propose(db, write.args);
}

void ActiveExpirer::Propose(int db, const std::vector<std::string>& args) {
  expirations_under_way_.fetch_add(1);
  request::InternalWrite::Propose(
      engine_->node(), runtime::Priority::kLow, db, args,
      [this](const std::string&) { expirations_under_way_.fetch_sub(1); });
}

}  // namespace kiwi::server
