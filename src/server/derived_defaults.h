// The defaults that depend on other options. They let `storage.backend memory` alone make a cache
// that fits its container (docs/guides/cache.md), and the image act like those of Redis and Valkey.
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
std::vector<config::DerivedDefault> DeriveServerDefaults(std::span<const config::Value> values,
                                                         config::IsConfigured configured);

}  // namespace kiwi::server
