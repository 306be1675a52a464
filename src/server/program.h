// The main function of kiwi-server. It lives in the library rather than in main.cc, so that the
// build has to parse the headers of all components only once.
#pragma once

#include <span>

namespace kiwi::server {

// Starts the server, waits for a signal or SHUTDOWN, and then stops or re-executes it. `argv` holds
// the arguments after the program's name; secrets in them are overwritten. Returns the exit code.
int Main(std::span<char*> argv);

}  // namespace kiwi::server
