// `kiwi-ctl config`, which reads, changes and saves options on all nodes of all shards.
//
// `set` changes the local options on one node after the other, and then the replicated ones through
// one node. These come last, as in CONFIG SET, because a change such as a lower maxmemory cannot be
// undone. If a node refuses, the others get their previous values back. A node that does not answer
// stops nothing, because options must be changeable during an outage.
#pragma once

#include "ctl/subcommand.h"

namespace kiwi::ctl {

Subcommand ConfigSubcommand();

}  // namespace kiwi::ctl
