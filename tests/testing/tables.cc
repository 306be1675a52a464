// Gives a test, fuzzer or benchmark the server's commands and options. These programs take their
// main() from a library, and some use the tables in static initializers, hence the priority.
#include "server/tables.h"

namespace {

[[gnu::constructor(101)]] void InstallTablesFirst() { kiwi::server::InstallTables(); }

}  // namespace
