// The requests with which a client's command reaches the other members, so that a program does not
// notice that its connections go to different nodes. They travel as peers::PeerCalls, at one of two
// moments:
//
// - A command such as CLIENT KILL runs on its own node first, and sends the request from its
//   handler. Its reply is deferred, and BatchRunner::Complete waits for the answers. This also
//   works inside EXEC, which cannot wait.
// - A command that names a script or a client that this node does not know waits for a lookup
//   before it runs or is queued (PeerLookups). So does OBJECT IDLETIME or FREQ.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "clients/connection/client_registry.h"
#include "clients/peers/peer_calls.h"
#include "commands/core/server_view.h"
#include "keyspace/keyspace.h"
#include "keyspace/scripts.h"
#include "request/batch/batch.h"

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
// How a node's clients have used a key, in each database that has it. A transaction may select
// another database before it asks for the key.
struct KeyAccesses {
  struct InDatabase {
    uint32_t db = 0;
    uint32_t bits = 0;  // As by keyspace::Access.
    static auto Fields(auto& r) { return std::tie(r.db, r.bits); }
  };
  bool locked = false;  // A write holds the key's stripe, so the caller must ask again.
  std::vector<InDatabase> found = {};
  static auto Fields(auto& r) { return std::tie(r.locked, r.found); }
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
inline constexpr rpc::Method<std::string, KeyAccesses> kFindAccesses{"keys.accesses", 1s};

// Asks the other members for the scripts of EVALSHA and SCRIPT EXISTS, for the target of CLIENT
// TRACKING REDIRECT, and for their accesses to the key of OBJECT IDLETIME or FREQ. Thread-safe, but
// a batch may be passed in only by the thread that owns it.
class PeerLookups {
 public:
  // The collaborators must outlive every call.
  PeerLookups(peers::PeerCalls* peers, keyspace::Keyspace* keyspace,
              const connection::ClientRegistry* clients, Admission* admission,
              const commands::ServerView* server)
      : peers_(*peers),
        keyspace_(*keyspace),
        scripts_(keyspace->scripts()),
        clients_(*clients),
        admission_(*admission),
        server_(*server) {}

  // Returns nullopt if the admitted request can run or be queued now.
  std::optional<Step> Await(Batch& batch, Request& request) {
    using enum commands::Special;
    const commands::Special kind = request.command->spec->special;
    const bool names =
        kind == kEvalSha || kind == kScriptShas || kind == kOnce || kind == kTracking;
    return (names && peers_.any()) || kind == kAccessTime ? LookUp(batch, request) : std::nullopt;
  }

 private:
  std::optional<Step> LookUp(Batch& batch, Request& request);
  std::optional<Step> LookUpScripts(Batch& batch, Request& request, commands::Args shas);
  std::optional<Step> LookUpTarget(Batch& batch, Request& request);
  std::optional<Step> LookUpAccesses(Batch& batch, Request& request);
  std::optional<Step> AdoptAccesses(Batch& batch, Request& request,
                                    const peers::Outcome<KeyAccesses>& outcome);
  Event AskForScripts(Batch& batch, Request& request, const std::vector<std::string>& missing);
  Event AskForTarget(Batch& batch, Request& request, uint64_t id);
  // Returns `ended` as the event. Before the request runs again, `finish` uses the replies.
  static Event BeginRound(Batch& batch, Request& request, runtime::Future<Status> ended,
                          std::function<std::optional<Step>()> finish);

  peers::PeerCalls& peers_;
  const keyspace::Keyspace& keyspace_;
  keyspace::ScriptStore& scripts_;
  const connection::ClientRegistry& clients_;
  Admission& admission_;
  const commands::ServerView& server_;
};

}  // namespace kiwi::request
