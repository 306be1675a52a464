// Actions on a cluster, as data that can be printed and replayed.
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "sim/identity/state.h"

namespace kiwi::identity::sim {

// A special value of Action::a. It means all machines for a fault, the layout's initial members for
// create, and any machine with a leader for other commands.
inline constexpr int kAll = -1;
// Returns the special value of Action::a that applies a fault to all machines of a shard.
constexpr int AllOf(int shard) { return kAll - shard; }

enum class Verb : uint8_t {
  kWipe,
  kCrash,
  kStart,     // Starts or restarts the machine.
  kCut,       // Moves the machine to the other side of the network partition (the cut).
  kHeal,      // Ends the cut.
  kDamage,    // b is 0 for the log, 1 also for the checkpoint, and 2 also for the identity.
  kPowerCut,  // The log loses its end, and the node knows that. b is a Loss.
  kSnapshot,  // Saves a copy of the disk, which kPutBack restores.
  kPutBack,
  kClone,   // Copies the disk of a to b.
  kReuse,   // Another cluster with the same secret gets the address.
  kArrive,  // Delivers the request that Slip::kLate has delayed.
  kBackup,
  kCreate,
  kJob,       // Runs create --record, which a controller may repeat.
  kAdd,       // Adds machine b.
  kRemove,    // Removes node b.
  kReplace,   // Replaces node b by machine c, or by whatever has its address.
  kRecover,   // b is a Source, and c the chosen donor. With kAll, it covers all shards.
  kAdvice,    // Does what machine a advises.
  kMove,      // Migrates slot b to shard c.
  kUsers,     // Changes a password.
  kShardAdd,  // Makes a shard of machine b and those that it lists.
  kWaive,     // Runs recover --waive for the shard of machine a.
};
inline constexpr auto kVerbs = std::to_array<std::string_view>(
    {"wipe",     "crash",   "start",   "cut",    "heal",   "damage", "power-cut", "snapshot",
     "put-back", "clone",   "reuse",   "arrive", "backup", "create", "job",       "add",
     "remove",   "replace", "recover", "advice", "move",   "users",  "shard-add", "waive"});

// The part of a log that kPowerCut takes.
enum class Loss : uint8_t {
  kSinceCheckpoint,  // The disk has not kept what it had synced.
  kUnsynced,         // Machine m loses its unsynced writes if bit m of Action::c is set.
};

inline constexpr int kUntilRest = 99;

struct Action {
  Verb verb = Verb::kHeal;
  int a = kAll;
  int b = 0;
  int c = kNobody;
  int rounds = kUntilRest;  // Rounds that the servers run afterwards.
  Slip slip = Slip::kNone;
  int slip_at = 0;  // The request that fails, among all of kiwi-ctl and the servers but Hello.

  // Returns the fields in this order, separated by colons, without the defaults at the end.
  std::string ToString() const;
  static std::optional<Action> Parse(std::string_view text);
};

}  // namespace kiwi::identity::sim
