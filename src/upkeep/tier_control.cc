#include "upkeep/tier_control.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <optional>
#include <utility>

#include "base/clock.h"
#include "base/log.h"
#include "base/memory_usage.h"
#include "datadir/disk_reserve.h"
#include "engine/engine.h"
#include "keyspace/tier/spiller.h"
#include "storage/fs/filesystem.h"

namespace kiwi::upkeep {
namespace {

constexpr health::Kind kTierFull = {"tier-full", health::Severity::kDegraded, health::kNoEffect,
                                    "delete keys, or restart with a higher storage.tier-memory"};
// The node stays ready, so that clients can still read and delete keys.
constexpr health::Kind kTierFailed = {"tier-failed", health::Severity::kUnavailable,
                                      health::kNoEffect,
                                      "repair or enlarge the disk of storage.tier-dir, or delete "
                                      "keys, and the node continues by itself"};

void AddLoadStats(const keyspace::TimedCount& loads, const metrics::Rows& rows) {
  rows.Counter("count",
               {"kiwi_tier_loads_total",
                "Values read from the cold store, by kind: fetch (ahead of a command) or blocking "
                "(while a command holds its locks)."},
               loads.count.load());
  rows.Counter("usec",
               {"kiwi_tier_load_seconds_total", "Time that those reads took.", metrics::kFromUs},
               loads.ns.load() / 1000);
}

}  // namespace

TierControl::TierControl(engine::Engine* engine, memory::Pressure* pressure)
    : engine_(*engine),
      pressure_(*pressure),
      spiller_thread_("kiwi-spill", &engine->node().runtime(), runtime::Phase::kAfterDrain),
      watchdog_thread_("kiwi-cold-watch", &engine->node().runtime(), runtime::Phase::kBeforeDrain) {
}

Status TierControl::Start() {
  if (tier_ == nullptr) return {};
  if (const storage::BackendOptions& store = tier_->options().store;
      !engine_.ReservesForColdStore())
    reserve_.emplace(store.path, datadir::ReserveBytes(store.path, store.write_buffer_bytes));
  KIWI_RETURN_IF_ERROR(watchdog_thread_.Start(1s, [this] { WatchReads(); }));
  return spiller_thread_.Start(10ms, [this] { Tick(); });
}

void TierControl::Tick() {
  keyspace::Spiller& spiller = engine_.keyspace().spiller();
  keyspace::ColdStore& store = tier_->store();
  spiller.set_now_s(static_cast<uint32_t>(engine_.node().running_clock().WallMs() / 1000));
  if (tier_->options().mode != keyspace::SpillMode::kIdlest) {
    spiller.SpillAll();
    if (!store.failed()) (void)store.Flush();
  }
  spiller.Survey();
  const uint64_t target = tier_->options().spill_target_bytes();
  // Near the container's limit, values give way to whatever else needs the memory.
  spiller.SpillTo(pressure_.high() ? target / 2 : target);

  const uint64_t floor = spiller.floor_bytes();
  const uint64_t data = engine_.keyspace().charged_bytes();
  pressure_.SetTierCapacity(floor <= target ? 0 : data - std::min(data / 2, floor - target));
  engine_.node().set_cold_store_failed(!KeepReserve() || store.failed());
  if (store.failed() && store.HasVanished())
    tier_->Abandon({StatusCode::kNotFound, "the files of the cold store have been removed"});
}

bool TierControl::KeepReserve() {
  if (!reserve_) return true;
  if (!tier_->store().out_of_space()) return reserve_->Take();
  reserve_->Release();
  return false;
}

void TierControl::WatchReads() {
  constexpr int64_t kReadSecondsMax = 30;
  if (tier_->store().AgeReads() > kReadSecondsMax)
    tier_->Abandon({StatusCode::kIo, "a read has not finished within 30 seconds"});
}

void TierControl::CheckConditions(bool evicts, health::ConditionList& out) const {
  const Status failure = tier_ != nullptr ? tier_->store().failure() : Status();
  out.Check(kTierFailed, !failure.ok() ? "the cold store cannot be written: " + failure.ToString()
                         : engine_.node().cold_store_failed()
                             ? "the disk of the cold store is almost out of space"
                             : "");
  const bool full = pressure_.tier_capacity() != 0 && !evicts;
  out.Check(kTierFull,
            !full ? ""
                  : fmt::format("keys, indexes and values that cannot move to disk fill the {} of "
                                "storage.tier-memory, so writes that add memory are refused",
                                metrics::HumanBytes(tier_->options().memory_bytes)));
}

void TierControl::AddStats(metrics::Report& out) const {
  const metrics::Rows all(out, metrics::kInfoTiering | metrics::kPageStorage);
  if (!all) return;
  const bool on = tier_ != nullptr;
  all.Gauge("tier_memory", {"kiwi_tier_limit_bytes", "Value of tier-memory; 0 if tiering is off."},
            on ? tier_->options().memory_bytes : 0);
  const metrics::Rows rows = all.If(on);
  keyspace::Keyspace& keys = engine_.keyspace();
  const uint64_t data = keys.memory_bytes();
  const uint64_t resident = keys.resident_bytes();
  const auto bytes = [&rows](std::string_view kind, uint64_t value) {
    rows.With("kind", kind)
        .Gauge(fmt::format("tier_{}_bytes", kind),
               {"kiwi_tier_bytes",
                "Memory that counts toward tier-memory (used), the data in memory (resident), the "
                "part of that which cannot leave (unspillable), the data that have left (cold), "
                "and the files of the cold store (disk)."},
               value);
  };
  bytes("used", on ? keys.spiller().used_bytes() : 0);
  bytes("resident", resident);
  bytes("unspillable", keys.spiller().unspillable_bytes());
  bytes("cold", data - std::min(data, resident));
  bytes("disk", on ? tier_->store().disk_bytes() : 0);
  rows.Gauge("tier_rows", {"kiwi_tier_rows", "Values in the cold store."},
             on ? tier_->store().live_rows() : 0);
  rows.Counter("tier_spills", {"kiwi_tier_spills_total", "Values written to the cold store."},
               on ? tier_->spills.load() : 0);
  const keyspace::TimedCount none;
  AddLoadStats(on ? tier_->fetches : none, rows.With("kind", "fetch", "tier_fetch_"));
  AddLoadStats(on ? tier_->blocking_loads : none,
               rows.With("kind", "blocking", "tier_blocking_load_"));
}

}  // namespace kiwi::upkeep
