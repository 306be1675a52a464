// Any RDB file is read or refused, and it does not matter in which pieces its bytes arrive.
#include <algorithm>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/check.h"
#include "keyspace/rdb/format/file_reader.h"

namespace {

// All that the reader returns, up to its error.
std::string ReadAll(std::string_view file, size_t piece) {
  kiwi::rdb::FileReader reader([&](char* out, size_t size) -> kiwi::Result<size_t> {
    const size_t n = file.copy(out, std::min(size, piece));
    file.remove_prefix(n);
    return n;
  });
  std::string all;
  kiwi::rdb::FileEntry entry;
  while (true) {
    const kiwi::Result<bool> more = reader.Next(&entry);
    if (!more.ok()) {
      KIWI_CHECK(more.status().message().starts_with("at byte "), "an error says where it is");
      return all.append(more.status().message());
    }
    if (!*more) return all;
    all.append(entry.key).append(entry.value).append(entry.unsupported);
  }
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const std::string_view file(reinterpret_cast<const char*>(data), size);
  KIWI_CHECK(ReadAll(file, size) == ReadAll(file, 7), "the pieces matter");
  return 0;
}
