// The life of the kiwi-server process. It is a part of the library, and not of main.cc, so that the
// build parses the headers of all components only once.
#pragma once

#include <span>

namespace kiwi::server {

// Starts the server, waits for a signal or SHUTDOWN, and then stops or re-executes it. `argv` holds
// the arguments after the program's name; secrets in them are overwritten. Returns the exit code.
int Main(std::span<char*> argv);

}  // namespace kiwi::server
