// The requests with which a client's command reaches the other members, so that a program does not
// notice that its connections go to different nodes (docs/decisions/097). They travel as
// peers::PeerCalls, at one of two moments:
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
#include <variant>
#include <vector>

#include "clients/connection/client_registry.h"
#include "clients/peers/peer_calls.h"
#include "keyspace/scripts.h"
#include "request/batch.h"

namespace kiwi::request {

class Admission;
class CommandRecorder;
class Dispatcher;

// How long a command waits for a member that does not answer. The short wait is for commands of
// applications, whose clients often time out after a second.
inline constexpr int64_t kPeerWaitMs = 1000;
inline constexpr int64_t kShortPeerWaitMs = 500;

// Answer::text holds the lines of CLIENT LIST.
struct ListClients {
  std::vector<std::string_view> args;  // The whole command.
  static auto Fields(auto& r) { return std::tie(r.args); }
};
// Answer::number counts the closed connections.
struct KillClients {
  std::vector<std::string_view> args;  // The whole command.
  static auto Fields(auto& r) { return std::tie(r.args); }
};
// Answer::number is 1 if the client was blocked.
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
// Answer::number is 1 if the client is connected to the node.
struct FindRedirectTarget {
  uint64_t id = 0;
  static auto Fields(auto& r) { return std::tie(r.id); }
};
// Answer::text holds the scripts, as by ScriptStore::Encode. No SCRIPT FLUSH up to the log index
// Answer::number has removed them.
struct FindScripts {
  std::vector<std::string> shas;
  static auto Fields(auto& r) { return std::tie(r.shas); }
};
// The order of the alternatives is part of the protocol (docs/formats.md).
using PeerRequest = std::variant<ListClients, KillClients, UnblockClient, PauseClients,
                                 FindRedirectTarget, FindScripts>;

// Asks the other members for the scripts of EVALSHA and SCRIPT EXISTS, and for the target of CLIENT
// TRACKING REDIRECT. Thread-safe, but a batch may be passed in only by the thread that owns it.
class PeerLookups {
 public:
  // The collaborators must outlive every call.
  PeerLookups(peers::PeerCalls* peers, keyspace::ScriptStore* scripts,
              const connection::ClientRegistry* clients, Admission* admission,
              Dispatcher* dispatcher, CommandRecorder* recorder)
      : peers_(*peers),
        scripts_(*scripts),
        clients_(*clients),
        admission_(*admission),
        dispatcher_(*dispatcher),
        recorder_(*recorder) {}

  // Returns nullopt if the admitted request can run or be queued now. Step::kBlocked transfers
  // ownership of `batch`.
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
  // Sends `lookup`. When the request runs again, Batch::lookup holds the ended call.
  Step Ask(Batch& batch, Request& request, const PeerRequest& lookup);

  peers::PeerCalls& peers_;
  keyspace::ScriptStore& scripts_;
  const connection::ClientRegistry& clients_;
  Admission& admission_;
  Dispatcher& dispatcher_;
  CommandRecorder& recorder_;
};

}  // namespace kiwi::request
