// Decides whether a rule of durable events may run (docs/guides/events.md).
#pragma once

#include <string_view>

#include "keyspace/event_rules.h"
#include "keyspace/metadata.h"

namespace kiwi::commands {

// Returns why the rule is stopped, as a constant such as "its author is disabled", or an empty
// string if it runs. The result depends only on the rule and on the metadata item of its author, so
// it is the same on all nodes. Thread-safe.
std::string_view WhyRuleIsStopped(const keyspace::Metadata& metadata,
                                  const keyspace::EventRule& rule);

}  // namespace kiwi::commands
