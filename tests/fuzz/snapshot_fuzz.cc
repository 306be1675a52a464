// Any bytes as blocks of a checkpoint that comes from elsewhere, and as the contents of blocks that
// pass their checks, are taken or refused; what was taken whole loads or is refused.
#include <cstdint>
#include <cstdlib>
#include <string>
#include <string_view>

#include "keyspace/checkpoint.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/keyspace.h"
#include "storage/fs/files.h"

using namespace kiwi::keyspace;  // NOLINT(google-build-using-namespace)

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const std::string_view bytes(reinterpret_cast<const char*>(data), size);
  const auto files = kiwi::storage::OpenMemoryFiles();
  {
    CheckpointCopy copy(files.get());
    if (copy.Write(bytes).ok() && copy.position() != size) std::abort();
  }
  // A page, then a value, cut where the bytes themselves say.
  const size_t cut = size == 0 ? 0 : data[0] % size;
  {
    StoredMeta meta{.id = 1, .databases = {{.keys = size == 0 ? 0u : data[size - 1] % 4u}}};
    BlockWriter out(files->Create(kCheckpointName).value(), meta.id);
    (void)out.Append(BlockKind::kMeta, EncodeMeta(meta));
    if (cut > 0) (void)out.Append(BlockKind::kPages, bytes.substr(0, cut));
    if (cut < size) (void)out.Append(BlockKind::kValues, bytes.substr(cut));
    (void)out.Append(BlockKind::kEnd, {});
  }
  Keyspace keyspace({.databases = 2});
  Checkpointer checkpointer(&keyspace, files.get());
  (void)checkpointer.Load(1);
  return 0;
}
