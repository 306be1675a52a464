// Remembers the IP addresses from which nodes with host names have authenticated, because DNS may
// give the old address of a node that has moved. A hint only adds an address to try: TLS and the
// handshake check the node that answers there. Hints expire, and are never stored.
//
// Two nodes that have both moved cannot reach each other at all. So a handshake also carries the
// hints for the sender's connected members.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>

#include "base/address.h"
#include "raft/transport/transport.h"

namespace kiwi::raft {

// Used only on the transport's loop. An `endpoint` is the "ip:port" at a connection's other end.
class AddressHints {
 public:
  struct Entry {
    std::string ip;
    bool preferred = false;  // The host name has led to an address that failed the handshake.
    bool observed = false;   // The node itself has connected from `ip`.
    int64_t expires_ms = 0;
  };

  // Returns the hint that a connection from `peer` gives, or nullopt if `peer` has no host name.
  static std::optional<AddressHint> HintFor(const PeerIdentity& peer, const std::string& endpoint);

  // Replaces the node's hint. Ignores a hint that is no IP address.
  void AddObserved(const AddressHint& hint) { Add(hint, /*observed=*/true); }
  // Adds the hints that `peer` has passed on. They replace no observed hint, because the peer's
  // connection may be dead. A node that has moved again connects to this one by itself.
  void AddRelayed(const PeerIdentity& peer);
  // Returns null if there is no hint. The entry is valid until the next change.
  const Entry* Find(const Address& node) const;
  // Notes that a handshake with `node` has failed at `endpoint`, which is tried last from now on.
  void NoteFailure(const Address& node, const std::string& endpoint);
  // Notes that another node has answered at `endpoint`. Drops the hint if it cannot do better.
  void NoteWrongNode(const Address& node, const std::string& endpoint);

 private:
  void Add(const AddressHint& hint, bool observed);

  std::map<uint64_t, Entry> entries_;  // by AddressHint::name
};

}  // namespace kiwi::raft
