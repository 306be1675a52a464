// The command table and the option table are defined in the lower layers (commands and config), but
// every feature contributes rows to them. src/server is the only folder that may include every
// feature's headers, so it collects the rows and passes them down. This avoids both dependency
// cycles between the libraries and registration in static initializers.
#pragma once

namespace kiwi::server {

// Makes the commands and options of all features available. Call it first in main(), before any
// thread starts. The tables themselves are built on first use.
void InstallTables();

}  // namespace kiwi::server
