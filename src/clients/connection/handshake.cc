#include "clients/connection/handshake.h"

#include <optional>
#include <string>

#include "base/build.h"
#include "base/numbers.h"
#include "clients/connection/connection_limits.h"
#include "commands/acl/users.h"
#include "commands/core/args.h"
#include "commands/core/client_info.h"
#include "commands/core/modules.h"

namespace kiwi::commands {
namespace {

constexpr std::string_view kWrongPassword =
    "WRONGPASS invalid username-password pair or user is disabled.";

// Clients give up after WRONGPASS, but try again after LOADING.
std::string_view LoginError(const Handshake& client) {
  if (client.HitClientLimit()) return connection::kTooManyClientsError;
  return client.IsLoading() ? kLoadingError : kWrongPassword;
}

struct HelloOptions {
  Args login;  // The user and the password, or empty.
  std::optional<std::string_view> name;
};

// Returns the first error, or an empty string. If an option is repeated, the last one wins.
std::string ParseHelloOptions(Args args, HelloOptions* options) {
  ArgParser parser(args, 2);
  while (parser.More()) {
    if (parser.Eat("auth", 2)) {
      options->login = parser.Take(2);
    } else if (parser.Eat("setname", 1)) {
      parser.Require(ValidClientName(options->name.emplace(parser.Next())), kInvalidClientName);
      parser.Require(options->name->size() <= kClientNameBytesMax, kClientNameTooLong);
    } else {
      parser.Fail("ERR Syntax error in HELLO option '" + std::string(UpToNul(parser.Peek())) + "'");
    }
  }
  return parser.error();
}

}  // namespace

void AnswerAuth(Args args, Handshake& connection, resp::ReplyWriter& reply) {
  if (args.size() > 3) return reply.Error(kSyntaxError);
  const bool named = args.size() == 3;
  if (!named && !connection.HasPassword() && !connection.IsLoading()) {
    return reply.Error(
        "ERR AUTH <password> called without any password configured for the default user. Are you "
        "sure your configuration is correct?");
  }
  if (!connection.LogIn(named ? args[1] : acl::kDefaultUser, args.back())) {
    return reply.Error(LoginError(connection));
  }
  reply.Ok();
}

bool AcceptHello(Args args, int current_version, Handshake& connection, resp::ReplyWriter& reply) {
  const auto refuse = [&reply](std::string_view error) {
    reply.Error(error);
    return false;
  };
  int64_t version = current_version;
  if (args.size() > 1 && !ParseInt64(args[1], &version)) {
    return refuse("ERR Protocol version is not an integer or out of range");
  }
  if (version != 2 && version != 3) return refuse("NOPROTO unsupported protocol version");
  HelloOptions options;
  if (const std::string error = ParseHelloOptions(args, &options); !error.empty()) {
    return refuse(error);
  }
  if (!options.login.empty() && !connection.LogIn(options.login[0], options.login[1])) {
    return refuse(LoginError(connection));
  }
  if (!connection.IsAuthenticated()) {
    return refuse(
        "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO "
        "<proto> AUTH <user> <pass> option can be used to authenticate the client and select the "
        "RESP protocol version at the same time");
  }
  if (options.name) connection.SetName(*options.name);
  reply.set_resp_version(static_cast<int>(version));
  return true;
}

void WriteHello(uint64_t client_id, std::string_view mode, std::string_view role,
                std::string_view zone, resp::ReplyWriter& reply) {
  reply.Map(6 + (role.empty() ? 0 : 1) + (zone.empty() ? 0 : 1));
  reply.Bulk("server");
  reply.Bulk("redis");
  reply.Bulk("version");
  reply.Bulk(kRedisVersion);
  reply.Bulk("proto");
  reply.Integer(reply.resp3() ? 3 : 2);
  reply.Bulk("id");
  reply.Integer(static_cast<int64_t>(client_id));
  reply.Bulk("mode");
  reply.Bulk(mode);
  if (!role.empty()) {
    reply.Bulk("role");
    reply.Bulk(role);
  }
  reply.Bulk("modules");
  role.empty() ? reply.Array(0) : commands::ReplyModules(reply);  // A Sentinel has no role.
  if (!zone.empty()) {
    reply.Bulk("availability_zone");
    reply.Bulk(zone);
  }
}

void AnswerPing(Args args, bool subscribed, resp::ReplyWriter& reply) {
  if (args.size() > 2) return reply.Error("ERR wrong number of arguments for 'ping' command");
  if (subscribed && !reply.resp3()) {
    reply.Array(2);
    reply.Bulk("pong");
    return reply.Bulk(args.size() == 2 ? args[1] : "");
  }
  if (args.size() == 2) return reply.Bulk(args[1]);
  reply.Simple("PONG");
}

}  // namespace kiwi::commands
