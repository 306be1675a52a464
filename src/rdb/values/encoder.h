// The payload of DUMP and RESTORE for streams: type 19 of RDB files, 15 of before Redis 7.0,
// and 21 of Redis 7.2.
#pragma once

#include <string>
#include <string_view>

#include "base/function_ref.h"
#include "keyspace/types/stream.h"

namespace kiwi::commands {

inline constexpr uint8_t kTypeStreamListpacks = 15;
inline constexpr uint8_t kTypeStreamListpacks2 = 19;
inline constexpr uint8_t kTypeStreamListpacks3 = 21;

// to_unix_ms: makes Unix times of those that the stream's groups hold.
std::string EncodeStreamDump(const keyspace::Stream& stream,
                             FunctionRef<int64_t(int64_t)> to_unix_ms);
// Decodes what stands behind the type. The groups hold Unix times. False: not a stream.
bool DecodeStreamDump(uint8_t type, std::string_view in, keyspace::Stream* stream);

}  // namespace kiwi::commands
