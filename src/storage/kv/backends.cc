// Keep Backends() the only symbol in this object file, so that a program can replace it at link
// time.
#include "storage/kv/factory.h"

namespace kiwi::storage {

std::span<const BackendKind> Backends() {
  static constexpr BackendKind kBackends[] = {
      {.name = "rocksdb", .open = OpenRocksDb},
      {.name = "leveldb", .open = OpenLevelDb},
  };
  return kBackends;
}

}  // namespace kiwi::storage
