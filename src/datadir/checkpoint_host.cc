#include "datadir/checkpoint_host.h"

#include "base/fields.h"

namespace kiwi::datadir {
namespace {

constexpr uint64_t kHostFormat = 1;

}  // namespace

std::string EncodeCheckpointHost(const CheckpointHost& host) {
  return Encode(kHostFormat) + Encode(host);
}

Result<CheckpointHost> DecodeCheckpointHost(uint64_t applied_index, std::string_view bytes) {
  CheckpointHost host{.meta = {.index = applied_index}};
  uint64_t format = 0;
  if (Get(&bytes, &format) && format == kHostFormat && Get(&bytes, &host)) return host;
  return Status(StatusCode::kCorruption, "checkpoint with an unreadable Raft part");
}

Result<std::string> ReadRecords(const keyspace::CheckpointFile& file) {
  KIWI_ASSIGN_OR_RETURN(const auto runs, file.Runs());
  for (const keyspace::CheckpointFile::Run& run : runs) {
    if (run.kind == keyspace::BlockKind::kRecords) return file.ReadAll(run);
  }
  return std::string();
}

}  // namespace kiwi::datadir
