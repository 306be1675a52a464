// The requests with which a client's command reaches the other members, so that a program does not
// notice that its connections go to different nodes. They travel as peers::PeerCalls, at one of two
// moments:
//
// - A command such as CLIENT KILL runs on its own node first, and sends the request from its
//   handler. Its reply is deferred, and BatchRunner::Complete waits for the answers. This also
//   works inside EXEC, which cannot wait.
// - A command that names a script or a client that this node does not know waits for a lookup
//   before it runs or is queued (PeerLookups).
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "clients/connection/client_registry.h"
#include "clients/peers/peer_calls.h"
#include "keyspace/scripts.h"
#include "request/batch.h"

namespace kiwi::request {

class Admission;

// A reply is conclusive if only its node can have the clients that the request names.
struct ClientLines {
  bool conclusive = false;
  std::string text = {};
  static auto Fields(auto& r) { return std::tie(r.conclusive, r.text); }
};
struct ClientCount {
  bool conclusive = false;
  uint64_t count = 0;
  static auto Fields(auto& r) { return std::tie(r.conclusive, r.count); }
};
struct UnblockClient {
  uint64_t id = 0;
  bool by_error = false;
  static auto Fields(auto& r) { return std::tie(r.id, r.by_error); }
};
struct PauseClients {
  std::optional<int64_t> timeout_ms;  // Unset for CLIENT UNPAUSE.
  bool only_writes = false;
  static auto Fields(auto& r) { return std::tie(r.timeout_ms, r.only_writes); }
};
// It is never conclusive, because the caller rejects it if its node has missed a flush.
struct FoundScripts {
  raft::LogIndex as_of = 0;  // No SCRIPT FLUSH up to this index has removed the scripts.
  std::string scripts;       // As by ScriptStore::Encode.
  static auto Fields(auto& r) { return std::tie(r.as_of, r.scripts); }
};

using CommandWords = std::vector<std::string_view>;
inline constexpr rpc::Method<CommandWords, ClientLines> kListClients{"clients.list", 1s};
inline constexpr rpc::Method<CommandWords, ClientCount> kKillClients{"clients.kill", 1s};
inline constexpr rpc::Method<UnblockClient, ClientCount> kUnblockClient{"clients.unblock", 1s};
inline constexpr rpc::Method<PauseClients> kPauseClients{"clients.pause", 1s};
// The lookups serve the commands of applications, whose clients often time out after a second. They
// take a client's id, and the SHA-1s of scripts.
inline constexpr rpc::Method<uint64_t, ClientCount> kFindRedirectTarget{"clients.find", 500ms};
inline constexpr rpc::Method<std::vector<std::string>, FoundScripts> kFindScripts{"scripts.find",
                                                                                  500ms};

// Asks the other members for the scripts of EVALSHA and SCRIPT EXISTS, and for the target of CLIENT
// TRACKING REDIRECT. Thread-safe, but a batch may be passed in only by the thread that owns it.
class PeerLookups {
 public:
  // The collaborators must outlive every call.
  PeerLookups(peers::PeerCalls* peers, keyspace::ScriptStore* scripts,
              const connection::ClientRegistry* clients, Admission* admission)
      : peers_(*peers), scripts_(*scripts), clients_(*clients), admission_(*admission) {}

  // Returns nullopt if the admitted request can run or be queued now.
  std::optional<Step> Await(Batch& batch, Request& request) {
    using enum commands::Special;
    const commands::Special kind = request.command->spec->special;
    const bool names =
        kind == kEvalSha || kind == kScriptShas || kind == kOnce || kind == kTracking;
    return names && peers_.any() ? LookUp(batch, request) : std::nullopt;
  }

 private:
  std::optional<Step> LookUp(Batch& batch, Request& request);
  std::optional<Step> LookUpScripts(Batch& batch, Request& request, commands::Args shas);
  std::optional<Step> LookUpTarget(Batch& batch, Request& request);
  Event AskForScripts(Batch& batch, Request& request, const std::vector<std::string>& missing);
  Event AskForTarget(Batch& batch, Request& request, uint64_t id);
  // Returns `ended` as the event. Before the request runs again, `finish` uses the replies.
  static Event BeginRound(Batch& batch, Request& request, runtime::Future<Status> ended,
                          std::function<std::optional<Step>()> finish);

  peers::PeerCalls& peers_;
  keyspace::ScriptStore& scripts_;
  const connection::ClientRegistry& clients_;
  Admission& admission_;
};

}  // namespace kiwi::request
