// Says which local options should have the same value on all nodes of a cluster. Safety never
// depends on that (docs/decisions/077), but a node that differs by mistake surprises its clients.
#pragma once

#include <cstdint>

#include "config/option.h"

namespace kiwi::config {

enum class Agreement : uint8_t {
  kPerNode,    // The value identifies a node, as its address does. No one value suits all nodes.
  kMayDiffer,  // A path, a name, a secret, or an option that gives one node a special role.
  kUniform,    // `kiwi-ctl status` reports a difference.
};

// A new option is kUniform unless it takes free text, or agreement.cc lists it.
Agreement AgreementOf(const OptionSpec& row);

}  // namespace kiwi::config
