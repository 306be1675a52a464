// Fuzzes forwarded writes and their answers. A message is accepted or refused as a whole, accepted
// records can be read in the log, and no answer refuses a write as unknown.
#include <cstdint>
#include <cstdlib>
#include <string>
#include <string_view>
#include <vector>

#include "raft/node/entry_codec.h"
#include "raft/node/forwarding.h"

namespace {

using kiwi::raft::DecodeForwardAnswer;
using kiwi::raft::ProposalError;
using kiwi::raft::RemoteProposal;

constexpr uint64_t kRunId = 0x0102030405060708;

void FuzzMessage(std::string_view bytes) {
  size_t answered = 0;
  const auto message = std::make_shared<const std::string>(bytes);
  const auto read = RemoteProposal::Decode(7, message, [&](auto, auto) { ++answered; });
  if (!read.ok()) {
    (void)DecodeForwardAnswer(RemoteProposal::RefusalOf(bytes), kRunId);
    return;
  }
  for (RemoteProposal* proposal : *read) {
    kiwi::raft::RecordReader reader;
    std::string entry(proposal->origin_record());
    entry.append(proposal->records());
    std::string_view in = entry;
    if (!reader.Next(&in) || reader.kind() != kiwi::raft::RecordKind::kOrigin ||
        reader.origin().node != 7 || reader.origin().length != in.size()) {
      std::abort();
    }
    while (reader.Next(&in)) {
    }
    if (!reader.status().ok()) std::abort();
    proposal->Failed(ProposalError::kNotLeader);
  }
  if (answered != read->size()) std::abort();
}

void FuzzAnswer(std::string_view bytes) {
  for (const auto& refusal : DecodeForwardAnswer(bytes, kRunId).refusals) {
    if (refusal.sequence == 0 || refusal.error == ProposalError::kUnknown) std::abort();
  }
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const std::string_view bytes(reinterpret_cast<const char*>(data), size);
  FuzzMessage(bytes);
  FuzzAnswer(bytes);
  return 0;
}
