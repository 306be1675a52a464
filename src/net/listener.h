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
// Keeps a TCP listener open across exec(), if a descriptor below 1024 is free. ListenTcp in the new
// process image takes it over, with the connections in its backlog.
void KeepAcrossExec(int fd);
// Closes the inherited listeners that ListenTcp has not taken over.
void CloseInheritedListeners();

// Listens on a unix socket, replacing the file of a server that no longer runs. Fails if another
// server listens on the file, or if it is not a socket. With `permissions` 0, the umask applies.
Result<int> ListenUnix(const std::string& path, unsigned permissions, int backlog);

// --- the listener ---

struct ListenerOptions {
  static constexpr int kAnyPort = -1;  // any free port, the same for all addresses: see port()

  // Numeric IPv4 or IPv6 addresses. With a leading "-" ("-::1"), a missing address is no error.
  // "*": all IPv4 addresses; "::*" or "::": all IPv6 addresses.
  std::vector<std::string> bind = {"127.0.0.1"};
  int port = 6379;  // 0: no TCP
  int backlog = 511;
  std::string unix_socket;               // empty: none
  unsigned unix_socket_permissions = 0;  // 0: determined by the umask
};

class Listener {
 public:
  // Accepts on `loop`'s thread. on_accept receives each descriptor (non-blocking, close-on-exec,
  // TCP_NODELAY) and owns it. If the process has no free descriptors, accepting pauses briefly. The
  // loop must outlive the listener. While `has_room` returns false, connections wait in the
  // backlog.
  Listener(Loop* loop, const ListenerOptions& options, std::function<void(int fd)> on_accept,
           std::function<bool()> has_room = nullptr);
  ~Listener();  // Calls Close.

  // Binds and listens. After an error (address in use …) nothing stays open. Replaces the unix
  // socket file of a server that no longer runs; a file on which another server listens is an
  // error. Call it once, before the loop starts or while it runs.
  Status Start();
  // Stops accepting connections and removes the unix socket file. Any thread may call this, also
  // repeatedly.
  void Close();
  // Passes the TCP sockets across exec(). Call it before Close.
  void KeepAcrossExec() const;
  std::vector<std::string> addresses() const;  // "127.0.0.1:6379", "/path" for unix
  int port() const;                            // the TCP port, 0 without one

 private:
  struct Impl;
  std::shared_ptr<Impl> impl_;
};

}  // namespace kiwi::net
