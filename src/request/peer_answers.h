// Carries out the requests of peer_requests.h on this node, for a client of any node. The client's
// own node has checked its permissions. Any thread may call these functions.
#pragma once

#include "clients/peers/peer_calls.h"
#include "commands/core/client_info.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "request/stages/peer_requests.h"

namespace kiwi::request {

// `caller` is null if the client is connected to another node.
ClientLines ListHere(const commands::ServerView& server, const commands::ClientFilter& filter,
                     const commands::SessionView* caller);
// A `caller` that matches is closed after its reply.
ClientCount KillHere(const commands::ServerView& server, const commands::ClientFilter& filter,
                     commands::SessionView* caller);
ClientCount UnblockHere(const commands::ServerView& server, const UnblockClient& request);
rpc::Nothing PauseHere(const commands::ServerView& server, const PauseClients& request);
// Registers the handlers with `server.peers`. `server` must outlive every call.
void ServePeers(const commands::ServerView& server);

}  // namespace kiwi::request
