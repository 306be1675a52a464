// The command table and the option table are defined in the lower layers (commands and config), but
// every feature contributes rows to them. Only this folder may include all features, so it passes
// the rows down. That keeps the libraries free of cycles without any registration in static
// initializers.
#pragma once

namespace kiwi::server {

// Makes the commands and options of all features available. Call it first in main(), before any
// thread starts. The tables themselves are built on first use.
void InstallTables();

}  // namespace kiwi::server
