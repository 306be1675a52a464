// The commands that act on sessions: CLIENT, WAIT, WAITAOF and the transaction commands.

#include <algorithm>
#include <functional>
#include <limits>
#include <optional>
#include <string>
#include <utility>
#include <variant>
#include <vector>

#include "base/address.h"
#include "base/fields.h"
#include "base/numbers.h"
#include "base/scheduler/priority.h"
#include "base/text.h"
#include "base/trace.h"
#include "clients/connection/client_filter.h"
#include "clients/connection/client_registry.h"
#include "clients/connection/handshake.h"
#include "clients/peers/peer_calls.h"
#include "clients/pubsub/tracking.h"
#include "commands/acl/users.h"
#include "commands/core/args.h"
#include "commands/core/client_info.h"
#include "commands/core/cluster_state.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"
#include "engine/errors.h"
#include "request/peer_answers.h"
#include "request/request_path.h"
#include "request/stages/peer_requests.h"

namespace kiwi::commands {
namespace {

int64_t MonotonicMs(Context& ctx) { return ctx.server->clock->MonotonicNs() / 1'000'000; }

// Parses a timeout in milliseconds. Replies with an error and returns false if it is invalid.
bool TimeoutMsArg(Context& ctx, std::string_view text, int64_t* timeout_ms) {
  if (!ParseInt64(text, timeout_ms)) {
    ctx.reply.Error("ERR timeout is not an integer or out of range");
  } else if (*timeout_ms < 0) {
    ctx.reply.Error("ERR timeout is negative");
  } else {
    return true;
  }
  return false;
}

// --- commands that reach all nodes ---

// Calls `method` on the other members, unless this node's own result, `here`, is conclusive.
// `write` takes the peers::Outcome of all nodes and a ReplyWriter, and must not refer to `ctx`.
template <typename Request, typename Reply, typename Write>
void ReplyForAllNodes(Context& ctx, const rpc::Method<Request, Reply>& method,
                      const std::type_identity_t<Request>& request, Reply here, Write write) {
  peers::PeerCalls* const peers = ctx.server->peers;
  if (peers::IsConclusive(here) || peers == nullptr || !peers->any() || ctx.deferred == nullptr)
    return write(peers::Outcome<Reply>{.replies = {{raft::kNoNode, std::move(here)}}}, ctx.reply);
  // The replies of a transaction are complete before any is sent, so their memory needs a bound.
  constexpr size_t kListsMax = 100;
  auto& holds = ctx.session->reply_holds();
  if (std::is_same_v<Reply, request::ClientLines> && holds.size() >= kListsMax)
    return ctx.reply.Error("ERR too many commands in this transaction wait for other nodes");
  const peers::Round<Reply> round = peers->CallAll(method, request);
  holds.push_back(round.ended);
  const size_t bytes = Encode(here).size();
  ctx.deferred->Add(ctx.reply, bytes,
                    [outcome = round.outcome, here = std::move(here),
                     write = std::move(write)](resp::ReplyWriter& reply) {
                      outcome->replies[raft::kNoNode] = here;
                      write(*outcome, reply);
                      return true;
                    });
}

uint64_t CountClients(const peers::Outcome<request::ClientCount>& outcome) {
  uint64_t sum = 0;
  for (const auto& [node, reply] : outcome.replies) sum += reply.count;
  return sum;
}

// Replies that the command has run on only some nodes. `effect` says what it has done there.
void ReplyIncomplete(const std::string& silent, const std::string& effect,
                     resp::ReplyWriter& reply) {
  reply.Error(std::string(engine::kIncompleteCode) + " " + silent +
              " did not answer, so the command may not have taken effect there; " + effect);
}

// Replies with an error and returns nullopt if the filter is invalid.
std::optional<ClientFilter> FilterArgs(Context& ctx, bool kills) {
  const auto user_exists = [&](std::string_view user) {
    return ctx.server->users->Find(user) != nullptr;
  };
  Result<ClientFilter> filter =
      connection::ParseClientFilter(ctx.args, {.kills = kills,
                                               .caller_id = ctx.session->id(),
                                               .databases = ctx.keyspace.databases(),
                                               .user_exists = user_exists});
  if (filter.ok()) return *std::move(filter);
  ctx.reply.Error(filter.status().message());
  return std::nullopt;
}

// Returns the lines for the replication links that INFO and ROLE imply: on the leader one for each
// follower, and on a follower one for the leader. Their ids are node ids. They are no client
// connections, so no other CLIENT command finds them.
std::string ListMemberLinks(Context& ctx, const ClientFilter& filter) {
  const ClusterState cluster = ctx.server->describe_cluster();
  const ClusterNode* const self = cluster.self();
  const int64_t now_ms = ctx.server->clock->WallMs();
  std::string lines;
  const auto add = [&](const ClusterNode& node, ClientType type) {
    const ClientInfo link{.id = node.node,
                          .node = cluster.own,
                          .address = Address{node.host, node.bus_port}.ToString(),
                          .local_address = Address{self->host, self->bus_port}.ToString(),
                          .age_s = std::max<int64_t>(now_ms - node.linked_since_ms, 0) / 1000,
                          .idle_s = node.lag_s,
                          .type = type};
    if (filter.Matches(link)) lines += FormatClientInfo(link) + "\n";
  };
  if (cluster.hides_members || !cluster.ok || self == nullptr) return lines;
  for (const ClusterNode* const node : cluster.followers()) add(*node, ClientType::kReplica);
  if (!cluster.leads() && cluster.leader() != nullptr) add(*cluster.leader(), ClientType::kMaster);
  return lines;
}

// A node that does not answer is left out, because programs such as Bull list their workers while
// a node is down.
void ClientList(Context& ctx) {
  const std::optional<ClientFilter> filter = FilterArgs(ctx, /*kills=*/false);
  if (!filter) return;
  ReplyForAllNodes(
      ctx, request::kListClients, {ctx.args.begin(), ctx.args.end()},
      request::ListHere(*ctx.server, *filter, ctx.session),
      [links = ListMemberLinks(ctx, *filter)](const auto& outcome, resp::ReplyWriter& reply) {
        std::string text = links;
        for (const auto& [node, answer] : outcome.replies) text += answer.text;
        reply.Verbatim(text);
      });
}

void ClientKill(Context& ctx) {
  const std::optional<ClientFilter> filter = FilterArgs(ctx, /*kills=*/true);
  if (!filter) return;
  // Once all connections that the filter names are closed, silent nodes do not matter.
  const size_t named = filter->address.empty() ? filter->ids.size() : 1;
  const bool old_form = ctx.args.size() == 3;
  const auto write = [named, old_form](const auto& outcome, resp::ReplyWriter& reply) {
    const uint64_t closed = CountClients(outcome);
    if (!outcome.silent.empty() && (named == 0 || closed < named)) {
      return ReplyIncomplete(outcome.NameSilent(),
                             "connections closed elsewhere: " + std::to_string(closed), reply);
    }
    if (!old_form) return reply.Integer(static_cast<int64_t>(closed));
    closed == 0 ? reply.Error("ERR No such client") : reply.Ok();
  };
  ReplyForAllNodes(ctx, request::kKillClients, {ctx.args.begin(), ctx.args.end()},
                   request::KillHere(*ctx.server, *filter, ctx.session), write);
}

void PauseAllNodes(Context& ctx, const request::PauseClients& pause) {
  const char* const effect =
      pause.timeout_ms ? "the other nodes are paused" : "the other nodes are not paused";
  ReplyForAllNodes(ctx, request::kPauseClients, pause, request::PauseHere(*ctx.server, pause),
                   [effect](const auto& outcome, resp::ReplyWriter& reply) {
                     outcome.silent.empty() ? reply.Ok()
                                            : ReplyIncomplete(outcome.NameSilent(), effect, reply);
                   });
}

void Pause(Context& ctx) {
  if (ctx.args.size() > 4) return ReplyArityError(ctx, "client|pause");
  const bool only_writes = ctx.args.size() == 4 && EqualsIgnoreCase(ctx.args[3], "write");
  if (ctx.args.size() == 4 && !only_writes && !EqualsIgnoreCase(ctx.args[3], "all")) {
    return ctx.reply.Error("ERR CLIENT PAUSE mode must be WRITE or ALL");
  }
  int64_t timeout_ms = 0;
  if (!TimeoutMsArg(ctx, ctx.args[2], &timeout_ms)) return;
  if (timeout_ms > std::numeric_limits<int64_t>::max() - MonotonicMs(ctx)) {
    return ctx.reply.Error("ERR timeout is out of range");
  }
  PauseAllNodes(ctx, {.timeout_ms = timeout_ms, .only_writes = only_writes});
}

void Unpause(Context& ctx) { PauseAllNodes(ctx, {}); }

void Unblock(Context& ctx) {
  if (ctx.args.size() > 4) return ReplyArityError(ctx, "client|unblock");
  const bool by_error = ctx.args.size() == 4 && EqualsIgnoreCase(ctx.args[3], "error");
  if (ctx.args.size() == 4 && !by_error && !EqualsIgnoreCase(ctx.args[3], "timeout")) {
    return ctx.reply.Error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
  }
  int64_t id = 0;
  if (!IntArg(ctx, ctx.args[2], &id)) return;
  if (id <= 0) return ctx.reply.Integer(0);
  const request::UnblockClient unblock{.id = static_cast<uint64_t>(id), .by_error = by_error};
  ReplyForAllNodes(
      ctx, request::kUnblockClient, unblock, request::UnblockHere(*ctx.server, unblock),
      [](const auto& outcome, resp::ReplyWriter& reply) {
        if (outcome.silent.empty())
          return reply.Integer(static_cast<int64_t>(CountClients(outcome)));
        ReplyIncomplete(outcome.NameSilent(), "the other nodes do not have this client", reply);
      });
}

// --- CLIENT TRACKING ---

using pubsub::TrackingOptions;

bool Overlap(std::string_view a, std::string_view b) {
  const size_t common = std::min(a.size(), b.size());
  return a.substr(0, common) == b.substr(0, common);
}

// Returns a target with the id 0 if there is no such client. request::PeerLookups has already
// looked for it on the other nodes.
pubsub::RedirectTarget FindTarget(Context& ctx, uint64_t id) {
  if (const pubsub::RedirectTarget located = ctx.session->tracking().located(); located.id == id)
    return located;
  return {.id = ctx.server->clients->List({.ids = {id}}, MonotonicMs(ctx)).empty() ? 0 : id};
}

// Replies with an error and returns false if an option is invalid. Conflicts between options are
// checked separately, by FindConflict.
bool ParseTrackingOptions(Context& ctx, TrackingOptions* options) {
  ArgParser parser(ctx.args, 3);
  while (parser.More()) {
    if (parser.Eat("redirect", 1)) {
      parser.Require(options->redirect.id == 0,
                     "ERR A client can only redirect to a single other client");
      options->redirect = FindTarget(ctx, static_cast<uint64_t>(parser.Int()));
      parser.Require(options->redirect.id != 0, engine::kNoRedirectTargetError);
    } else if (parser.Eat("prefix", 1)) {
      options->prefixes.emplace_back(parser.Next());
    } else {
      parser.Require(parser.EatFlag("bcast", &options->broadcast) ||
                     parser.EatFlag("optin", &options->opt_in) ||
                     parser.EatFlag("optout", &options->opt_out) ||
                     parser.EatFlag("noloop", &options->no_loop));
    }
  }
  return parser.Check(ctx);
}

// Returns an error message if the `wanted` options conflict with each other or with the client's
// current options (`present`, which may be null). Otherwise returns "".
std::string FindConflict(const TrackingOptions& wanted, const TrackingOptions* present) {
  constexpr std::string_view kSwitch =
      " before disabling tracking for this client, and then re-enabling it with a different mode.";
  if (!wanted.prefixes.empty() && !wanted.broadcast) {
    return "ERR PREFIX option requires BCAST mode to be enabled";
  }
  if (present != nullptr && present->broadcast != wanted.broadcast) {
    return "ERR You can't switch BCAST mode on/off" + std::string(kSwitch);
  }
  if (wanted.broadcast && (wanted.opt_in || wanted.opt_out)) {
    return "ERR OPTIN and OPTOUT are not compatible with BCAST";
  }
  if (wanted.opt_in && wanted.opt_out) {
    return "ERR You can't specify both OPTIN mode and OPTOUT mode";
  }
  if (present != nullptr &&
      ((wanted.opt_in && present->opt_out) || (wanted.opt_out && present->opt_in))) {
    return "ERR You can't switch OPTIN/OPTOUT mode" + std::string(kSwitch);
  }
  const auto conflict = [](const std::string& a, std::string_view with, const std::string& b) {
    return "ERR Prefix '" + a + "' overlaps with " + std::string(with) + " prefix '" + b +
           "'. Prefixes for a single client must not overlap.";
  };
  for (size_t i = 0; i < wanted.prefixes.size(); ++i) {
    const std::string& prefix = wanted.prefixes[i];
    if (present != nullptr) {
      for (const std::string& other : present->prefixes) {
        if (Overlap(prefix, other)) return conflict(prefix, "an existing", other);
      }
    }
    for (size_t j = i + 1; j < wanted.prefixes.size(); ++j) {
      if (Overlap(prefix, wanted.prefixes[j])) {
        return conflict(prefix, "another provided", wanted.prefixes[j]);
      }
    }
  }
  return {};
}

void ClientTracking(Context& ctx) {
  pubsub::ClientTracking& tracking = ctx.session->tracking();
  TrackingOptions options;
  if (!ParseTrackingOptions(ctx, &options)) return;
  if (EqualsIgnoreCase(ctx.args[2], "off")) {
    tracking.Disable();
    return ctx.reply.Ok();
  }
  if (!EqualsIgnoreCase(ctx.args[2], "on")) return ctx.reply.Error(kSyntaxError);
  if (const std::string conflict = FindConflict(options, tracking.options()); !conflict.empty()) {
    return ctx.reply.Error(conflict);
  }
  if (!tracking.Enable(std::move(options))) return ctx.reply.Error(memory::kNoRoomError);
  ctx.reply.Ok();
}

void ClientCaching(Context& ctx) {
  pubsub::ClientTracking& tracking = ctx.session->tracking();
  const TrackingOptions* const options = tracking.options();
  if (options == nullptr) {
    return ctx.reply.Error(
        "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or "
        "OPTOUT mode enabled");
  }
  const bool yes = EqualsIgnoreCase(ctx.args[2], "yes");
  if (!yes && !EqualsIgnoreCase(ctx.args[2], "no")) return ctx.reply.Error(kSyntaxError);
  if (yes && !options->opt_in) {
    return ctx.reply.Error(
        "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.");
  }
  if (!yes && !options->opt_out) {
    return ctx.reply.Error(
        "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.");
  }
  tracking.GiveCaching();
  ctx.reply.Ok();
}

void ClientGetRedir(Context& ctx) {
  const TrackingOptions* const options = ctx.session->tracking().options();
  ctx.reply.Integer(options == nullptr ? -1 : static_cast<int64_t>(options->redirect.id));
}

void ClientTrackingInfo(Context& ctx) {
  const pubsub::ClientTracking& tracking = ctx.session->tracking();
  const TrackingOptions* const options = tracking.options();
  std::vector<std::string_view> flags = {options == nullptr ? "off" : "on"};
  if (options != nullptr) {
    if (options->broadcast) flags.emplace_back("bcast");
    if (options->opt_in) flags.emplace_back("optin");
    if (options->opt_in && tracking.caching_given()) flags.emplace_back("caching-yes");
    if (options->opt_out) flags.emplace_back("optout");
    if (options->opt_out && tracking.caching_given()) flags.emplace_back("caching-no");
    if (options->no_loop) flags.emplace_back("noloop");
    if (tracking.redirect_broken()) flags.emplace_back("broken_redirect");
  }
  ctx.reply.Map(3);
  ctx.reply.Bulk("flags");
  ctx.reply.Set(flags.size());
  for (const std::string_view flag : flags) ctx.reply.Bulk(flag);
  ctx.reply.Bulk("redirect");
  ctx.reply.Integer(options == nullptr ? -1 : static_cast<int64_t>(options->redirect.id));
  ctx.reply.Bulk("prefixes");
  ctx.reply.Array(options == nullptr ? 0 : options->prefixes.size());
  if (options == nullptr) return;
  for (const std::string& prefix : options->prefixes) ctx.reply.Bulk(prefix);
}

// --- the other subcommands ---

void Id(Context& ctx) { ctx.reply.Integer(static_cast<int64_t>(ctx.session->id())); }

void Info(Context& ctx) { ctx.reply.Verbatim(FormatClientInfo(DescribeSelf(*ctx.session)) + "\n"); }

void GetName(Context& ctx) {
  const std::string_view name = ctx.session->name();
  if (name.empty()) {
    ctx.reply.Null();
  } else {
    ctx.reply.Bulk(name);
  }
}

void SetName(Context& ctx) {
  if (!ValidClientName(ctx.args[2])) return ctx.reply.Error(kInvalidClientName);
  if (ctx.args[2].size() > kClientNameBytesMax) return ctx.reply.Error(kClientNameTooLong);
  ctx.session->SetName(ctx.args[2]);
  ctx.reply.Ok();
}

void SetInfo(Context& ctx) {
  const std::string_view option = ctx.args[2];
  const std::string_view value = ctx.args[3];
  const bool is_name = EqualsIgnoreCase(option, "lib-name");
  if (!is_name && !EqualsIgnoreCase(option, "lib-ver")) {
    return ctx.reply.Error("ERR Unrecognized option '" + std::string(UpToNul(option)) + "'");
  }
  if (!ValidClientName(value)) {
    return ctx.reply.Error("ERR " + std::string(is_name ? "lib-name" : "lib-ver") +
                           " cannot contain spaces, newlines or special characters.");
  }
  if (value.size() > kClientNameBytesMax) return ctx.reply.Error(kClientNameTooLong);
  if (is_name) {
    ctx.session->SetLibraryName(value);
  } else {
    ctx.session->SetLibraryVersion(value);
  }
  ctx.reply.Ok();
}

// CLIENT NO-EVICT and NO-TOUCH
template <void (SessionView::*kSet)(bool on)>
void Switch(Context& ctx) {
  const bool on = EqualsIgnoreCase(ctx.args[2], "on");
  if (!on && !EqualsIgnoreCase(ctx.args[2], "off")) return ctx.reply.Error(kSyntaxError);
  (ctx.session->*kSet)(on);
  ctx.reply.Ok();
}

void Capa(Context& ctx) {
  for (const std::string_view capability : ctx.args.subspan(2)) {
    if (EqualsIgnoreCase(capability, "redirect")) ctx.session->NoteFollowsRedirects();
  }
  ctx.reply.Ok();
}

void Reply(Context& ctx) {
  constexpr Keyword<ReplyMode> kModes[] = {
      {"on", ReplyMode::kOn}, {"off", ReplyMode::kOff}, {"skip", ReplyMode::kSkipNext}};
  const std::optional<ReplyMode> mode = FindKeyword(ctx.args[2], kModes);
  if (!mode) return ctx.reply.Error(kSyntaxError);
  ctx.session->SetReplyMode(*mode);
  ctx.reply.Ok();  // With OFF or SKIP, this reply is already suppressed.
}

void Priority(Context& ctx) {
  if (ctx.args.size() > 3) return ReplyArityError(ctx, "client|priority");
  if (ctx.args.size() == 2) {
    // A client must be able to choose again what it has read here.
    const scheduler::Priority level = ctx.session->priority();
    return ctx.reply.Bulk(scheduler::PriorityName(
        level == scheduler::Priority::kHeavy ? scheduler::Priority::kNormal : level));
  }
  for (const scheduler::Priority priority :
       {scheduler::Priority::kHigh, scheduler::Priority::kNormal, scheduler::Priority::kLow}) {
    if (!EqualsIgnoreCase(ctx.args[2], scheduler::PriorityName(priority))) continue;
    ctx.session->SetPriority(priority);
    return ctx.reply.Ok();
  }
  ctx.reply.Error("ERR priority must be one of high, normal or low");
}

// CLIENT CONSISTENCY [LINEARIZABLE | BOUNDED max-staleness-ms | ANY]
void Consistency(Context& ctx) {
  if (ctx.args.size() == 2) {
    return ctx.reply.Bulk(ReadConsistencyText(ctx.session->consistency()));
  }
  ReadConsistency wanted;
  size_t arity = 3;
  if (EqualsIgnoreCase(ctx.args[2], "any")) {
    wanted.level = ReadLevel::kAny;
  } else if (EqualsIgnoreCase(ctx.args[2], "bounded")) {
    wanted.level = ReadLevel::kBounded;
    arity = 4;
  } else if (!EqualsIgnoreCase(ctx.args[2], "linearizable")) {
    return ctx.reply.Error("ERR consistency must be one of linearizable, bounded or any");
  }
  if (ctx.args.size() != arity) return ReplyArityError(ctx, "client|consistency");
  if (arity == 4) {
    int64_t ms = 0;
    if (!RangeArg(ctx, ctx.args[3], 1, kMaxStalenessMs, &ms)) return;
    wanted.max_staleness_ms = static_cast<uint32_t>(ms);
  }
  ctx.session->SetConsistency(wanted);
  ctx.reply.Ok();
}

// CLIENT TRACE [ON | OFF | id]
void Trace(Context& ctx) {
  if (ctx.args.size() > 3) return ReplyArityError(ctx, "client|trace");
  SessionView& session = *ctx.session;
  if (ctx.args.size() == 3) {
    const std::string_view id = ctx.args[2];
    if (EqualsIgnoreCase(id, "on")) {
      session.SetTrace(RandomTraceId());
    } else if (EqualsIgnoreCase(id, "off")) {
      session.SetTrace({});
      return ctx.reply.Ok();
    } else if (IsTraceId(id)) {
      session.SetTrace(id);
    } else {
      return ctx.reply.Error(
          "ERR a trace id has 1 to 64 letters, digits, or characters of \"-_.:\"");
    }
  }
  if (session.trace().empty()) return ctx.reply.Null();
  ctx.reply.Bulk(session.trace());
}

void ImportSource(Context& ctx) {
  if (EqualsIgnoreCase(ctx.args[2], "off")) return ctx.reply.Ok();
  ctx.reply.Error("ERR Server is not in import mode");
}

constexpr Flags kOwn = kNoScript | kLoading | kStale;
constexpr Flags kOwnSetting = kOwn | kCheap | kAllowBusy;
constexpr Flags kOperator = kOwn | kAdmin;

constexpr std::string_view kPerClient = "O(N) where N is the number of connections";

constexpr CommandSpec kClientSubcommands[] = {
    Spec("caching", ClientCaching, 3, kOwnSetting, kNoKeys,
         {"(YES | NO)", "6.0.0", "O(1)",
          "Chooses whether the keys of the next command are tracked."},
         {.keeps_pass = true}),
    Spec("capa", Capa, -3, kOwnSetting, kNoKeys,
         {"capability...", "8.0.0", "O(1)", "Declares the capabilities of the client."},
         {.keeps_pass = true}),
    Spec("consistency", Consistency, -2, kOwn | kCheap, kNoKeys,
         {"[LINEARIZABLE | BOUNDED max-staleness-ms | ANY]", "7.0.0", "O(1)",
          "Shows or sets the consistency level of the connection's reads."},
         {.keeps_pass = true}),
    Spec("getname", GetName, 2, kOwnSetting, kNoKeys,
         {"", "2.6.9", "O(1)", "Returns the name that CLIENT SETNAME gave the connection."},
         {.keeps_pass = true}),
    Spec("getredir", ClientGetRedir, 2, kOwnSetting, kNoKeys,
         {"", "6.0.0", "O(1)",
          "Returns the id of the connection that receives this one's tracking messages."},
         {.keeps_pass = true}),
    Help("5.0.0"),
    Spec("id", Id, 2, kOwnSetting, kNoKeys,
         {"", "5.0.0", "O(1)", "Returns the id of the connection."}, {.keeps_pass = true}),
    Spec("import-source", ImportSource, 3, kOwn | kCheap, kNoKeys,
         {"(ON | OFF)", "8.1.0", "O(1)", "Accepts only OFF. Kiwi has its own command IMPORT."}),
    Spec("info", Info, 2, kOwn, kNoKeys,
         {"", "6.2.0", "O(1)", "Returns the connection's line of CLIENT LIST."},
         {.tips = "nondeterministic_output"}),
    Spec("kill", ClientKill, -3, kOperator, kNoKeys,
         {"(ip:port | [ID client-id...] [TYPE (NORMAL | MASTER | REPLICA | PUBSUB)] [USER "
          "username] [ADDR ip:port] [LADDR ip:port] [IP ip] [SKIPME (YES | NO)] [MAXAGE seconds] "
          "[IDLE seconds] [FLAGS flags] [NAME name] [LIB-NAME name] [LIB-VER version] [DB db] "
          "[CAPA capabilities])",
          "2.4.0", kPerClient, "Closes connections on all nodes."}),
    Spec("list", ClientList, -2, kOperator, kNoKeys,
         {"[ID client-id...] [TYPE (NORMAL | MASTER | REPLICA | PUBSUB)] [USER username] [ADDR "
          "ip:port] [LADDR ip:port] [IP ip] [SKIPME (YES | NO)] [MAXAGE seconds] [IDLE seconds] "
          "[FLAGS flags] [NAME name] [LIB-NAME name] [LIB-VER version] [DB db] [CAPA capabilities]",
          "2.4.0", kPerClient, "Lists the connections of all nodes."},
         {.tips = "nondeterministic_output"}),
    Spec("no-evict", Switch<&SessionView::SetNoEvict>, 3, kOwnSetting | kAdmin, kNoKeys,
         {"(ON | OFF)", "7.0.0", "O(1)", "Exempts the connection from client eviction."},
         {.keeps_pass = true}),
    Spec("no-touch", Switch<&SessionView::SetNoTouch>, 3, kOwnSetting, kNoKeys,
         {"(ON | OFF)", "7.2.0", "O(1)",
          "Keeps the connection's reads from counting as accesses to keys."}),
    Spec("pause", Pause, -3, kOperator, kNoKeys,
         {"timeout-ms [WRITE | ALL]", "3.0.0", "O(1)",
          "Pauses the commands of clients on all nodes for a given time."}),
    Spec("priority", Priority, -2, kOwn | kCheap, kNoKeys,
         {"[HIGH | NORMAL | LOW]", "7.0.0", "O(1)",
          "Shows or sets the priority of the connection's subsequent commands, up to that of its "
          "user."},
         {.ends_batch = true}),
    Spec("reply", Reply, 3, kOwnSetting | kNoMulti, kNoKeys,
         {"(ON | OFF | SKIP)", "3.2.0", "O(1)",
          "Turns replies to the connection's commands on or off."},
         {.keeps_pass = true}),
    Spec("setinfo", SetInfo, 4, kOwnSetting, kNoKeys,
         {"(LIB-NAME name | LIB-VER version)", "7.2.0", "O(1)",
          "Records the name or version of the client library."},
         {.tips = kTipsForAllNodes, .keeps_pass = true}),
    Spec("setname", SetName, 3, kOwnSetting, kNoKeys,
         {"name", "2.6.9", "O(1)", "Gives the connection a name."}, {.tips = kTipsForAllNodes}),
    Spec("trace", Trace, -2, kOwn | kCheap, kNoKeys,
         {"[ON | OFF | trace-id]", "7.0.0", "O(1)",
          "Shows or sets the id that marks log lines about the connection's next requests."},
         {.special = Special::kTrace, .ends_batch = true}),
    Spec("tracking", ClientTracking, -3, kOwn, kNoKeys,
         {"(ON | OFF) [REDIRECT client-id] [PREFIX prefix]... [BCAST] [OPTIN] [OPTOUT] [NOLOOP]",
          "6.0.0", "O(1)",
          "Notifies the connection, or another one, when keys that it has read change."},
         {.special = Special::kTracking}),
    Spec("trackinginfo", ClientTrackingInfo, 2, kOwn | kCheap, kNoKeys,
         {"", "6.2.0", "O(1)", "Returns the state of tracking on the connection."},
         {.keeps_pass = true}),
    Spec("unblock", Unblock, -3, kOperator, kNoKeys,
         {"client-id [TIMEOUT | ERROR]", "5.0.0", "O(1)",
          "Interrupts the blocking command of another connection."}),
    Spec("unpause", Unpause, 2, kOperator, kNoKeys, {"", "6.2.0", "O(1)", "Ends a CLIENT PAUSE."}),
};

constexpr CommandSpec kClientCommands[] = {
    Container("client", kClientSubcommands, "2.4.0",
              "Shows and changes what the server knows of connections.", Special::kClient),
};

// --- WAIT and WAITAOF ---

// Replies with the number of other nodes that have logged the connection's last write. This handler
// does not block, because BlockingController::AwaitReplicas has already done the waiting.
void Wait(Context& ctx) {
  int64_t replicas = 0;
  int64_t timeout_ms = 0;
  if (!IntArg(ctx, ctx.args[1], &replicas) || !TimeoutMsArg(ctx, ctx.args[2], &timeout_ms)) return;
  // A script must get the same answer on all nodes, so WAIT in a script always returns 0.
  if (ctx.script != nullptr) return ctx.reply.Integer(0);
  ctx.reply.Integer(static_cast<int64_t>(
      ctx.server->path->node.replicas().Acknowledged().With(ctx.session->last_write())));
}

// Like WAIT, but counts only nodes that have synced the write to disk, and also reports whether
// this node has.
void WaitAof(Context& ctx) {
  int64_t own = 0;
  int64_t replicas = 0;
  int64_t timeout_ms = 0;
  if (!RangeArg(ctx, ctx.args[1], 0, 1, &own) || !CountArg(ctx, ctx.args[2], &replicas) ||
      !TimeoutMsArg(ctx, ctx.args[3], &timeout_ms)) {
    return;
  }
  bool synced_here = false;
  uint64_t synced_others = 0;
  if (ctx.script == nullptr) {
    auto& logs = ctx.server->path->node.replicas();
    const uint64_t index = ctx.session->last_write();
    synced_here = logs.log_on_disk() && logs.OwnSyncedIndex(index) >= index;
    synced_others = logs.Synced().With(index);
    if (own > 0 && !logs.log_on_disk()) {
      return ctx.reply.Error(
          "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.");
    }
  }
  ctx.reply.Array(2);
  ctx.reply.Integer(synced_here ? 1 : 0);
  ctx.reply.Integer(static_cast<int64_t>(synced_others));
}

constexpr CommandSpec kWaitCommands[] = {
    Spec("wait", Wait, 3, kAwaitsReplicas, kNoKeys,
         {"numreplicas timeout-ms", "3.0.0", "O(1)",
          "Waits until other nodes have the connection's writes, and returns how many do."},
         {.categories = kCatConnection,
          .tips = "request_policy:all_shards response_policy:agg_min",
          .determinism = Determinism::kAlways}),
    Spec("waitaof", WaitAof, 4, kAwaitsReplicas, kNoKeys,
         {"numlocal numreplicas timeout-ms", "7.2.0", "O(1)",
          "Waits until the connection's writes are on disk on this node and others, and returns "
          "how many nodes have them."},
         {.categories = kCatConnection,
          .tips = "request_policy:all_shards response_policy:agg_min",
          .determinism = Determinism::kAlways}),
};

// --- transactions ---

constexpr Flags kTransactionFlags = kNoScript | kLoading | kStale | kTransaction;

// These rows have no handlers, because the transaction runner executes them.
constexpr CommandSpec kTransactionCommands[] = {
    Spec("multi", nullptr, 1, kTransactionFlags | kFast | kNoMulti | kAllowBusy, kNoKeys,
         {"", "1.2.0", "O(1)",
          "Begins a transaction, so that later commands are queued until EXEC."},
         {.special = Special::kMulti}),
    Spec("exec", nullptr, 1, kTransactionFlags | kSkipSlowlog, kNoKeys,
         {"", "1.2.0", "Depends on commands in the transaction",
          "Runs all queued commands atomically."},
         {.special = Special::kExec}),
    Spec("discard", nullptr, 1, kTransactionFlags | kFast | kAllowBusy, kNoKeys,
         {"", "2.0.0", "O(N), when N is the number of queued commands",
          "Ends a transaction without running it."},
         {.special = Special::kDiscard}),
    Spec("watch", nullptr, -2, kTransactionFlags | kFast | kNoMulti | kAllowBusy, AllKeys(kKeyRO),
         {"key...", "2.2.0", "O(1) for every key.",
          "Makes the next EXEC fail if any of these keys changes."},
         {.special = Special::kWatch, .ignores_value = commands::Always}),
    Spec("unwatch", nullptr, 1, kTransactionFlags | kFast | kAllowBusy, kNoKeys,
         {"", "2.2.0", "O(1)", "Forgets all watched keys."}, {.special = Special::kUnwatch}),
};

}  // namespace

Family WaitCommands() { return {Group::kGeneric, kWaitCommands}; }
Family TransactionCommands() { return {Group::kTransactions, kTransactionCommands}; }
Family ClientCommands() { return {Group::kConnection, kClientCommands}; }

}  // namespace kiwi::commands
