// The logic of AUTH, HELLO and PING, shared by the data port and the Sentinel port.
#pragma once

#include <cstdint>
#include <string_view>

#include "commands/core/command.h"
#include "net/resp/reply_writer.h"

namespace kiwi::commands {

// CLIENT LIST copies the names of all clients and of their libraries, on every node.
inline constexpr size_t kClientNameBytesMax = 16 << 10;
inline constexpr std::string_view kClientNameTooLong = "ERR the name is longer than 16 KB";

// The connection that AUTH and HELLO act on.
class Handshake {
 public:
  virtual ~Handshake() = default;
  // Returns true if the default user has a password.
  virtual bool HasPassword() const = 0;
  virtual bool IsAuthenticated() const = 0;
  // Returns false, and keeps the current login, if the user name or the password is wrong, or if
  // there are too many clients.
  virtual bool LogIn(std::string_view user, std::string_view password) = 0;
  virtual void SetName(std::string_view name) = 0;
  // Returns true while the node is loading, when it may not know the current passwords yet.
  virtual bool IsLoading() const { return false; }
  // Returns true if LogIn has failed because of a limit on connections.
  virtual bool HitClientLimit() const { return false; }
};

void AnswerAuth(Args args, Handshake& connection, resp::ReplyWriter& reply);

// Applies the options of HELLO and sets the protocol version of `reply`. On failure, writes an
// error reply and returns false.
bool AcceptHello(Args args, int current_version, Handshake& connection, resp::ReplyWriter& reply);

// Writes the reply to an accepted HELLO. An empty `role` or `zone` is left out.
void WriteHello(uint64_t client_id, std::string_view mode, std::string_view role,
                std::string_view zone, resp::ReplyWriter& reply);

// Writes the reply to PING. For a RESP2 subscriber, the reply is formatted like a Pub/Sub message.
void AnswerPing(Args args, bool subscribed, resp::ReplyWriter& reply);

}  // namespace kiwi::commands
