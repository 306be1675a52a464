// CLIENT: what a connection knows and changes about itself and, for an operator, about the others.
#include <array>
#include <limits>
#include <string>

#include "base/numbers.h"
#include "base/trace.h"
#include "commands/core/args.h"
#include "commands/core/help.h"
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

void ClientHelp(Context& ctx) {
  static constexpr std::string_view kLines[] = {
      "CAPA <capability> [<capability> ...]",
      "    Announce what the client can do. Unknown capabilities are ignored.",
      "CONSISTENCY [LINEARIZABLE | BOUNDED <max-staleness-ms> | ANY]",
      "    Set the consistency of reads on this connection; without a level, return it.",
      "GETNAME",
      "    Return the name of this connection.",
      "GETREDIR",
      "    Return the id of the client that receives tracking messages; -1: tracking is off.",
      "ID",
      "    Return the id of this connection.",
      "INFO",
      "    Return this connection's line of CLIENT LIST.",
      "KILL <ip:port>",
      "    Close the connection from that address.",
      "KILL <filter> <value> [<filter> <value> ...]",
      "    Close the connections that match all filters, except this one.",
      "LIST [<filter> <value> ...]",
      "    Return one line for each connection that matches all filters:",
      "    * ID <id> [<id> ...]",
      "    * TYPE (NORMAL|MASTER|REPLICA|PUBSUB)",
      "    * ADDR <ip:port>, IP <ip>: the client's address",
      "    * LADDR <ip:port>: the server's address",
      "    * USER, NAME, LIB-NAME, LIB-VER, DB <value>",
      "    * FLAGS, CAPA <letters>: it has all of them",
      "    * NOT-ID, NOT-TYPE and so on: the opposite of each filter above",
      "    * MAXAGE, IDLE <seconds>: it has existed, or been idle, at least that long",
      "    * SKIPME (YES|NO): whether to leave out this connection",
      "NO-EVICT (ON|OFF)",
      "    Protect this connection from client eviction.",
      "NO-TOUCH (ON|OFF)",
      "    Do not update the access times of keys that this connection reads.",
      "PAUSE <timeout> [WRITE|ALL]",
      "    Hold back all, or only writing, clients for <timeout> milliseconds.",
      "PRIORITY [HIGH|NORMAL|LOW]",
      "    Set the priority of this connection's next requests; without a level, return it.",
      "REPLY (ON|OFF|SKIP)",
      "    Turn the replies to this connection on or off.",
      "SETINFO (LIB-NAME|LIB-VER) <value>",
      "    Set the name or version of the client library.",
      "SETNAME <name>",
      "    Give this connection a name.",
      "TRACE [ON | OFF | <id>]",
      "    Mark log lines about the next requests of this connection with an id, on all nodes;",
      "    see kiwi-ctl trace. ON creates an id. Returns the id. With a W3C traceparent as the id,",
      "    the requests become child spans of it, if tracing.endpoint is set.",
      "TRACKINGINFO",
      "    Return the state of tracking on this connection.",
      "UNBLOCK <id> [TIMEOUT|ERROR]",
      "    Wake the connection with that id out of a blocking command.",
      "UNPAUSE",
      "    End a CLIENT PAUSE.",
  };
  ReplyHelp(ctx, "CLIENT", kLines);
}

constexpr uint32_t kOwn = kNoScript | kLoading | kStale;
constexpr uint32_t kOwnSetting = kOwn | kCheap | kAllowBusy;
constexpr uint32_t kOperator = kOwn | kAdmin;

constexpr CommandSpec ClientSpec(std::string_view name, Handler handler, int arity, uint32_t flags,
                                 std::string_view since, std::string_view complexity,
                                 std::string_view summary, std::string_view tips = {},
                                 Special special = Special::kNone) {
  return {.name = name,
          .handler = handler,
          .arity = arity,
          .flags = flags,
          .group = Group::kConnection,
          .categories = kCatConnection,
          .since = since,
          .complexity = complexity,
          .summary = summary,
          .tips = tips,
          .special = special};
}

constexpr std::string_view kOneForEach = "O(N) where N is the number of connections";

constexpr CommandSpec kClientSubcommands[] = {
    ClientSpec("caching", ClientCaching, 3, kOwnSetting, "6.0.0", "O(1)",
               "Chooses whether the keys of the next command are tracked."),
    ClientSpec("capa", Capa, -3, kOwnSetting, "8.0.0", "O(1)",
               "Notes the capabilities of the client."),
    ClientSpec(
        "consistency", Consistency, -2, kOwn | kCheap, "7.0.0", "O(1)",
        "Shows or sets what the connection's reads must see of what was acknowledged before them."),
    ClientSpec("getname", GetName, 2, kOwnSetting, "2.6.9", "O(1)",
               "Answers the name of the connection."),
    ClientSpec("getredir", ClientGetRedir, 2, kOwnSetting, "6.0.0", "O(1)",
               "Answers where the connection's tracking messages go."),
    ClientSpec("help", ClientHelp, 2, kLoading | kStale, "5.0.0", "O(1)", kHelpSummary),
    ClientSpec("id", Id, 2, kOwnSetting, "5.0.0", "O(1)", "Answers the id of the connection."),
    ClientSpec("import-source", ImportSource, 3, kOwn | kCheap, "8.1.0", "O(1)",
               "Accepts only OFF, because Kiwi has no import mode."),
    ClientSpec("info", Info, 2, kOwn, "6.2.0", "O(1)",
               "Answers the connection's line of CLIENT LIST.", "nondeterministic_output"),
    ClientSpec("kill", ClientKill, -3, kOperator, "2.4.0", kOneForEach, "Closes connections."),
    ClientSpec("list", ClientList, -2, kOperator, "2.4.0", kOneForEach, "Lists the connections.",
               "nondeterministic_output"),
    ClientSpec("no-evict", Switch<&SessionView::SetNoEvict>, 3, kOwnSetting | kAdmin, "7.0.0",
               "O(1)", "Spares the connection when clients are evicted."),
    ClientSpec("no-touch", Switch<&SessionView::SetNoTouch>, 3, kOwnSetting, "7.2.0", "O(1)",
               "Keeps the connection's reads from counting as accesses to keys."),
    ClientSpec("pause", Pause, -3, kOperator, "3.0.0", "O(1)", "Holds back clients for a time."),
    ClientSpec("priority", Priority, -2, kOwn | kCheap, "7.0.0", "O(1)",
               "Shows or sets the priority of what follows on the connection.", {},
               Special::kEndsBatch),
    ClientSpec("reply", Reply, 3, kOwnSetting | kNoMulti, "3.2.0", "O(1)",
               "Chooses whether the connection's commands are answered."),
    ClientSpec("setinfo", SetInfo, 4, kOwnSetting, "7.2.0", "O(1)",
               "Notes the name or version of the client library.", kTipsForAllNodes),
    ClientSpec("setname", SetName, 3, kOwnSetting, "2.6.9", "O(1)", "Gives the connection a name.",
               kTipsForAllNodes),
    ClientSpec("trace", Trace, -2, kOwn | kCheap, "7.0.0", "O(1)",
               "Shows or sets the id that marks log lines about the connection's next requests.",
               {}, Special::kEndsBatch),
    ClientSpec("tracking", ClientTracking, -3, kOwn, "6.0.0", "O(1)",
               "Tells the connection, or another one, of changes to keys that it has read.", {},
               Special::kTracking),
    ClientSpec("trackinginfo", ClientTrackingInfo, 2, kOwn | kCheap, "6.2.0", "O(1)",
               "Answers the state of tracking on the connection."),
    ClientSpec("unblock", Unblock, -3, kOperator, "5.0.0", "O(1)",
               "Wakes a connection out of a blocking command."),
    ClientSpec("unpause", Unpause, 2, kOperator, "6.2.0", "O(1)", "Ends a CLIENT PAUSE."),
};

constexpr CommandSpec kClientCommands[] = {
    {.name = "client",
     .arity = -2,
     .group = Group::kConnection,
     .since = "2.4.0",
     .complexity = "Depends on subcommand.",
     .summary = "Shows and changes what the server knows of connections.",
     .subcommands = kClientSubcommands},
};

}  // namespace

std::span<const CommandSpec> ClientCommands() { return kClientCommands; }

}  // namespace kiwi::commands
