// Helpers that several sources of this folder use.
#pragma once

#include <cstdint>
#include <string>
#include <utility>

#include "base/status.h"
#include "raft/core/message.h"

namespace kiwi::membership {

inline constexpr int64_t kNsPerMs = 1'000'000;
inline constexpr int64_t kAdmitMemberMs =
    10'000;  // a node's entry into the cluster: the change and its checkpoint

inline std::string Named(raft::NodeId id) { return "node " + std::to_string(id); }

inline Status Invalid(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

}  // namespace kiwi::membership
