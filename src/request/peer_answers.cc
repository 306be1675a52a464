#include "request/peer_answers.h"

#include <algorithm>
#include <limits>
#include <string>
#include <variant>

#include "base/fields.h"
#include "clients/connection/client_filter.h"
#include "clients/connection/client_registry.h"
#include "clients/pubsub/invalidations.h"
#include "keyspace/scripts.h"
#include "request/request_path.h"

namespace kiwi::request {

using commands::ClientFilter;
using commands::ServerView;

namespace {

int64_t NowMs(const ServerView& server) { return server.clock->MonotonicNs() / 1'000'000; }

// Returns true if the filter names clients by their ids, and only this node can have them.
bool NamesOwnClients(const ServerView& server, const ClientFilter& filter) {
  return !filter.ids.empty() &&
         std::ranges::all_of(filter.ids, [&](uint64_t id) { return server.clients->Issued(id); });
}

peers::Answer FindScriptsHere(const ServerView& server, const FindScripts& request) {
  const keyspace::ScriptStore& scripts = server.path->keyspace.scripts();
  // The applied index does not cover a flush in the entry that is being applied.
  const uint64_t as_of = std::max(server.path->node.applied_index(), scripts.flushed_index());
  keyspace::ScriptStore::State found;
  for (const std::string& sha : request.shas) {
    if (keyspace::ScriptRef script = scripts.Find(sha).script) found.scripts.push_back(script);
  }
  // The answer is never conclusive, because the caller rejects it if this node has missed a flush.
  return {.number = as_of, .text = keyspace::ScriptStore::Encode(found)};
}

struct PeerRequestVisitor {
  using MaybeAnswer = std::optional<peers::Answer>;

  MaybeAnswer operator()(const ListClients& request) const {
    const auto filter = connection::ParseClientFilter(request.args, {.kills = false});
    return filter.ok() ? MaybeAnswer(ListHere(server, *filter, nullptr)) : std::nullopt;
  }
  MaybeAnswer operator()(const KillClients& request) const {
    const auto filter = connection::ParseClientFilter(request.args, {.kills = true});
    return filter.ok() ? MaybeAnswer(KillHere(server, *filter, nullptr)) : std::nullopt;
  }
  MaybeAnswer operator()(const UnblockClient& request) const {
    return UnblockHere(server, request);
  }
  MaybeAnswer operator()(const PauseClients& request) const { return PauseHere(server, request); }
  MaybeAnswer operator()(const FindRedirectTarget& request) const {
    return peers::Answer{.conclusive = server.clients->Issued(request.id),
                         .number = server.invalidations->AdmitTarget(from, request.id) ? 1u : 0u};
  }
  MaybeAnswer operator()(const FindScripts& request) const {
    return FindScriptsHere(server, request);
  }

  const ServerView& server;
  raft::NodeId from;
};

}  // namespace

peers::Answer ListHere(const ServerView& server, const ClientFilter& filter,
                       const commands::SessionView* caller) {
  peers::Answer answer{.conclusive = NamesOwnClients(server, filter)};
  for (const commands::ClientInfo& client : server.clients->List(filter, NowMs(server))) {
    const bool is_caller = caller != nullptr && client.id == caller->id();
    answer.text += FormatClientInfo(is_caller ? DescribeSelf(*caller) : client);
    answer.text += '\n';
  }
  return answer;
}

peers::Answer KillHere(const ServerView& server, const ClientFilter& filter,
                       commands::SessionView* caller) {
  if (caller != nullptr && filter.Matches(caller->Describe())) caller->CloseAfterReply();
  return {.conclusive = NamesOwnClients(server, filter),
          .number = server.clients->Kill(filter, caller ? caller->id() : 0, NowMs(server))};
}

peers::Answer UnblockHere(const ServerView& server, const UnblockClient& request) {
  const bool unblocked = server.clients->Unblock(request.id, request.by_error);
  if (unblocked) server.path->blocked.End(request.id, WaitEnd::kUnblocked);
  return {.conclusive = server.clients->Issued(request.id), .number = unblocked ? 1u : 0u};
}

peers::Answer PauseHere(const ServerView& server, const PauseClients& request) {
  Dispatcher& dispatcher = server.path->dispatcher;
  if (!request.timeout_ms) {
    dispatcher.Unpause();
    return {};
  }
  const int64_t now_ms = NowMs(server);
  // A pause whose time is up must not pass its mode on, even if no timer has ended it yet.
  dispatcher.EndPauseInTime(now_ms);
  const int64_t longest_ms = std::numeric_limits<int64_t>::max() - now_ms;
  dispatcher.Pause(request.only_writes ? PauseMode::kWrites : PauseMode::kAll,
                   now_ms + std::clamp<int64_t>(*request.timeout_ms, 0, longest_ms));
  return {};
}

std::optional<peers::Answer> AnswerPeer(const ServerView& server, raft::NodeId from,
                                        std::string_view request) {
  const std::optional<PeerRequest> decoded = Decode<PeerRequest>(request);
  if (!decoded) return std::nullopt;
  return std::visit(PeerRequestVisitor{server, from}, *decoded);
}

}  // namespace kiwi::request
