// Parses JSON text (RFC 8259) with simdjson. The verdict and the packed bytes are the result of a
// write, so they must not depend on the library's version or on the processor. Any thread may call
// these functions.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

#include "base/status.h"
#include "keyspace/json/meter.h"

namespace kiwi::json {

// Appends the packed form of `text` to *out, and returns its Value::Depth. If a name occurs twice
// in an object, the member has the first position and the last value. Fails for malformed text or
// UTF-8, a byte order mark, an integer beyond 64 bits, a number beyond the range of a double, and a
// value beyond the limits of a document. *out is then unusable.
Result<int> Parse(std::string_view text, Meter& meter, std::string* out);

// Estimates the temporary memory of Parse, which charges it to the meter. Returns 0 for a text of
// up to a megabyte.
size_t ParserBytes(std::string_view text);

// Returns an upper bound on the packed size of any text of `text_bytes`. "[]" grows the most.
constexpr size_t PackedBytesMax(size_t text_bytes) { return text_bytes * 5 / 2 + 2; }
// Returns a tighter bound than PackedBytesMax, but takes a pass over the text.
size_t EstimatePackedBytes(std::string_view text);

bool IsUtf8(std::string_view text);

}  // namespace kiwi::json
