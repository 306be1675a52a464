#include "request/admission/memory_limiter.h"

#include <algorithm>
#include <map>
#include <string_view>
#include <utility>
#include <vector>

#include "keyspace/uploads.h"
#include "request/admission/command_kind.h"
#include "request/thread_state.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using commands::kUnknownGrowth;

namespace {

// A pass reserves at least this many bytes at a time, and its small writes share them.
constexpr uint64_t kReservationBytesMin = 4096;
// A cache still runs a write whose upper bound exceeds maxmemory, by up to this much or by up to
// maxmemory, whichever is larger.
constexpr uint64_t kBoundSlackBytesMin = 256 << 20;

uint64_t AddGrowth(uint64_t a, uint64_t b) { return std::min(a, kUnknownGrowth - b) + b; }

uint64_t TextBytes(Args args) {
  uint64_t bytes = 0;
  for (const std::string_view arg : args) bytes += arg.size();
  return bytes;
}

// Returns true for RENAME, MOVE, SWAPDB and others that may give a value another name.
bool MovesValues(const QueuedCommands::Queued& queued) {
  const commands::CommandSpec& spec = *queued.command->spec;
  return queued.is_write() && (spec.events.rule == commands::EventRule::kMoves ||
                               queued.command->Is(commands::kAllStripes));
}

// Returns the size of the largest value that the commands name, in any database.
uint64_t LargestValue(const QueuedCommands& queue, keyspace::Keyspace& keyspace,
                      const keyspace::AccessContext& access) {
  uint64_t largest = 0;
  for (const QueuedCommands::Queued& queued : queue.commands()) {
    if (!queued.is_write()) continue;
    std::vector<int> positions;
    commands::CommandTable::KeyPositions(*queued.command, queued.Args(), &positions);
    for (int index = 0; index < keyspace.databases(); ++index) {
      const keyspace::Db db(keyspace, index, access);
      for (const int i : positions) {
        const keyspace::Object* const object = db.FindNoTouch(queued.args[static_cast<size_t>(i)]);
        if (object != nullptr) largest = std::max<uint64_t>(largest, object->memory_bytes());
      }
    }
  }
  return largest;
}

}  // namespace

std::optional<Step> MemoryLimiter::Reserve(Batch& batch, Request& request) {
  request.out_of_memory = false;
  if (limit_bytes() == 0) return std::nullopt;
  if (batch.pass.reservation.incomplete && batch.has_pending_writes()) return Step::kEndPass;
  Growth growth = Estimate(batch, request, /*read_keys=*/false);
  if (TryReserve(batch, growth)) return std::nullopt;

  // The pass's earlier writes may change the keys, and use less than they have reserved.
  if (batch.has_pending_writes()) return Step::kEndPass;
  Release(batch);
  if (growth.depends_on_keys) {
    const Args args = batch.ArgsOf(request);
    if (CurrentLoop() != nullptr && (request.is_exec() || !IsFast(*request.command, args))) {
      return batch.MoveToWorker();
    }
    const keyspace::StripeLock lock(*keyspace_,
                                    request.is_exec()
                                        ? batch.session().queue().Stripes()
                                        : commands::CommandTable::Stripes(*request.command, args),
                                    keyspace::LockMode::kShared, ThreadMayBlock());
    if (!lock.held()) return batch.MoveToWorker();
    growth = Estimate(batch, request, /*read_keys=*/true);
  }
  if (TryReserve(batch, growth)) return std::nullopt;

  return EvictOrWait(batch, request, growth);
}

// Estimates how much memory the request adds. If `read_keys` is true, the caller holds the stripes,
// and the current values give a tighter bound that is never kUnknownGrowth.
MemoryLimiter::Growth MemoryLimiter::Estimate(const Batch& batch, const Request& request,
                                              bool read_keys) const {
  if (request.is_exec()) return EstimateQueue(batch.session().queue(), read_keys);
  const Args args = batch.ArgsOf(request);
  const uint64_t by_args = GrowthOf(*request.command, args, nullptr);
  const uint64_t bytes = read_keys ? GrowthNow(*request.command, args, request.db) : by_args;
  const bool depends_on_keys = request.command->spec->growth != nullptr;
  return {.input_bytes = TextBytes(args),
          .bytes_max = bytes,
          .demanded_bytes = depends_on_keys && by_args != kUnknownGrowth ? bytes : 0,
          .depends_on_keys = depends_on_keys};
}

// The keyspace does not show what earlier commands of the transaction will do. So a command that
// copies values may copy all that they add, and the largest value that they copy or move.
MemoryLimiter::Growth MemoryLimiter::EstimateQueue(const QueuedCommands& queue,
                                                   bool read_keys) const {
  const bool moves = read_keys && std::ranges::any_of(queue.commands(), MovesValues);
  uint64_t largest_copy =
      moves ? LargestValue(queue, *keyspace_, {.now_ms = node_->ReadTime().now_ms}) : 0;
  std::map<std::pair<int, std::string_view>, uint64_t> growth_of_key;
  uint64_t added = 0;
  Growth total;
  for (const QueuedCommands::Queued& queued : queue.commands()) {
    if (!queued.may_add_memory()) continue;
    const Command& command = *queued.command;
    const std::vector<std::string_view> args = queued.Args();
    total.input_bytes += TextBytes(args);
    total.depends_on_keys |= command.spec->growth != nullptr;
    uint64_t bytes = GrowthOf(command, args, nullptr);
    if (bytes == kUnknownGrowth) {
      largest_copy =
          std::max(largest_copy, read_keys ? GrowthNow(command, args, queued.db) : bytes);
      total.bytes_max = AddGrowth(total.bytes_max, AddGrowth(largest_copy, added));
      continue;
    }
    uint64_t new_bytes = bytes;
    if (read_keys && !moves && command.spec->growth != nullptr) {
      // SET, SETBIT and the like bring their key to some size, so only the largest of them counts.
      const uint64_t now = GrowthNow(command, args, queued.db);
      uint64_t& counted = growth_of_key[{queued.db, args[1]}];
      bytes = now - std::min(now, counted);
      counted += bytes;
      // A copy that was estimated from the old value misses at most the growth, or the new bytes.
      new_bytes = std::max(bytes, commands::GrowthOfArgs(args));
    }
    added = AddGrowth(added, new_bytes);
    total.bytes_max = AddGrowth(total.bytes_max, bytes);
    // Small bounds are mostly far too high, such as that of PFADD for a sparse value.
    if (command.spec->growth != nullptr && bytes > kSmallWriteBytes)
      total.demanded_bytes = AddGrowth(total.demanded_bytes, bytes);
  }
  return total;
}

// Returns the bound for the current values. The caller holds the command's stripes.
uint64_t MemoryLimiter::GrowthNow(const Command& command, Args args, int db_index) const {
  const keyspace::AccessContext access{.now_ms = node_->ReadTime().now_ms};
  const keyspace::Db db(*keyspace_, db_index, access);
  return GrowthOf(command, args, &db);
}

// Returns true if the write is refused even on an empty server.
bool MemoryLimiter::NeverFits(const Growth& growth) const {
  const uint64_t limit = GrowthBytesMax();
  return std::max(RequiredBytes(growth), growth.demanded_bytes) > limit ||
         growth.bytes_max > limit + std::max(limit, kBoundSlackBytesMin);
}

// Returns how much of the growth must fit below the limit. The rest may overshoot.
uint64_t MemoryLimiter::RequiredBytes(const Growth& growth) const {
  if (!evictor_.enabled()) return growth.bytes_max;
  return std::min(growth.input_bytes + kReservationBytesMin, growth.bytes_max);
}

bool MemoryLimiter::TryReserve(Batch& batch, const Growth& growth, bool paid) {
  if (NeverFits(growth)) return false;
  Pass::Reservation& reservation = batch.pass.reservation;
  const uint64_t bytes = RequiredBytes(growth);
  if (const uint64_t overshoot = growth.bytes_max - bytes; overshoot != 0) {
    // A large write needs only half of the allowance, or small writes could starve it.
    const uint64_t allowance = GrowthBytesMax();
    if (overshoot_bytes_.fetch_add(overshoot) + std::min(overshoot, allowance / 2) > allowance) {
      overshoot_bytes_ -= overshoot;
      return false;
    }
    reservation.overshoot += overshoot;
  }
  if (bytes > reservation.left) {
    const uint64_t taken = std::max(bytes, kReservationBytesMin);
    const bool fits = budget_.Take(paid ? 0 : limit_bytes(), taken);
    if (evictor_.NearLimit()) near_limit_();
    if (!fits) return false;
    reservation.taken += taken;
    reservation.left += taken;
  }
  reservation.left -= bytes;
  reservation.growth += bytes;
  return true;
}

// Returns true if a write that has evicted for itself may pass although the data exceed maxmemory.
// Evictions can fail, and a write can add more than it has evicted, so this holds only while the
// data shrink. The ceiling starts at their size when the limit was set, and follows them down.
bool MemoryLimiter::IsBelowCeiling() {
  const uint64_t limit = limit_bytes();
  const uint64_t used = keyspace_->memory_bytes();
  const uint64_t ceiling = std::max(used, limit) + limit / 32;
  if (ceiling_limit_.exchange(limit) != limit || ceiling < ceiling_bytes_) ceiling_bytes_ = ceiling;
  return used <= ceiling_bytes_;
}

// Continues Reserve for a request that does not fit now, and returns Reserve's result.
std::optional<Step> MemoryLimiter::EvictOrWait(Batch& batch, Request& request,
                                               const Growth& growth) {
  Release(batch);
  request.out_of_memory = !evictor_.enabled() || NeverFits(growth);
  if (request.out_of_memory) return std::nullopt;
  if (ThreadMayBlock() == MayBlock::kNo) return batch.MoveToWorker();

  const uint64_t changes = keyspace_->changes();
  const Evictor::Outcome evicted = evictor_.EvictFor(RequiredBytes(growth));
  const bool paid = IsBelowCeiling() && evicted.bytes != 0 && !evicted.exhausted;
  if (TryReserve(batch, growth, paid)) return std::nullopt;
  // Other writes and uploads in flight may hold the memory. Their keys can be evicted once they are
  // applied, which may have happened since the evictor looked.
  request.out_of_memory = evicted.exhausted && evicted.bytes == 0 &&
                          !budget_.FitsAlone(limit_bytes(), RequiredBytes(growth)) &&
                          !keyspace_->uploads().AnyActive(node_->ReadTime().now_ms) &&
                          keyspace_->changes() == changes;
  if (request.out_of_memory) return std::nullopt;
  Release(batch);
  batch.pass.reservation = {.awaited = true};
  return batch.AwaitBarrier();
}

void MemoryLimiter::Expect(Batch& batch, uint64_t bytes) {
  if (bytes == 0 || limit_bytes() == 0) return;
  Pass::Reservation& reservation = batch.pass.reservation;
  if (bytes != kUnknownGrowth && budget_.Take(limit_bytes(), bytes)) {
    reservation.taken += bytes;
  } else {
    reservation.incomplete = true;
  }
}

void MemoryLimiter::Release(Batch& batch) {
  const Pass::Reservation reservation = std::exchange(batch.pass.reservation, {});
  if (reservation.taken != 0) budget_.Return(reservation.taken);
  if (reservation.overshoot != 0) overshoot_bytes_ -= reservation.overshoot;
  // Growth that was not reserved has not reduced the budget's spare memory.
  if (reservation.incomplete) budget_.Measure(limit_bytes());
}

}  // namespace kiwi::request
