// The rules of AUTH, HELLO and PING, which the data port and the Sentinel port share.
#pragma once

#include <cstdint>
#include <string_view>

#include "commands/core/command.h"
#include "net/resp/reply_writer.h"

namespace kiwi::commands {

// The connection that AUTH and HELLO act on.
class Handshake {
 public:
  virtual ~Handshake() = default;
  // Returns true if the default user has a password.
  virtual bool HasPassword() const = 0;
  virtual bool IsAuthenticated() const = 0;
  // Returns false, and leaves the login as it is, if the user or the password is wrong.
  virtual bool LogIn(std::string_view user, std::string_view password) = 0;
  virtual void SetName(std::string_view name) = 0;
};

void AnswerAuth(Args args, Handshake& connection, resp::ReplyWriter& reply);

// Applies the options of HELLO and sets the protocol version of `reply`. Returns false after it has
// written an error.
bool AcceptHello(Args args, int current_version, Handshake& connection, resp::ReplyWriter& reply);

// Writes the reply to an accepted HELLO. An empty `role` or `zone` is left out.
void WriteHello(uint64_t client_id, std::string_view mode, std::string_view role,
                std::string_view zone, resp::ReplyWriter& reply);

// Writes the reply to PING. A RESP2 subscriber gets it in the form of a message.
void AnswerPing(Args args, bool subscribed, resp::ReplyWriter& reply);

}  // namespace kiwi::commands
