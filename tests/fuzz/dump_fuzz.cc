// Any payload of RESTORE is a value or is refused: also one whose checksum is right.
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "keyspace/rdb/format/encoding.h"
#include "keyspace/rdb/values/decoder.h"
#include "keyspace/rdb/values/packed.h"

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const std::string_view payload(reinterpret_cast<const char*>(data), size);
  std::vector<std::string> elements;
  (void)kiwi::rdb::Unpack(kiwi::rdb::Packing::kListpack, payload, &elements);
  (void)kiwi::rdb::OpenPayload(payload);
  (void)kiwi::rdb::RestoredBytesMax(payload);
  // A fuzzer cannot guess the checksum, so the body is decoded whatever the footer says.
  static const size_t footer_bytes = kiwi::rdb::SealPayload("").size();
  if (size < footer_bytes) return 0;
  kiwi::rdb::DecodedValue value;
  (void)kiwi::rdb::DecodeValue(payload.substr(0, size - footer_bytes), &value);
  return 0;
}
