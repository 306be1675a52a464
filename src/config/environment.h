// Finds the options that the KIWI_ variables of this process set.
#pragma once

#include "config/loader.h"

namespace kiwi::config {

// Reads the variables, and hides the secret ones from the process list. Skips empty variables, and
// those that Kubernetes adds for services. Adds to `errors` each unknown variable that seems meant
// to protect something, and each pair that contradicts itself. Call it before any threads start.
Environment ReadEnvironment(ErrorList* errors);

}  // namespace kiwi::config
