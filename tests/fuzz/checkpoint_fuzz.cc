// The contents of any block of a checkpoint load or are refused; each value that is taken can be
// used.
#include <cstdint>
#include <cstdlib>
#include <string>
#include <string_view>

#include "keyspace/checkpoint_file.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/type.h"

namespace {

using namespace kiwi::keyspace;  // NOLINT(google-build-using-namespace)

void FuzzPage(std::string_view bytes) {
  PageHead head;
  uint64_t visited = 0;
  const auto begin = [&](const PageHead& page) {
    head = page;
    return kiwi::Status();
  };
  const auto visit = [&](const ObjectHead& object, std::string_view value) {
    ++visited;
    if (object.shape.type == Type::kHash) {
      size_t size = 0;
      PackedHash(value).ForEach([&](HashField pair) {
        size += pair.field.size() + pair.value.size();
        return true;
      });
      if (size > bytes.size()) std::abort();
    }
    return kiwi::Status();
  };
  const auto malformed = [&](const ObjectHead&) {
    ++visited;
    return kiwi::Status();
  };
  std::string_view in = bytes;
  if (TakePage(&in, begin, visit, malformed).ok() && visited != head.count) std::abort();
}

void FuzzMeta(std::string_view bytes) {
  StoredMeta meta;
  if (!DecodeMeta(bytes, &meta).ok()) return;
  const std::string once = EncodeMeta(meta);
  StoredMeta again;
  if (!DecodeMeta(once, &again).ok() || EncodeMeta(again) != once) std::abort();
}

// In two blocks, of every type and encoding.
void FuzzValue(std::string_view bytes) {
  if (bytes.size() < 3) return;
  const TypeSpec* const row = FindType(static_cast<uint8_t>(bytes[0]) & 0x0f);
  if (row == nullptr) return;
  const uint8_t encoding = static_cast<uint8_t>(bytes[0]) >> 4;
  bytes.remove_prefix(1);
  const size_t cut = static_cast<uint8_t>(bytes[0]) % bytes.size();
  int next = 0;
  ValueSource in([&](std::string* contents) {
    contents->assign(next == 0 ? bytes.substr(0, cut) : bytes.substr(cut));
    return next++ < 2;
  });
  const BodyRef body(row->load(encoding, 0, 1, in));
  if (body == nullptr) return;
  std::string saved;
  StringSink sink(&saved);
  body->Save(sink);
  if (saved.empty()) std::abort();
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const std::string_view bytes(reinterpret_cast<const char*>(data), size);
  FuzzPage(bytes);
  FuzzMeta(bytes);
  FuzzValue(bytes);
  return 0;
}
