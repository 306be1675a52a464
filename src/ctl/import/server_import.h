// Imports a running server, or all masters of a cluster: its users and data, then its changes. At
// the end it compares both sides. Only a cutover pauses the source for that (docs/decisions/086);
// --follow alone must instead verify that the source takes no more writes.
#pragma once

#include "ctl/import/import.h"
#include "ctl/import/source.h"
#include "ctl/import/target.h"

namespace kiwi::ctl {

// Runs the import, or only undoes the pause of a cutover if options.unpause is set. Calls
// ImportTarget::End even after an error. A stop signal ends the forwarding of changes: a cutover is
// then abandoned, and any other import proceeds to the comparison.
Status ImportServer(const ImportOptions& options, const SourceAddress& address,
                    const ImportSignals* signals, ImportTarget* target, ImportReport* report,
                    Clock* clock);

}  // namespace kiwi::ctl
