// `kiwi-ctl completion` prints a script that completes subcommands and flags in bash.
#pragma once

#include "ctl/subcommand.h"

namespace kiwi::ctl {

// `program` is read only when the subcommand runs, so the result may become a part of it.
Subcommand CompletionSubcommand(const Subcommand* program);

}  // namespace kiwi::ctl
