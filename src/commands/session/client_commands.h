// Handlers that the CLIENT specs (client.cc) share with a file of their own.
#pragma once

#include "commands/core/command.h"
#include "commands/views/client_info.h"

namespace kiwi::commands {

// The caller's own connection as it is now: what a session tells others may be a batch old.
ClientInfo DescribeSelf(const SessionView& session);

void ClientList(Context& ctx);
void ClientKill(Context& ctx);
void ClientTracking(Context& ctx);
void ClientCaching(Context& ctx);
void ClientGetRedir(Context& ctx);
void ClientTrackingInfo(Context& ctx);

}  // namespace kiwi::commands
