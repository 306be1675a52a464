// The part of settings.h about the sizes of the pools.
#pragma once

#include "config/config.h"
#include "server/components.h"

namespace kiwi::server {

AutoscalerOptions MakeAutoscalerOptions(const config::Config& config);
// Applies these options to the components whenever they change. BindSettings calls it.
void BindScaling(config::Config* config, Components* parts);

}  // namespace kiwi::server
