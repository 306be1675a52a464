#include "request/memory/write_estimate.h"

#include <algorithm>
#include <optional>
#include <string_view>
#include <vector>

#include "base/memory_account.h"
#include "base/memory_usage.h"
#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/footprint.h"
#include "commands/core/once_call.h"
#include "commands/scripting/headroom.h"
#include "commands/scripting/script_call.h"
#include "engine/command_kind.h"
#include "engine/once.h"
#include "engine/thread_state.h"
#include "keyspace/json/path.h"
#include "keyspace/types/type.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;

namespace {

// An argument is copied into a record and into an entry, and a replay needs a view of it. An upload
// has only a few pieces in flight.
uint64_t LoggedBytes(const Command& command, Args args) {
  const size_t copied_max = engine::TakesUploads(command) ? kUploadBytesMin : SIZE_MAX;
  uint64_t bytes = 0;
  for (const std::string_view arg : args)
    bytes += std::min(arg.size(), copied_max) + sizeof(std::string_view);
  return 2 * bytes;
}

// Among the writes that extend a value, returns true for SETRANGE, SETBIT and BITFIELD.
bool HasPadding(const Command& command) {
  return command.spec->excess != nullptr && command.spec->excess != commands::NoCost;
}

bool SearchesJson(const Command& command, Args args) {
  return command.spec->group == commands::Group::kJson && args.size() > 2 &&
         !json::IsPlainPath(args[2]);
}

uint64_t AddGrowth(uint64_t a, uint64_t b) { return std::min(a, commands::kUnknownGrowth - b) + b; }

bool CountsTowardMaxmemory(const Command& command) {
  return command.Is(commands::kDenyOom | commands::kScript) || command.Is(commands::Special::kOnce);
}

// Returns true for RENAME, MOVE, SWAPDB and others that may give a value another name.
bool MovesValues(const EstimatedWrite& write) {
  return write.command->spec->events.rule == commands::EventRule::kMoves ||
         write.command->Is(commands::kAllStripes);
}

// Returns the size of the largest value stored under any key of the writes, in any database.
uint64_t LargestValue(std::span<const EstimatedWrite> writes, keyspace::Keyspace& keyspace,
                      const keyspace::AccessContext& access) {
  uint64_t largest = 0;
  for (const EstimatedWrite& write : writes) {
    std::vector<int> positions;
    commands::CommandTable::KeyPositions(*write.command, write.args, &positions);
    for (int index = 0; index < keyspace.databases(); ++index) {
      const keyspace::Db db(keyspace, index, access);
      for (const int i : positions) {
        const keyspace::Object* const object = db.FindNoTouch(write.args[static_cast<size_t>(i)]);
        if (object != nullptr) largest = std::max<uint64_t>(largest, object->memory_bytes());
      }
    }
  }
  return largest;
}

// Returns the size of the value that MOVE or a write with kUnknownGrowth stores.
uint64_t CopiedBytes(const Command& command, Args args, const keyspace::Db& db) {
  if (!commands::MovesToDatabase(command)) return GrowthOf(command, args, &db);
  const keyspace::Object* const object = db.FindNoTouch(args[1]);
  return object == nullptr ? 0 : object->memory_bytes();
}

}  // namespace

// --- growth ---

bool GrowsDatabase(const Command& command) {
  const bool changes_functions =
      command.spec->group == commands::Group::kScripting && !command.Is(commands::kScript);
  return (CountsTowardMaxmemory(command) && !changes_functions) ||
         commands::MovesToDatabase(command);
}

void Growth::AddToDatabase(const Command& command, Args args) {
  Add(command, args);
  if (!commands::MovesToDatabase(command)) return;
  depends_on_keys = true;
  bytes_max = commands::kUnknownGrowth;
}

Growth& Growth::Add(const Command& command, Args args) {
  if (!CountsTowardMaxmemory(command)) return *this;
  input_bytes += TextBytes(args);
  depends_on_keys |= command.spec->growth != nullptr;
  AddBound(command, GrowthOf(command, args, nullptr));
  return *this;
}

// Only large bounds count as exact. Small ones are usually far too high, for example for PFADD on a
// sparse HyperLogLog.
void Growth::AddBound(const Command& command, uint64_t bytes) {
  bytes_max = AddGrowth(bytes_max, bytes);
  if (command.spec->growth != nullptr && bytes > kSmallWriteBytes &&
      bytes != commands::kUnknownGrowth)
    demanded_bytes = AddGrowth(demanded_bytes, bytes);
}

// No command of a transaction has run yet, so the keyspace does not show what they will write. A
// command that copies values is therefore assumed to copy everything that the earlier commands add,
// plus the largest value that the transaction copies or moves.
void Growth::TightenByKeys(std::span<const EstimatedWrite> writes, keyspace::Keyspace& keyspace,
                           const keyspace::AccessContext& access, std::optional<int> receiver) {
  const bool moves = writes.size() > 1 && std::ranges::any_of(writes, MovesValues);
  uint64_t largest_copy = moves ? LargestValue(writes, keyspace, access) : 0;
  std::map<std::pair<int, std::string_view>, uint64_t> growth_of_key;
  uint64_t added = 0;
  bytes_max = demanded_bytes = 0;
  for (const auto& [command, args, db_index] : writes) {
    if (!(receiver ? GrowsDatabase(*command) : CountsTowardMaxmemory(*command))) continue;
    const bool counts =
        !receiver || commands::ReceivingDatabase(*command, args, keyspace, db_index) == *receiver;
    const keyspace::Db db(keyspace, db_index, access);
    uint64_t bytes = GrowthOf(*command, args, nullptr);
    if (bytes == commands::kUnknownGrowth || commands::MovesToDatabase(*command)) {
      const uint64_t copied = CopiedBytes(*command, args, db);
      largest_copy = std::max(largest_copy, copied);
      if (!counts) continue;
      bytes_max = AddGrowth(bytes_max, AddGrowth(largest_copy, added));
      // MOVE and COPY store the value as it is.
      if (receiver && command->spec->find_databases != nullptr) demanded_bytes += copied;
      continue;
    }
    uint64_t new_bytes = bytes;
    if (!moves && command->spec->growth != nullptr) {
      // Commands such as SET and SETBIT grow a value to a given size rather than by a given amount,
      // so count only the largest growth for each key.
      const uint64_t now = GrowthOf(*command, args, &db);
      uint64_t& counted = growth_of_key[{db_index, args[1]}];
      bytes = now - std::min(now, counted);
      counted += bytes;
      // A later COPY of this key is estimated from its old value, so `added` must include all bytes
      // written here.
      new_bytes = std::max(bytes, commands::GrowthOfArgs(args));
    }
    added = AddGrowth(added, new_bytes);
    // As in Redis, a full server also refuses a write that adds nothing.
    if (counts) AddBound(*command, std::max<uint64_t>(bytes, 1));
  }
}

// --- the peak ---

WriteEstimate::WriteEstimate(keyspace::Keyspace* keyspace, int64_t now_ms, uint64_t unapplied_bytes,
                             bool counts_expansion)
    : keyspace_(*keyspace),
      access_{.now_ms = now_ms},
      growth_limit_(static_cast<uint64_t>(commands::Budget(*keyspace).growth_left())),
      counts_expansion_(counts_expansion),
      unapplied_(unapplied_bytes) {}

uint64_t WriteEstimate::possible_bytes() const {
  if (keyspace_.Get(&keyspace::KeyspaceOptions::apply_growth_limit) == 0) return 0;
  // Few writes take all that they may, so a guess must not crowd out other requests.
  static const uint64_t share_min = memory::LimitBytes() / 32;
  const uint64_t bytes = std::min(possible_, 2 * growth_limit_);
  // A script holds its values in the Lua heap too.
  const uint64_t scripts =
      commands::Headroom::ReservationFor(2 * std::min(by_scripts_, growth_limit_));
  if (bytes <= share_min) return scripts + bytes;
  return scripts + std::clamp(memory::Account::OfProcess().Capacity() / 4, share_min, bytes);
}

bool WriteEstimate::Add(const Command& command, Args args, int db_index) {
  growth_.Add(command, args);
  return AddPeak(command, args, db_index);
}

bool WriteEstimate::AddPeak(const Command& command, Args args, int db_index) {
  const commands::CommandSpec& spec = *command.spec;
  const uint64_t text_bytes = TextBytes(args);
  if (command.Is(commands::Special::kOnce)) {
    known_ += 2 * text_bytes + commands::kReceiptReplyBytesMax;  // ONCE takes no uploads.
    const auto inner = commands::FindWrappable(args.subspan(commands::kOnceArgs));
    return !inner || AddPeak(inner->command, inner->args, db_index);
  }
  known_ += LoggedBytes(command, args);
  unapplied_ += text_bytes;
  if (spec.group == commands::Group::kScripting) {
    known_ += text_bytes + commands::GrowthOfArgs(args);  // In a value, and in the Lua heap.
    if (command.Is(commands::kScript)) AddScript(args);
    return true;
  }

  const bool grows = (command.Is(commands::kDenyOom) || GrowsAboveMaxmemory(command)) &&
                     spec.events.rule != commands::EventRule::kMoves;
  const uint64_t growth = grows ? GrowthOf(command, args, nullptr) : 0;
  const bool derives = growth == commands::kUnknownGrowth || SearchesJson(command, args);
  const bool pads = HasPadding(command) && growth > kShortGrowth;
  const bool expands = counts_expansion_ && MayExpand(command);
  if (!derives && !pads) {
    // RESTORE and JSON decode a value before they store it. The budget ends a larger one early.
    const bool decodes = growth > commands::GrowthOfArgs(args);
    known_ += decodes ? 2 * std::min(growth, growth_limit_ + 32 * text_bytes) : growth;
    unapplied_ = std::max(unapplied_, std::min(growth, known_));
    if (!expands) return true;
  }
  const keyspace::StripeLock lock(keyspace_, commands::CommandTable::Stripes(command, args),
                                  keyspace::LockMode::kSharedBriefly, engine::ThreadMayBlock());
  if (!lock.held()) return false;
  if (db_index >= keyspace_.databases()) return true;
  const keyspace::Db db(keyspace_, db_index, access_);
  if (expands)
    CountGrowthOfKey(db, args[1], commands::Footprint::ExpansionMax(db.FindNoTouch(args[1])));
  if (derives) {
    AddDerived(command, args, db);
  } else if (pads) {
    AddExtension(command, args, db);
  }
  return true;
}

// Expects a script to add as much as its recent calls did.
void WriteEstimate::AddScript(Args args) {
  if (keyspace_.Get(&keyspace::KeyspaceOptions::apply_growth_limit) == 0) return;
  const auto program = commands::FindScript(args, keyspace_.scripts()).program;
  if (program == nullptr) return;
  by_scripts_ += std::min(program->habits->extra_bytes.load(), growth_limit_);
}

void WriteEstimate::AddExtension(const Command& command, Args args, const keyspace::Db& db) {
  const auto bytes = static_cast<uint64_t>(command.spec->excess(command, args, db).growth);
  if (bytes > growth_limit_) return;  // The write will be refused.
  unapplied_ = std::max(unapplied_, bytes);
  CountGrowthOfKey(db, args[1], bytes);
}

// Several estimates for one value overlap, so only the largest counts.
void WriteEstimate::CountGrowthOfKey(const keyspace::Db& db, std::string_view key, uint64_t bytes) {
  if (bytes == 0) return;
  uint64_t& counted = extended_[std::to_string(db.index()).append(" ").append(key)];
  known_ += bytes - std::min(bytes, counted);
  counted = std::max(counted, bytes);
}

// Adds a write that computes its result from values. The growth functions of JSON and SORT take as
// long as the commands, so their estimates follow from the sizes of the values instead.
void WriteEstimate::AddDerived(const Command& command, Args args, const keyspace::Db& db) {
  constexpr uint64_t kJsonCopies = 7;     // The patched document, and what GrantPasses allows.
  constexpr uint64_t kBytesPerItem = 96;  // A match of a path, or an element that is sorted.
  constexpr uint64_t kLookupsMax = 1000;
  uint64_t bytes = 0;
  if (command.spec->group == commands::Group::kJson) {
    std::vector<int> keys;
    commands::CommandTable::KeyPositions(command, args, &keys);
    for (const int i : keys) {
      const keyspace::Object* const object = db.FindNoTouch(args[static_cast<size_t>(i)]);
      if (object != nullptr) bytes = std::max<uint64_t>(bytes, object->memory_bytes());
    }
    known_ += kJsonCopies * (bytes + TextBytes(args));
    possible_ +=
        std::min((bytes + unapplied_) * (kBytesPerItem + TextBytes(args)), 2 * growth_limit_);
    return;
  }
  if (command.spec->unnamed_keys_option == nullptr) {
    bytes = GrowthOf(command, args, &db);
  } else {
    const keyspace::Object* const object = db.FindNoTouch(args[1]);
    uint64_t elements = 0;
    if (object != nullptr && RowOf(object->type()).cursor != nullptr) {
      elements = WalkElements(*object).size;
      bytes = 2 * object->memory_bytes() + kBytesPerItem * elements;
    }
    const auto gets = static_cast<uint64_t>(std::ranges::count_if(
        args, [](std::string_view arg) { return commands::EqualsIgnoreCase(arg, "get"); }));
    // The patterns may name values of any size. Look up a few, unless earlier writes may change
    // them.
    if (gets != 0 && gets * elements <= kLookupsMax && unapplied_ == TextBytes(args)) {
      bytes += 2 * GrowthOf(command, args, &db);
    } else if (gets != 0) {
      possible_ += 2 * growth_limit_;
    }
  }
  known_ += bytes;
  possible_ += unapplied_ - std::min(unapplied_, bytes);
  unapplied_ = std::max(unapplied_, bytes);
}

}  // namespace kiwi::request
