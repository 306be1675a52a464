#include "raft/transport/address_hints.h"

#include <string_view>

#include "base/clock.h"
#include "base/hash.h"
#include "net/resolver.h"

namespace kiwi::raft {
namespace {

constexpr int64_t kHintLifetimeMs = 600'000;  // Longer than usual DNS caches keep an address.
constexpr size_t kHintsMax = 4096;

int64_t HintClockMs() { return SystemClock().MonotonicNs() / 1'000'000; }

uint64_t HintName(const Address& node) { return Checksum64(node.ToString()); }

// Returns an empty string for an unknown endpoint.
std::string IpOfEndpoint(const std::string& endpoint) {
  constexpr std::string_view kMappedIpv4 = "::ffff:";
  const Result<Address> address = ParseAddress(endpoint);
  if (!address.ok()) return {};
  return address->host.substr(address->host.starts_with(kMappedIpv4) ? kMappedIpv4.size() : 0);
}

}  // namespace

std::optional<AddressHint> AddressHints::HintFor(const PeerIdentity& peer,
                                                 const std::string& endpoint) {
  if (peer.host.empty() || net::ParseSocketAddress(peer.host, 0)) return std::nullopt;
  return AddressHint{HintName({peer.host, peer.port}), IpOfEndpoint(endpoint)};
}

void AddressHints::AddRelayed(const PeerIdentity& peer) {
  for (const AddressHint& hint : peer.hints) Add(hint, /*observed=*/false);
}

void AddressHints::Add(const AddressHint& hint, bool observed) {
  if (!net::ParseSocketAddress(hint.ip, 0)) return;
  if (entries_.size() >= kHintsMax) entries_.clear();
  Entry& entry = entries_[hint.name];
  if (!observed && entry.observed && entry.expires_ms >= HintClockMs()) return;
  if (entry.ip != hint.ip) entry = {.ip = hint.ip};
  entry.observed = observed;
  entry.expires_ms = HintClockMs() + kHintLifetimeMs;
}

const AddressHints::Entry* AddressHints::Find(const Address& node) const {
  const auto found = entries_.find(HintName(node));
  if (found == entries_.end() || found->second.expires_ms < HintClockMs()) return nullptr;
  return &found->second;
}

void AddressHints::NoteFailure(const Address& node, const std::string& endpoint) {
  if (const auto found = entries_.find(HintName(node)); found != entries_.end())
    found->second.preferred = found->second.ip != IpOfEndpoint(endpoint);
}

void AddressHints::NoteWrongNode(const Address& node, const std::string& endpoint) {
  const Entry* const entry = Find(node);
  if (entry != nullptr && (entry->preferred || entry->ip == IpOfEndpoint(endpoint)))
    entries_.erase(HintName(node));
  NoteFailure(node, endpoint);
}

}  // namespace kiwi::raft
