// Turns the flags that all subcommands share into the settings of a run.
#pragma once

#include <string>

#include "ctl/cluster_client.h"
#include "ctl/subcommand.h"

namespace kiwi::ctl {

// The global flags, as the parser has filled them in.
struct GlobalFlags {
  Words nodes = {"127.0.0.1:6379"};
  std::string user;
  std::string password;
  std::string password_file;
  bool use_tls = false;
  TlsFlags tls;
  int timeout_s = 0;  // 0 if --timeout is absent.
  std::string tier_memory;
  std::string tier_dir;
  bool json = false;
  bool yes = false;
  bool version = false;
};

// Checks `flags`, loads the credentials, opens the tier and runs `command`. Returns the exit code.
int RunSubcommand(const Subcommand& command, const GlobalFlags& flags, Words server_args);

}  // namespace kiwi::ctl
