#include "raft/node/forwarding.h"

#include <memory>
#include <utility>

#include "base/coding.h"
#include "base/trace.h"
#include "raft/node/state_machine.h"

namespace kiwi::raft {
namespace {

// Wire format of forwarded proposals and of the leader's answer; see docs/formats.md.
constexpr uint8_t kFormat = 3;
constexpr uint8_t kPriorityMask = 3;
constexpr uint8_t kSlow = 4;
constexpr uint8_t kTraced = 8;
constexpr uint8_t kBulk = 16;
constexpr uint8_t kHasStripes = 32;
constexpr uint8_t kHasCost = 64;
constexpr uint8_t kStepsBack = 128;  // Turns Normal into Heavy. Version 0.13 ignores it.
constexpr uint64_t kCostNsMax = uint64_t{1} << 40;
constexpr uint64_t kGrowthMax = uint64_t{1} << 50;
constexpr size_t kHeadBytesMax = 9 + 2 * kMaxVarint64Bytes;
// A refusal with this sequence number means that the leader could not identify all refused
// proposals.
constexpr uint64_t kUnnamed = 0;
constexpr size_t kProposalHeadBytesMax = 6 * kMaxVarint64Bytes + 1 + kTraceIdBytesMax;
static_assert(kProposalHeadBytesMax <= kProposalOverhead);

uint8_t FlagsOfPriority(scheduler::Priority priority) {
  if (priority != scheduler::Priority::kHeavy) return static_cast<uint8_t>(Renumbered(priority));
  return static_cast<uint8_t>(scheduler::Priority::kNormal) | kStepsBack;
}

scheduler::Priority PriorityInFlags(uint8_t flags) {
  if ((flags & kStepsBack) != 0) return scheduler::Priority::kHeavy;
  return Renumbered(static_cast<scheduler::Priority>(flags & kPriorityMask));
}

void AppendHead(uint64_t run_id, std::string* out) {
  out->push_back(static_cast<char>(kFormat));
  PutFixed(out, run_id);
}

bool ReadHead(std::string_view* in, uint64_t* run_id) {
  if (in->empty() || static_cast<uint8_t>(in->front()) != kFormat) return false;
  in->remove_prefix(1);
  return GetFixed(in, run_id);
}

void AppendRefusal(uint64_t sequence, ProposalError error, std::string* out) {
  PutVarint(out, sequence);
  PutFixed(out, static_cast<uint8_t>(error));
}

struct ForwardedProposal {
  uint64_t sequence = 0;
  uint8_t flags = 0;
  uint64_t growth = 0;
  Stripes stripes = kEveryStripe;
  uint64_t cost_ns = 0;
  std::string_view trace;
  std::string_view records;
};

bool ReadProposal(std::string_view* in, ForwardedProposal* proposal) {
  return GetVarint(in, &proposal->sequence) && proposal->sequence != kUnnamed &&
         GetFixed(in, &proposal->flags) && GetVarint(in, &proposal->growth) &&
         ((proposal->flags & kHasStripes) == 0 || GetVarint(in, &proposal->stripes)) &&
         ((proposal->flags & kHasCost) == 0 || GetVarint(in, &proposal->cost_ns)) &&
         ((proposal->flags & kTraced) == 0 || GetLengthPrefixed(in, &proposal->trace)) &&
         GetLengthPrefixed(in, &proposal->records);
}

}  // namespace

std::string EncodeForward(uint64_t run_id, Term term, LogIndex commit,
                          std::span<const SequencedProposal> proposals, bool with_costs) {
  size_t bytes = kHeadBytesMax;
  for (const auto& [sequence, proposal] : proposals)
    bytes += kProposalHeadBytesMax + proposal->record_bytes();
  std::string message;
  message.reserve(bytes);
  AppendHead(run_id, &message);
  PutVarint(&message, term);
  PutVarint(&message, commit);
  for (const auto& [sequence, proposal] : proposals) {
    PutVarint(&message, sequence);
    const uint8_t priority = FlagsOfPriority(proposal->priority());
    const std::string_view trace = proposal->trace().id;
    const Stripes stripes = proposal->stripes();
    const bool has_cost = with_costs && proposal->has_client();
    message.push_back(
        static_cast<char>(priority | (has_cost ? kHasCost : 0) | (proposal->slow() ? kSlow : 0) |
                          (trace.empty() ? 0 : kTraced) | (proposal->bulk() ? kBulk : 0) |
                          (stripes == kEveryStripe ? 0 : kHasStripes)));
    PutVarint(&message, proposal->growth());
    if (stripes != kEveryStripe) PutVarint(&message, stripes);
    if (has_cost) PutVarint(&message, static_cast<uint64_t>(proposal->cost_ns()));
    if (!trace.empty()) PutLengthPrefixed(&message, trace);
    PutVarint(&message, proposal->record_bytes());
    proposal->AppendRecords(&message);
  }
  return message;
}

ForwardAnswer DecodeForwardAnswer(std::string_view answer, uint64_t run_id) {
  uint64_t addressed = 0;
  if (!ReadHead(&answer, &addressed) || addressed == 0) return {.incomplete = true};
  ForwardAnswer decoded;
  while (addressed == run_id && !answer.empty() && !decoded.incomplete) {
    uint64_t sequence = 0;
    uint8_t code = 0;
    const bool readable = GetVarint(&answer, &sequence) && GetFixed(&answer, &code);
    const auto error = static_cast<ProposalError>(code);
    decoded.incomplete = !readable || sequence == kUnnamed || error == ProposalError::kUnknown ||
                         error > ProposalError::kBehind;
    if (!decoded.incomplete) decoded.refusals.push_back({sequence, error});
  }
  return decoded;
}

Result<std::vector<RemoteProposal*>> RemoteProposal::Decode(
    NodeId from, const std::shared_ptr<const std::string>& shared, const Answer& answer,
    const Check& check) {
  const Status damaged(StatusCode::kCorruption, "malformed forwarded proposals");
  std::string_view message = *shared;
  uint64_t run_id = 0;
  Term term = 0;
  LogIndex commit = 0;
  if (!ReadHead(&message, &run_id) || !GetVarint(&message, &term) || term == 0 ||
      !GetVarint(&message, &commit))
    return damaged;
  std::vector<std::unique_ptr<RemoteProposal>> read;
  while (!message.empty()) {
    std::unique_ptr<RemoteProposal> proposal(new RemoteProposal);
    ForwardedProposal head;
    if (!ReadProposal(&message, &head) || head.growth > kGrowthMax ||
        (!head.trace.empty() && !IsTraceId(head.trace))) {
      return damaged;
    }
    // Records that cannot be decoded must never reach the log.
    RecordReader reader;
    std::string_view in = head.records;
    while (reader.Next(&in)) {
      if (reader.kind() == RecordKind::kOrigin) return damaged;
      if (reader.kind() == RecordKind::kGuard) {
        if (reader.guard().length != in.size()) return damaged;
        continue;
      }
      if (check && proposal->validity_.ok()) proposal->validity_ = check(reader);
    }
    if (!reader.status().ok()) return damaged;
    proposal->origin_ = {
        .node = from, .run_id = run_id, .sequence = head.sequence, .length = head.records.size()};
    AppendOrigin(proposal->origin_, &proposal->origin_record_);
    proposal->term_ = term;
    proposal->commit_ = commit;
    proposal->message_ = shared;
    proposal->records_ = head.records;
    proposal->trace_ = head.trace;
    proposal->growth_ = head.growth;
    proposal->cost_ns_ = static_cast<int64_t>(std::min(head.cost_ns, kCostNsMax));
    proposal->stripes_ = head.stripes;
    proposal->priority_ = PriorityInFlags(head.flags);
    proposal->slow_ = (head.flags & kSlow) != 0;
    proposal->bulk_ = (head.flags & kBulk) != 0;
    proposal->answer_ = answer;
    read.push_back(std::move(proposal));
  }
  std::vector<RemoteProposal*> proposals;
  proposals.reserve(read.size());
  for (auto& proposal : read) proposals.push_back(proposal.release());
  return proposals;
}

std::string RemoteProposal::RefusalOf(std::string_view message) {
  std::string answer;
  uint64_t run_id = 0;
  bool readable = ReadHead(&message, &run_id);
  AppendHead(readable ? run_id : 0, &answer);
  Term term = 0;
  LogIndex commit = 0;
  readable = readable && GetVarint(&message, &term) && GetVarint(&message, &commit);
  while (readable && !message.empty()) {
    ForwardedProposal head;
    readable = ReadProposal(&message, &head);
    if (readable) AppendRefusal(head.sequence, ProposalError::kUnreadable, &answer);
  }
  if (!readable) AppendRefusal(kUnnamed, ProposalError::kUnknown, &answer);
  return answer;
}

RemoteProposal::~RemoteProposal() {
  if (reserved_in_ != nullptr) reserved_in_->ReleaseMemory(growth_);
}

bool RemoteProposal::ReserveMemory(StateMachine* machine) {
  if (growth_ == 0) return true;
  if (!machine->ReserveMemory(growth_)) return false;
  reserved_in_ = machine;
  return true;
}

void RemoteProposal::Release() { const std::unique_ptr<RemoteProposal> self(this); }

void RemoteProposal::Failed(ProposalError error) {
  const std::unique_ptr<RemoteProposal> self(this);
  if (error == ProposalError::kUnknown) return;
  std::string bytes;
  AppendHead(origin_.run_id, &bytes);
  AppendRefusal(origin_.sequence, error, &bytes);
  answer_(origin_.node, std::move(bytes));
}

}  // namespace kiwi::raft
