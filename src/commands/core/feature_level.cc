#include "commands/core/feature_level.h"

namespace kiwi::commands {

uint64_t SupportedFeatureLevel() { return 1; }

}  // namespace kiwi::commands
