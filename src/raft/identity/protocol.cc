#include "raft/identity/protocol.h"

#include <algorithm>

#include "base/check.h"

namespace kiwi::identity {

std::vector<Surveyed> Survey(Nodes& nodes, std::span<const Address> addresses, const Hello& hello) {
  std::vector<Result<NodeView>> replies =
      nodes.AskEach(addresses, hello.whole_record ? kHello.Within(30s) : kHello, hello);
  std::vector<Surveyed> surveyed(addresses.size());
  for (size_t i = 0; i < surveyed.size(); ++i) {
    surveyed[i].address = addresses[i];
    if (replies[i].ok()) surveyed[i].view = *std::move(replies[i]);
    surveyed[i].error = replies[i].status().message();
    const StatusCode code = replies[i].status().code();
    surveyed[i].refused = code == StatusCode::kConfig || code == StatusCode::kSerialization;
  }
  return surveyed;
}

Result<Peers> SurveyRestart(Nodes& nodes, const Address& address, bool needs_keys) {
  Result<Peers> reply = nodes.Ask(address, kCheckRestart, needs_keys);
  if (reply.ok()) return reply;
  const StatusCode code = reply.status().code();
  const bool passing = code == StatusCode::kBusy || code == StatusCode::kNetwork ||
                       code == StatusCode::kUnknownOutcome;
  return Status(passing ? StatusCode::kBusy : StatusCode::kInvalidArgument,
                address.ToString() + ": " + std::string(reply.status().message()));
}

Status Deliver(Nodes& nodes, std::span<const Surveyed> surveyed, const JoinToken& record) {
  KIWI_DCHECK(!record.reservations.empty(), "a bootstrap record names at least one disk");
  std::vector<Address> addresses;
  for (const MemberReservation& reservation : record.reservations) {
    const auto node = std::ranges::find_if(surveyed, [&reservation](const Surveyed& s) {
      return s.view && AddressOf(s.view->self) == reservation.address;
    });
    addresses.push_back(node == surveyed.end() ? reservation.address : node->address);
  }
  KIWI_RETURN_IF_ERROR(
      nodes.Ask(addresses.front(), kAdopt, record).status().WithContext(addresses[0].ToString()));
  if (record.donor == raft::kNoNode)
    (void)nodes.AskEach(std::span(addresses).subspan(1), kAdopt, record);
  return {};
}

}  // namespace kiwi::identity
