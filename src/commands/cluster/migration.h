// The handlers of CLUSTER MIGRATESLOTS, GETSLOTMIGRATIONS and CANCELSLOTMIGRATIONS, which follow Valkey 9.
#pragma once

#include "commands/core/command.h"

namespace kiwi::commands {

void MigrateSlots(Context& ctx);
void GetSlotMigrations(Context& ctx);
void CancelSlotMigrations(Context& ctx);
// DEBUG SLOTMIGRATION PAUSE <COPYING|FROZEN> | RESUME
void PauseSlotMigrations(Context& ctx);

}  // namespace kiwi::commands
