#include "membership/checksum_exchange.h"

#include <optional>
#include <string>
#include <utility>

#include "base/fields.h"
#include "membership/service_kinds.h"

namespace kiwi::membership {

void ChecksumExchange::Broadcast(const ChecksumReport& report) {
  const std::string payload = Encode(report);
  for (const raft::PeerLinkStats& link : transport_->stats()) {
    (void)transport_->SendService(link.id, kChecksumKind, payload);
  }
}

void ChecksumExchange::OnMessage(raft::NodeId from, std::string_view payload) {
  std::optional<ChecksumReport> report = Decode<ChecksumReport>(payload);
  if (!report) return;
  MutexLock lock(mu_);
  reports_[from] = *std::move(report);
}

std::map<raft::NodeId, ChecksumReport> ChecksumExchange::TakeReports() {
  MutexLock lock(mu_);
  return std::exchange(reports_, {});
}

}  // namespace kiwi::membership
