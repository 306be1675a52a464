#include "rdb/format/output.h"

#include <utility>

#include "base/coding.h"
#include "base/numbers.h"
#include "rdb/format/codes.h"

namespace kiwi::rdb {
namespace {

template <typename Int>
bool PutIntIfInRange(std::string* out, StringCode code, int64_t value) {
  if (!std::in_range<Int>(value)) return false;
  PutFixed(out, code);
  PutFixed(out, static_cast<Int>(value));
  return true;
}

}  // namespace

void PutLength(std::string* out, uint64_t n) {
  if (n < (1u << 6)) {
    out->push_back(static_cast<char>(n));
  } else if (n < (1u << 14)) {
    PutBigEndian(out, static_cast<uint16_t>(n | (kLength14 << 8)));
  } else if (std::in_range<uint32_t>(n)) {
    out->push_back(static_cast<char>(kLength32));
    PutBigEndian(out, static_cast<uint32_t>(n));
  } else {
    out->push_back(static_cast<char>(kLength64));
    PutBigEndian(out, n);
  }
}

void PutString(std::string* out, std::string_view bytes) {
  if (int64_t value = 0; bytes.size() <= kInt32CharsMax && ParseInt64(bytes, &value)) {
    if (PutIntIfInRange<int8_t>(out, StringCode::kInt8, value)) return;
    if (PutIntIfInRange<int16_t>(out, StringCode::kInt16, value)) return;
    if (PutIntIfInRange<int32_t>(out, StringCode::kInt32, value)) return;
  }
  PutLength(out, bytes.size());
  out->append(bytes);
}

}  // namespace kiwi::rdb
