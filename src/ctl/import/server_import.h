// Imports a running server, or all masters of a cluster: its users and data, then its changes. At
// the end it compares both sides. Only a cutover pauses the source for that (docs/decisions/086);
// any other import must prove that the source is quiet.
#pragma once

#include "ctl/import/import.h"
#include "ctl/import/source.h"
#include "ctl/import/target.h"

namespace kiwi::ctl {

// Runs the import, or only undoes the pause of a cutover if options.unpause is set. Ends `target`
// even after an error. A request to stop ends the following: a cutover is then given up, and any
// other import compares.
Status ImportServer(const ImportOptions& options, const SourceAddress& address,
                    const ImportSignals* signals, ImportTarget* target, ImportReport* report,
                    Clock* clock);

}  // namespace kiwi::ctl
