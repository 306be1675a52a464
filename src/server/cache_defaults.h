// The defaults of the cache mode, which let `storage.backend memory` alone make a cache that fits
// its container (docs/guides/cache.md).
#pragma once

#include <cstdint>
#include <span>
#include <vector>

#include "config/table.h"

namespace kiwi::server {

// Returns the maxmemory for a process that may use `limit_bytes`. `holds_checkpoint` says that
// scratch files count towards that limit.
uint64_t CacheMaxmemory(uint64_t limit_bytes, bool holds_checkpoint);

// Implements config::FeatureOptions::derive_defaults. Reads the limit of the process's cgroup.
std::vector<config::DerivedDefault> DeriveCacheDefaults(std::span<const config::Value> values,
                                                        config::IsConfigured configured);

}  // namespace kiwi::server
