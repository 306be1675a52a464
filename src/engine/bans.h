// A record that has crashed or hung the server is a poison record: all nodes skip it
// (docs/decisions/048-poison-records.md). Its call is then banned, because a client that retries
// the call would stop the cluster again. The bans are stored in the keyspace, so all nodes refuse
// the same calls.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "commands/core/command.h"
#include "keyspace/metadata.h"

namespace kiwi::commands {

inline constexpr std::string_view kBansItem = "bans";
// `_unban <position>` lifts the ban on the poison record at that log position.
inline constexpr std::string_view kUnbanCommand = "_unban";

// If `args` is the logged form of a ONCE or an upload, returns the wrapped call. Otherwise returns
// `args` unchanged.
Args InnerArgs(Args args);

// The logged commands of one record: a single one, or the writes of a transaction.
using LoggedCalls = std::span<const Args>;

// Returns the name under which operators see the record: its command, "exec", or a script's SHA-1
// or function name.
std::string NameOfRecord(LoggedCalls calls);

class Bans {
 public:
  static constexpr size_t kCountMax = 64;

  Bans() = default;
  // Decodes the bans from `text`, the value stored under kBansItem, which may be null.
  explicit Bans(const keyspace::Metadata::Text& text);
  static auto Fields(auto& b) { return std::tie(b.poison_skipped_, b.bans_); }

  // Bans the record's call. If the same script already has a ban, the new ban covers every call of
  // that script. Evicts the oldest ban if there are too many.
  void Add(std::string position, LoggedCalls calls);
  // Returns false if there is no such ban.
  bool Lift(std::string_view position);
  // Returns the error reply if the record, or one of its commands, is banned. Otherwise returns an
  // empty string.
  std::string Refusal(LoggedCalls calls) const;

  bool empty() const { return bans_.empty(); }
  // Returns how many poison records the cluster has ever skipped.
  uint64_t poison_skipped() const { return poison_skipped_; }
  // Returns "position=name" for each ban, separated by commas.
  std::string ToString() const;

 private:
  struct Ban {
    std::string position;
    std::string name;
    uint64_t call = 0;     // A hash of all arguments.
    uint64_t program = 0;  // A hash of the script or function; 0 for other records.
    bool any_args = false;
    static auto Fields(auto& b) {
      return std::tie(b.position, b.name, b.call, b.program, b.any_args);
    }
  };

  uint64_t poison_skipped_ = 0;
  std::vector<Ban> bans_;  // Oldest first.
};

}  // namespace kiwi::commands
