#include "commands/core/feature_level.h"

#include "keyspace/feature_level.h"

namespace kiwi::commands {

uint64_t SupportedFeatureLevel() { return keyspace::kNewestFeatureLevel; }

}  // namespace kiwi::commands
