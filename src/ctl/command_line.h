// Parses the command line with CLI11, prints the help, and explains mistakes.
#pragma once

#include <span>

#include "ctl/global_flags.h"
#include "ctl/subcommand.h"

namespace kiwi::ctl {

// Runs the subcommand of `program` that `argv` selects, and returns the exit code. The flags of
// `program` itself must point into `flags`. `argv` does not include the program's name, and its
// passwords are overwritten to hide them from the process list.
int RunCommandLine(const Subcommand& program, const GlobalFlags& flags, std::span<char*> argv);

}  // namespace kiwi::ctl
