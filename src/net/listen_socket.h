// Listening sockets are non-blocking, close-on-exec, and owned by the caller.
#pragma once

#include <string>

#include "base/status.h"

namespace kiwi::net {

// address: numeric IPv4 or IPv6, "*" (all IPv4 addresses) or "::*" (all IPv6 addresses). Port 0:
// any free port. kNotFound if this machine does not have the address.
Result<int> ListenTcp(const std::string& address, int port, int backlog);
// Passes a TCP listener across exec(), if a low descriptor is free. ListenTcp in the new image
// takes it over, with the connections in its backlog.
void KeepAcrossExec(int fd);
// Closes the inherited listeners that ListenTcp has not taken over.
void CloseInheritedListeners();

// Replaces the socket file of a server that no longer runs. Refuses a file on which another server
// listens, and files that are not sockets. permissions 0: determined by the umask.
Result<int> ListenUnix(const std::string& path, unsigned permissions, int backlog);

}  // namespace kiwi::net
