// Gives the engine's tests a table with only the commands that they log. The server's table would
// link the whole server.
#include <vector>

#include "commands/core/spec.h"

namespace kiwi::commands {

Family BanCommands();
Family ExpireCommands();
Family FunctionCommands();
Family GenericCommands();
Family SharedStateCommands();
Family StringCommands();
Family UploadCommands();

namespace {

std::vector<Family> FamiliesOfTests() {
  return {BanCommands(),         ExpireCommands(), FunctionCommands(), GenericCommands(),
          SharedStateCommands(), StringCommands(), UploadCommands()};
}

[[gnu::constructor(101)]] void InstallFamiliesFirst() { SetFamilySource(FamiliesOfTests); }

}  // namespace
}  // namespace kiwi::commands
