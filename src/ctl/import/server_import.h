// Imports from a running server, or from all masters of a cluster: first the settings, the ACL
// users and the data, then the ongoing changes, while it compares the source with Kiwi. A cutover
// pauses the source for the last changes (docs/decisions/086). With --follow alone, the import must
// instead verify that the source is no longer taking writes.
#pragma once

#include "ctl/import/import.h"
#include "ctl/import/source.h"
#include "ctl/import/target.h"

namespace kiwi::ctl {

// Runs the import, or only undoes the pause of a cutover if options.unpause is set. After an error,
// Kiwi stays in import mode. A stop signal ends the forwarding of changes: a cutover is then
// abandoned, and any other import finishes its comparison.
Status ImportServer(const ImportOptions& options, const SourceAddress& address,
                    const ImportSignals* signals, ImportTarget* target, ImportReport* report,
                    Clock* clock);

}  // namespace kiwi::ctl
