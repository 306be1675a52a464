// Keeps keys and hash fields from expiring in Kiwi while an import replays commands.
//
// Commands reach Kiwi late, the first ones by as long as the initial copy took. If Kiwi expired
// keys by itself, a command that extends a key's life could arrive after the key is gone, and an
// active session would be lost. So the import "holds" each expiry time by adding about 5500 years,
// and only the source's DEL removes an expired key, as in a replica. ReleaseExpiries restores the
// real times at the end.
//
// A held time is recognised by its range, so releasing needs no other state and is idempotent.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "ctl/queries.h"

namespace kiwi::ctl {

// HeldTime moves a Unix time in milliseconds about 5500 years ahead, and ReleasedTime moves it
// back. Times after the year 2286 need no holding, and stay as they are.
int64_t HeldTime(int64_t at_ms);
int64_t ReleasedTime(int64_t at_ms);

// Applies HeldTime to the expiry times in a command from a replication stream or an AOF.
void HoldExpiry(int64_t now_ms, Command* command);
// Applies HeldTime to the expiry times of the hash fields in a DUMP payload. Other payloads stay as
// they are.
void HoldFieldExpiries(std::string* payload);

// Returns a command that changes the held expiry time of `key` so that it is later released as
// `at_ms`, and replies 1. If a client has set the key's time, the command leaves it and replies 0.
Command ChangeHeldTime(const std::string& key, int64_t at_ms);

// Applies HeldTime to the expiry times of `keys`, which already exist in Kiwi. If `fields` is true,
// also applies it to the expiry times of their hash fields.
Status HoldExpiries(Queryable* kiwi, uint64_t db, const std::vector<std::string>& keys,
                    bool fields);

// Restores the real value of every held expiry time in Kiwi, and returns how many were restored.
// Clients may use the keys meanwhile.
Result<uint64_t> ReleaseExpiries(Queryable* kiwi);

}  // namespace kiwi::ctl
