#include "raft/identity/protocol.h"

#include <algorithm>

#include "base/check.h"

namespace kiwi::identity {

std::vector<Surveyed> Survey(Nodes& nodes, std::span<const Address> addresses, const Hello& hello) {
  const std::vector<Result<std::string>> replies = nodes.CallEach(addresses, hello);
  KIWI_DCHECK(replies.size() == addresses.size(), "CallEach returns one result per address");
  std::vector<Surveyed> surveyed(addresses.size());
  for (size_t i = 0; i < surveyed.size(); ++i) {
    surveyed[i].address = addresses[i];
    if (replies[i].ok()) surveyed[i].view = Decode<NodeView>(*replies[i]);
    if (surveyed[i].view) continue;
    surveyed[i].error = replies[i].ok() ? "its reply is malformed" : replies[i].status().message();
    surveyed[i].refused = replies[i].status().code() == StatusCode::kConfig;
  }
  return surveyed;
}

Result<Peers> SurveyRestart(Nodes& nodes, const Address& address, bool needs_keys) {
  const Result<std::string> reply = nodes.Call(address, CheckRestart{needs_keys});
  if (std::optional<Peers> peers = reply.ok() ? Decode<Peers>(*reply) : std::nullopt)
    return *std::move(peers);
  const StatusCode code = reply.status().code();
  const bool passing = code == StatusCode::kBusy || code == StatusCode::kNetwork;
  return Status(passing ? StatusCode::kBusy : StatusCode::kInvalidArgument,
                address.ToString() + ": " +
                    std::string(reply.ok() ? "its reply is malformed" : reply.status().message()));
}

Status Deliver(Nodes& nodes, std::span<const Surveyed> surveyed, const JoinToken& record) {
  KIWI_DCHECK(!record.reservations.empty(), "a bootstrap record names at least one disk");
  std::vector<Address> addresses;
  for (const Reservation& reservation : record.reservations) {
    const auto node = std::ranges::find_if(surveyed, [&reservation](const Surveyed& s) {
      return s.view && AddressOf(s.view->self) == reservation.address;
    });
    addresses.push_back(node == surveyed.end() ? reservation.address : node->address);
  }
  KIWI_RETURN_IF_ERROR(
      nodes.Call(addresses.front(), Adopt{record}).status().WithContext(addresses[0].ToString()));
  if (record.donor == raft::kNoNode) nodes.CallEach(std::span(addresses).subspan(1), Adopt{record});
  return {};
}

}  // namespace kiwi::identity
