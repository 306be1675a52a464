#include "request/peer_answers.h"

#include <algorithm>
#include <limits>
#include <string>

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

FoundScripts FindScriptsHere(const ServerView& server, const std::vector<std::string>& shas) {
  const keyspace::ScriptStore& scripts = server.path->keyspace.scripts();
  // The applied index does not cover a flush in the entry that is being applied.
  const uint64_t as_of = std::max(server.path->node.applied_index(), scripts.flushed_index());
  keyspace::ScriptStore::State found;
  for (const std::string& sha : shas) {
    if (keyspace::ScriptRef script = scripts.Find(sha).script) found.scripts.push_back(script);
  }
  return {as_of, keyspace::ScriptStore::Encode(found)};
}

// Does not wait for the stripe, because a long script would hold up all calls between the members.
KeyAccesses FindAccessesHere(const ServerView& server, const std::string& key) {
  keyspace::Keyspace& keyspace = server.path->keyspace;
  keyspace::StripeSet stripes;
  stripes.AddKey(key);
  const keyspace::StripeLock lock(keyspace, stripes, keyspace::LockMode::kSharedBriefly,
                                  MayBlock::kNo);
  if (!lock.held()) return {.locked = true};
  const keyspace::AccessContext access = server.path->reads.Now(/*due=*/nullptr);
  KeyAccesses accesses;
  for (int db = 0; db < keyspace.databases(); ++db) {
    if (const auto* const object = keyspace::Db(keyspace, db, access).FindNoTouch(key))
      accesses.found.push_back({static_cast<uint32_t>(db), object->access().bits()});
  }
  return accesses;
}

}  // namespace

ClientLines ListHere(const ServerView& server, const ClientFilter& filter,
                     const commands::SessionView* caller) {
  ClientLines answer{.conclusive = NamesOwnClients(server, filter)};
  for (const commands::ClientInfo& client : server.clients->List(filter, NowMs(server))) {
    const bool is_caller = caller != nullptr && client.id == caller->id();
    answer.text += FormatClientInfo(is_caller ? DescribeSelf(*caller) : client);
    answer.text += '\n';
  }
  return answer;
}

ClientCount KillHere(const ServerView& server, const ClientFilter& filter,
                     commands::SessionView* caller) {
  if (caller != nullptr && filter.Matches(caller->Describe())) caller->CloseAfterReply();
  return {.conclusive = NamesOwnClients(server, filter),
          .count = server.clients->Kill(filter, caller ? caller->id() : 0, NowMs(server))};
}

ClientCount UnblockHere(const ServerView& server, const UnblockClient& request) {
  const bool unblocked = server.clients->Unblock(request.id, request.by_error);
  if (unblocked) server.path->EndWait(request.id, WaitEnd::kUnblocked);
  return {.conclusive = server.clients->Issued(request.id), .count = unblocked ? 1u : 0u};
}

rpc::Nothing PauseHere(const ServerView& server, const PauseClients& request) {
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

void ServePeers(const ServerView& server) {
  const auto serve = [&server](const auto& method, auto handler) {
    server.peers->Serve(method, std::move(handler), server.peers->service());
  };
  serve(kListClients, [&server](const CommandWords& args) -> Result<ClientLines> {
    KIWI_ASSIGN_OR_RETURN(const auto filter, connection::ParseClientFilter(args, {.kills = false}));
    return ListHere(server, filter, nullptr);
  });
  serve(kKillClients, [&server](const CommandWords& args) -> Result<ClientCount> {
    KIWI_ASSIGN_OR_RETURN(const auto filter, connection::ParseClientFilter(args, {.kills = true}));
    return KillHere(server, filter, nullptr);
  });
  serve(kUnblockClient, std::bind_front(UnblockHere, std::cref(server)));
  serve(kPauseClients, std::bind_front(PauseHere, std::cref(server)));
  serve(kFindScripts, std::bind_front(FindScriptsHere, std::cref(server)));
  serve(kFindAccesses, std::bind_front(FindAccessesHere, std::cref(server)));
  serve(kFindRedirectTarget, [&server](raft::NodeId from, uint64_t id) {
    return ClientCount{.conclusive = server.clients->Issued(id),
                       .count = server.invalidations->AdmitTarget(from, id) ? 1u : 0u};
  });
}

}  // namespace kiwi::request
