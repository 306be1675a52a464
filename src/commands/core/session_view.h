// A connection as commands see it. The session implements it; a handler uses it only during its
// call and on the thread that executes it.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "commands/core/client_info.h"

namespace kiwi::acl {
struct AclUser;
}

namespace kiwi::commands {

class SubscriptionsView;  // pubsub_view.h
class TrackingView;       // tracking_view.h
class ReplicaView;        // replica_view.h

enum class ReplyMode : uint8_t { kOn, kOff, kSkipNext };

class SessionView {
 public:
  virtual ~SessionView() = default;

  virtual uint64_t id() const = 0;
  // This connection's line of CLIENT LIST, now.
  virtual ClientInfo Describe() const = 0;

  virtual bool uses_tls() const { return false; }

  virtual int db() const = 0;
  virtual void SetDb(int index) = 0;  // checked by the caller; takes effect with the next command

  virtual std::string_view name() const = 0;
  virtual void SetName(std::string_view name) = 0;  // empty: none
  virtual void SetLibraryName(std::string_view name) = 0;
  virtual void SetLibraryVersion(std::string_view version) = 0;

  virtual int resp_version() const = 0;
  // From the reply of the executing command on; the handler tells its writer as well.
  virtual void SetRespVersion(int version) = 0;

  virtual bool authenticated() const = 0;
  virtual const acl::AclUser& user() const = 0;  // the default one before any AUTH
  // Counts a password that was right or wrong, which may delay the reply. Returns false if the login
  // must fail.
  virtual bool ThrottleLogin(bool right) { return right; }
  // `user` has accepted the password.
  virtual void LogIn(std::shared_ptr<const acl::AclUser> user, std::string_view password) = 0;

  // Of what follows on this connection. kOff and kSkipNext hold for the next command on: the reply
  // of the executing command is dropped as well, unless the mode is kOn.
  virtual void SetReplyMode(ReplyMode mode) = 0;
  virtual ClientPriority priority() const = 0;
  virtual void SetPriority(ClientPriority priority) = 0;
  virtual void SetNoEvict(bool on) = 0;
  virtual void SetNoTouch(bool on) = 0;     // reads do not count as accesses, save for TOUCH
  virtual void NoteFollowsRedirects() = 0;  // CLIENT LIST shows it; it has no other effect.

  // READONLY: a node that does not lead answers this connection's reads by itself.
  virtual void SetReadOnly(bool on) = 0;
  virtual ReadConsistency consistency() const = 0;
  virtual void SetConsistency(ReadConsistency consistency) = 0;
  // Where in the log the connection's last write is; 0: it has written nothing.
  virtual uint64_t last_write() const = 0;

  // The id that marks log lines about the connection's requests, from the next one on; empty: none.
  virtual std::string_view trace() const = 0;
  virtual void SetTrace(std::string_view id) = 0;

  // Closes the connection once the replies up to this one have left.
  virtual void CloseAfterReply() = 0;
  // RESET: forgets MULTI, WATCH, subscriptions, name, reply mode, priority and consistency; database 0,
  // RESP2, and the authentication of a new connection.
  virtual void Reset() = 0;
  virtual bool in_transaction() const = 0;  // between MULTI and EXEC, or executing one
  virtual SubscriptionsView& subscriptions() = 0;
  virtual TrackingView& tracking() = 0;
  virtual ReplicaView& replica() = 0;
};

// Describes the caller's own connection as it is now. What a session tells others may be a batch old.
inline ClientInfo DescribeSelf(const SessionView& session) {
  ClientInfo info = session.Describe();
  info.db = session.db();
  info.resp_version = session.resp_version();
  info.priority = session.priority();
  return info;
}

// Returns true if the client uses TLS. `session` may be null.
inline bool UsesTls(const SessionView* session) {
  return session != nullptr && session->uses_tls();
}

}  // namespace kiwi::commands
