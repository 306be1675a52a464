// The view of a client connection that command handlers get. The session implements this interface.
// A handler may use it only during its own call, and only on the calling thread.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/runtime/future.h"
#include "base/scheduler/priority.h"
#include "commands/core/client_info.h"

namespace kiwi::acl {
struct AclUser;
}
namespace kiwi::pubsub {
class ClientTracking;
}
namespace kiwi::replicas {
class ReplicaClient;
}

namespace kiwi::commands {

class SubscriptionsView;  // pubsub_view.h

enum class ReplyMode : uint8_t { kOn, kOff, kSkipNext };

class SessionView {
 public:
  virtual ~SessionView() = default;

  virtual uint64_t id() const = 0;
  // Returns this connection's entry in CLIENT LIST.
  virtual ClientInfo Describe() const = 0;

  virtual bool uses_tls() const { return false; }

  virtual int db() const = 0;
  // Selects database `index`, starting with the next command. The caller must have validated
  // `index`.
  virtual void SetDb(int index) = 0;

  virtual std::string_view name() const = 0;
  virtual void SetName(std::string_view name) = 0;  // An empty name clears it.
  virtual void SetLibraryName(std::string_view name) = 0;
  virtual void SetLibraryVersion(std::string_view version) = 0;

  virtual int resp_version() const = 0;
  // Switches the RESP version, starting with the current reply. The handler must also set the
  // version on its ReplyWriter.
  virtual void SetRespVersion(int version) = 0;

  virtual bool authenticated() const = 0;
  virtual const acl::AclUser& user() const = 0;  // Before AUTH, returns the default user.
  // Records a login attempt for rate limiting, which may delay the reply. `right` says whether the
  // password was correct. Returns false if the login must fail.
  virtual bool ThrottleLogin(std::string_view /*name*/, bool right) { return right; }
  // Counts the connection for `user`, before LogIn. Returns false if a limit on connections forbids
  // that. The connection is then closed after the reply.
  virtual bool AdmitAs(const acl::AclUser& /*user*/) { return true; }
  // Switches to `user`. The caller has verified the password.
  virtual void LogIn(std::shared_ptr<const acl::AclUser> user, std::string_view password) = 0;

  // Sets the CLIENT REPLY mode for the following commands. kOff and kSkipNext also drop the current
  // reply.
  virtual void SetReplyMode(ReplyMode mode) = 0;
  virtual scheduler::Priority priority() const = 0;  // Never kCritical.
  virtual void SetPriority(scheduler::Priority priority) = 0;
  virtual void SetNoEvict(bool on) = 0;
  // If on, reads other than TOUCH do not update a key's LRU/LFU data.
  virtual void SetNoTouch(bool on) = 0;
  virtual void NoteFollowsRedirects() = 0;  // Shown by CLIENT LIST; has no other effect.

  // Lets the connection write only while the import with this id runs (IMPORT ATTACH).
  virtual void SetImportId(uint64_t /*id*/) {}

  // Lets a follower answer this connection's reads instead of redirecting them (READONLY).
  virtual void SetReadOnly(bool on) = 0;
  virtual ReadConsistency consistency() const = 0;
  virtual void SetConsistency(ReadConsistency consistency) = 0;
  // Returns the log index of the connection's last write, or 0 if there was none.
  virtual uint64_t last_write() const = 0;

  // The trace id that tags log lines about this connection's subsequent requests. Empty if tracing
  // is off.
  virtual std::string_view trace() const = 0;
  virtual void SetTrace(std::string_view id) = 0;

  // Closes the connection after the current reply has been sent.
  virtual void CloseAfterReply() = 0;
  // Implements RESET: clears MULTI, WATCH, subscriptions, name, reply mode, priority and
  // consistency, and returns to database 0, RESP2 and the login of a new connection.
  virtual void Reset() = 0;
  virtual bool in_transaction() const = 0;  // True from MULTI until EXEC has finished.
  virtual SubscriptionsView& subscriptions() = 0;
  virtual pubsub::ClientTracking& tracking() = 0;
  virtual replicas::ReplicaClient& replica() = 0;
  // The calls to other nodes that must end before the current replies are written and sent.
  virtual std::vector<runtime::Future<Status>>& reply_holds() = 0;
};

// Returns session.Describe(), updated with the current database, RESP version and priority.
// Describe() alone may miss changes made by earlier commands of the same batch.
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
