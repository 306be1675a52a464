// Accepts connections on TCP addresses and unix sockets, and passes on their descriptors.
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "base/status.h"
#include "net/loop.h"

namespace kiwi::net {

// --- listening sockets ---
//
// Listening sockets are non-blocking, close-on-exec, and owned by the caller.

// Listens on a numeric IPv4 or IPv6 address, "*" (all IPv4 addresses) or "::*" (all IPv6
// addresses). Port 0 picks a free port. Returns kNotFound if this machine does not have the
// address.
Result<int> ListenTcp(const std::string& address, int port, int backlog);
// Keeps a listening TCP socket open across exec(), provided that a descriptor number below 1024 is
// free. After the exec, ListenTcp adopts the socket, including the connections in its backlog.
void KeepAcrossExec(int fd);
// Closes the inherited listeners that ListenTcp has not taken over.
void CloseInheritedListeners();

// Listens on a unix socket, replacing a stale socket file if there is one. Fails if another server
// is listening at `path`, or if the file there is not a socket. If `permissions` is 0, the umask
// applies.
Result<int> ListenUnix(const std::string& path, unsigned permissions, int backlog);

// --- the listener ---

struct ListenerOptions {
  // Picks any free port, and uses it for all addresses. port() returns the one chosen.
  static constexpr int kAnyPort = -1;

  // Numeric IPv4 or IPv6 addresses. "*" means all IPv4 addresses, and "::*" or "::" all IPv6
  // addresses. An address with a leading "-", such as "-::1", is skipped if the machine lacks it.
  std::vector<std::string> bind = {"127.0.0.1"};
  int port = 6379;  // 0 disables TCP
  int backlog = 511;
  std::string unix_socket;               // empty for no unix socket
  unsigned unix_socket_permissions = 0;  // 0 leaves them to the umask
};

class Listener {
 public:
  // Accepts connections on the thread of `loop`, which must outlive the listener. `on_accept` takes
  // ownership of each new descriptor (non-blocking, close-on-exec, TCP_NODELAY). Accepting pauses
  // briefly if the process runs out of descriptors. It also pauses while `has_room` returns false;
  // new connections then wait in the backlog.
  Listener(Loop* loop, const ListenerOptions& options, std::function<void(int fd)> on_accept,
           std::function<bool()> has_room = nullptr);
  ~Listener();  // Calls Close.

  // Binds and listens. After an error, such as an address in use, no socket stays open. A stale
  // unix socket file is replaced, but it is an error if another server still listens on it. Call
  // this once, before the loop starts or while it runs.
  Status Start();
  // Stops accepting connections and removes the unix socket file. Thread-safe and idempotent.
  void Close();
  // Keeps the listening TCP sockets open across exec(). Call this before Close.
  void KeepAcrossExec() const;
  std::vector<std::string> addresses() const;  // "127.0.0.1:6379", "/path" for unix
  int port() const;                            // the TCP port, or 0 without TCP

 private:
  struct Impl;
  std::shared_ptr<Impl> impl_;
};

}  // namespace kiwi::net
