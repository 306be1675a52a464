// The part of settings.h about priorities and the circuit breaker.
#pragma once

#include "config/config.h"
#include "server/components.h"

namespace kiwi::server {

runtime::ChannelOptions MakeChannelOptions(const config::Config& config);
// kConfig: high-commands or low-commands name a command that does not exist.
Status CheckPriorities(const config::Config& config);
request::BreakerSettings MakeBreakerSettings(const config::Config& config);
// Applies these options to the components whenever they change. BindSettings calls it.
void BindRuntime(config::Config* config, Components* parts);

}  // namespace kiwi::server
