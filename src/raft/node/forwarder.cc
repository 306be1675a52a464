#include "raft/node/forwarder.h"

#include <memory>
#include <utility>

#include "base/log.h"
#include "base/ticks.h"
#include "base/trace.h"

namespace kiwi::raft {

Forwarder::Parcel Forwarder::Pack(const std::vector<Proposal*>& proposals) {
  const uint64_t first = under_way_.Reserve(proposals.size());
  return {.first_sequence = first, .message = under_way_.Encode(first, proposals)};
}

bool Forwarder::Send(NodeId leader, Parcel parcel, const std::vector<Proposal*>& proposals) {
  for (Proposal* proposal : proposals) {  // before the answer, which may apply them
    if (LogTimes* const times = proposal->log_times()) *times = {.proposed = Ticks::Now()};
    const EntryTrace trace = proposal->trace();
    if (!trace.id.empty()) [[unlikely]]
      KIWI_TRACE(trace.id, "forwarding the write to the leader to={}", leader);
  }
  under_way_.Add(parcel.first_sequence, proposals);
  if (peers_->Forward(leader, std::move(parcel.message)).ok()) return true;
  under_way_.Undo(parcel.first_sequence, proposals.size());
  return false;
}

void Forwarder::Receive(NodeId from, std::string proposals, bool leads, uint64_t feature_level,
                        FunctionRef<void(Proposal*)> propose) {
  const auto message = std::make_shared<const std::string>(std::move(proposals));
  const auto answer = [this](NodeId origin, std::string bytes) {
    peers_->AnswerForward(origin, std::move(bytes));
  };
  RemoteProposal::Check check;
  if (leads) {
    check = [this, feature_level](const RecordReader& record) {
      return machine_->CheckForwarded(record, feature_level);
    };
  }
  auto read = RemoteProposal::Decode(from, message, answer, check);
  if (!read.ok()) {
    KIWI_LOG(kWarn, "refused forwarded writes that cannot be decoded from={} error=\"{}\"", from,
             read.status().ToString());
    return peers_->AnswerForward(from, RemoteProposal::RefusalOf(*message));
  }
  for (RemoteProposal* proposal : *read) {
    const EntryTrace trace = proposal->trace();
    if (!trace.id.empty()) [[unlikely]]
      KIWI_TRACE(trace.id, "received a forwarded write from={}", from);
    if (!leads) {
      proposal->Failed(ProposalError::kNotLeader);
    } else if (!proposal->verdict().ok()) {
      KIWI_LOG(kWarn, "refused an invalid forwarded write from={} error=\"{}\"", from,
               proposal->verdict().message());
      proposal->Failed(ProposalError::kRefused);
    } else if (!proposal->ReserveMemory(machine_)) {
      proposal->Failed(ProposalError::kOutOfMemory);
    } else {
      propose(proposal);
    }
  }
}

}  // namespace kiwi::raft
