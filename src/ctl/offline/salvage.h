// `kiwi-ctl salvage` turns data on which no node can start into a backup (docs/guides/salvage.md).
#pragma once

#include <string>

#include "base/status.h"
#include "ctl/offline/stopped_node.h"

namespace kiwi::ctl {

// Loads the checkpoint of `source`, applies its whole log, and writes the
// result to the new file `backup`. The source stays unchanged. The file appears only if it loads. This
// needs as much memory as a server, and prints what it has left out.
Status Salvage(const OfflineSource& source, bool drop_unloadable_keys, const std::string& backup);

}  // namespace kiwi::ctl
