#include "datadir/checkpoint_host.h"

#include "base/coding.h"
#include "raft/core/message.h"

namespace kiwi::datadir {
namespace {

constexpr uint64_t kHostFormat = 1;

}  // namespace

std::string EncodeCheckpointHost(const CheckpointHost& host) {
  std::string out;
  PutVarint(&out, kHostFormat);
  PutVarint(&out, host.meta.term);
  PutVarint(&out, ZigZag(host.clock.now_ms));
  PutVarint(&out, ZigZag(host.clock.unix_offset_ms));
  raft::EncodeMembership(host.meta.membership, &out);
  return out;
}

Result<CheckpointHost> DecodeCheckpointHost(uint64_t applied_index, std::string_view bytes) {
  CheckpointHost host;
  host.meta.index = applied_index;
  uint64_t format = 0;
  uint64_t now = 0;
  uint64_t unix_offset = 0;
  if (!GetVarint(&bytes, &format) || format != kHostFormat || !GetVarint(&bytes, &host.meta.term) ||
      !GetVarint(&bytes, &now) || !GetVarint(&bytes, &unix_offset)) {
    return Status(StatusCode::kCorruption, "checkpoint with an unreadable Raft part");
  }
  host.clock = {.now_ms = UnZigZag(now), .unix_offset_ms = UnZigZag(unix_offset)};
  KIWI_ASSIGN_OR_RETURN(host.meta.membership, raft::DecodeMembership(&bytes));
  return host;
}

}  // namespace kiwi::datadir
