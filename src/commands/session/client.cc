// CLIENT: what a connection knows and changes about itself and, for an operator, about the others.
#include <array>
#include <limits>
#include <string>

#include "base/numbers.h"
#include "base/trace.h"
#include "commands/core/args.h"
#include "commands/core/spec.h"
#include "commands/session/client_commands.h"
#include "commands/views/client_info.h"
#include "commands/views/server_view.h"
#include "commands/views/session_view.h"

namespace kiwi::commands {
namespace {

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
  if (EqualsIgnoreCase(ctx.args[2], "on")) {
    ctx.session->SetReplyMode(ReplyMode::kOn);
    ctx.reply.Ok();
  } else if (EqualsIgnoreCase(ctx.args[2], "off")) {
    ctx.session->SetReplyMode(ReplyMode::kOff);
    ctx.reply.Ok();  // dropped by the mode
  } else if (EqualsIgnoreCase(ctx.args[2], "skip")) {
    ctx.session->SetReplyMode(ReplyMode::kSkipNext);
    ctx.reply.Ok();  // dropped by the mode
  } else {
    ctx.reply.Error(kSyntaxError);
  }
}

void Priority(Context& ctx) {
  if (ctx.args.size() > 3) return ReplyArityError(ctx, "client|priority");
  if (ctx.args.size() == 2) return ctx.reply.Bulk(ClientPriorityName(ctx.session->priority()));
  for (const ClientPriority priority :
       {ClientPriority::kHigh, ClientPriority::kNormal, ClientPriority::kLow}) {
    if (!EqualsIgnoreCase(ctx.args[2], ClientPriorityName(priority))) continue;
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

void Pause(Context& ctx) {
  PauseMode mode = PauseMode::kAll;
  if (ctx.args.size() > 4) return ReplyArityError(ctx, "client|pause");
  if (ctx.args.size() == 4) {
    if (EqualsIgnoreCase(ctx.args[3], "write")) {
      mode = PauseMode::kWrites;
    } else if (!EqualsIgnoreCase(ctx.args[3], "all")) {
      return ctx.reply.Error("ERR CLIENT PAUSE mode must be WRITE or ALL");
    }
  }
  int64_t timeout_ms = 0;
  if (!ParseInt64(ctx.args[2], &timeout_ms)) {
    return ctx.reply.Error("ERR timeout is not an integer or out of range");
  }
  if (timeout_ms < 0) return ctx.reply.Error("ERR timeout is negative");
  const int64_t now_ms = ctx.server->clock->MonotonicNs() / 1'000'000;
  if (timeout_ms > std::numeric_limits<int64_t>::max() - now_ms) {
    return ctx.reply.Error("ERR timeout is out of range");
  }
  ctx.server->clients->Pause(mode, now_ms + timeout_ms);
  ctx.reply.Ok();
}

void Unpause(Context& ctx) {
  ctx.server->clients->Unpause();
  ctx.reply.Ok();
}

void Unblock(Context& ctx) {
  if (ctx.args.size() > 4) return ReplyArityError(ctx, "client|unblock");
  const bool by_error = ctx.args.size() == 4 && EqualsIgnoreCase(ctx.args[3], "error");
  if (ctx.args.size() == 4 && !by_error && !EqualsIgnoreCase(ctx.args[3], "timeout")) {
    return ctx.reply.Error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
  }
  int64_t id = 0;
  if (!IntArg(ctx, ctx.args[2], &id)) return;
  const bool unblocked =
      id > 0 && ctx.server->clients->Unblock(static_cast<uint64_t>(id), by_error);
  ctx.reply.Integer(unblocked ? 1 : 0);
}

void ImportSource(Context& ctx) {
  if (EqualsIgnoreCase(ctx.args[2], "off")) return ctx.reply.Ok();
  ctx.reply.Error("ERR Server is not in import mode");
}

constexpr uint32_t kOwn = kNoScript | kLoading | kStale;
constexpr uint32_t kOwnSetting = kOwn | kCheap | kAllowBusy;
constexpr uint32_t kOperator = kOwn | kAdmin;

constexpr std::string_view kOneForEach = "O(N) where N is the number of connections";

constexpr CommandSpec kClientSubcommands[] = {
    Spec("caching", ClientCaching, 3, kOwnSetting, kNoKeys,
         {"(YES | NO)", "6.0.0", "O(1)",
          "Chooses whether the keys of the next command are tracked."}),
    Spec("capa", Capa, -3, kOwnSetting, kNoKeys,
         {"capability...", "8.0.0", "O(1)", "Notes the capabilities of the client."}),
    Spec("consistency", Consistency, -2, kOwn | kCheap, kNoKeys,
         {"[LINEARIZABLE | BOUNDED max-staleness-ms | ANY]", "7.0.0", "O(1)",
          "Shows or sets what the connection's reads must see of what was acknowledged before "
          "them."}),
    Spec("getname", GetName, 2, kOwnSetting, kNoKeys,
         {"", "2.6.9", "O(1)", "Answers the name of the connection."}),
    Spec("getredir", ClientGetRedir, 2, kOwnSetting, kNoKeys,
         {"", "6.0.0", "O(1)", "Answers where the connection's tracking messages go."}),
    Help("5.0.0"),
    Spec("id", Id, 2, kOwnSetting, kNoKeys,
         {"", "5.0.0", "O(1)", "Answers the id of the connection."}),
    Spec("import-source", ImportSource, 3, kOwn | kCheap, kNoKeys,
         {"(ON | OFF)", "8.1.0", "O(1)", "Accepts only OFF, because Kiwi has no import mode."}),
    Spec("info", Info, 2, kOwn, kNoKeys,
         {"", "6.2.0", "O(1)", "Answers the connection's line of CLIENT LIST."},
         {.tips = "nondeterministic_output"}),
    Spec("kill", ClientKill, -3, kOperator, kNoKeys,
         {"(ip:port | [ID client-id...] [TYPE (NORMAL | MASTER | REPLICA | PUBSUB)] [USER "
          "username] [ADDR ip:port] [LADDR ip:port] [IP ip] [SKIPME (YES | NO)] [MAXAGE seconds] "
          "[IDLE seconds] [FLAGS flags] [NAME name] [LIB-NAME name] [LIB-VER version] [DB db] "
          "[CAPA capabilities])",
          "2.4.0", kOneForEach, "Closes connections."}),
    Spec("list", ClientList, -2, kOperator, kNoKeys,
         {"[ID client-id...] [TYPE (NORMAL | MASTER | REPLICA | PUBSUB)] [USER username] [ADDR "
          "ip:port] [LADDR ip:port] [IP ip] [SKIPME (YES | NO)] [MAXAGE seconds] [IDLE seconds] "
          "[FLAGS flags] [NAME name] [LIB-NAME name] [LIB-VER version] [DB db] [CAPA capabilities]",
          "2.4.0", kOneForEach, "Lists the connections."},
         {.tips = "nondeterministic_output"}),
    Spec("no-evict", Switch<&SessionView::SetNoEvict>, 3, kOwnSetting | kAdmin, kNoKeys,
         {"(ON | OFF)", "7.0.0", "O(1)", "Spares the connection when clients are evicted."}),
    Spec("no-touch", Switch<&SessionView::SetNoTouch>, 3, kOwnSetting, kNoKeys,
         {"(ON | OFF)", "7.2.0", "O(1)",
          "Keeps the connection's reads from counting as accesses to keys."}),
    Spec("pause", Pause, -3, kOperator, kNoKeys,
         {"timeout-ms [WRITE | ALL]", "3.0.0", "O(1)", "Holds back clients for a time."}),
    Spec("priority", Priority, -2, kOwn | kCheap, kNoKeys,
         {"[HIGH | NORMAL | LOW]", "7.0.0", "O(1)",
          "Shows or sets the priority of what follows on the connection."},
         {.special = Special::kEndsBatch}),
    Spec("reply", Reply, 3, kOwnSetting | kNoMulti, kNoKeys,
         {"(ON | OFF | SKIP)", "3.2.0", "O(1)",
          "Chooses whether the connection's commands are answered."}),
    Spec("setinfo", SetInfo, 4, kOwnSetting, kNoKeys,
         {"(LIB-NAME name | LIB-VER version)", "7.2.0", "O(1)",
          "Notes the name or version of the client library."},
         {.tips = kTipsForAllNodes}),
    Spec("setname", SetName, 3, kOwnSetting, kNoKeys,
         {"name", "2.6.9", "O(1)", "Gives the connection a name."}, {.tips = kTipsForAllNodes}),
    Spec("trace", Trace, -2, kOwn | kCheap, kNoKeys,
         {"[ON | OFF | trace-id]", "7.0.0", "O(1)",
          "Shows or sets the id that marks log lines about the connection's next requests."},
         {.special = Special::kEndsBatch}),
    Spec("tracking", ClientTracking, -3, kOwn, kNoKeys,
         {"(ON | OFF) [REDIRECT client-id] [PREFIX prefix]... [BCAST] [OPTIN] [OPTOUT] [NOLOOP]",
          "6.0.0", "O(1)",
          "Tells the connection, or another one, of changes to keys that it has read."},
         {.special = Special::kTracking}),
    Spec("trackinginfo", ClientTrackingInfo, 2, kOwn | kCheap, kNoKeys,
         {"", "6.2.0", "O(1)", "Answers the state of tracking on the connection."}),
    Spec("unblock", Unblock, -3, kOperator, kNoKeys,
         {"client-id [TIMEOUT | ERROR]", "5.0.0", "O(1)",
          "Wakes a connection out of a blocking command."}),
    Spec("unpause", Unpause, 2, kOperator, kNoKeys, {"", "6.2.0", "O(1)", "Ends a CLIENT PAUSE."}),
};

constexpr CommandSpec kClientCommands[] = {
    Container("client", kClientSubcommands, "2.4.0",
              "Shows and changes what the server knows of connections."),
};

}  // namespace

Family ClientCommands() { return {Group::kConnection, kClientCommands}; }

}  // namespace kiwi::commands
