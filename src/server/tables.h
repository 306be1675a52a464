// The command table and the option table live in low folders, but every feature contributes rows to
// them. Only this folder knows all features, so it hands the rows down. That keeps the libraries
// free of cycles without any registration in static initializers.
#pragma once

namespace kiwi::server {

// Makes the commands and options of all features available. Call it first in main(), before any
// thread starts. The tables themselves are built at their first use.
void InstallTables();

}  // namespace kiwi::server
