// Handshake between nodes (docs/formats.md, "Handshake"). Both sides prove that they know the
// cluster's secret before they identify themselves. The secret is never sent, and an
// unauthenticated client learns only that Kiwi listens here.
//
// A proof is an HMAC-SHA256 keyed with the secret. It covers the sender's Side, the frame type,
// both nonces, the id of the requested node, and the frame's content. So a proof cannot be
// reflected to its writer, replayed on another connection, or relayed to another node.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "raft/core/types.h"
#include "raft/transport/frame.h"

namespace kiwi::raft {

// Why a handshake was refused. Only the reasons that the other side must react to have their own
// code. Sent as Frame::kind.
enum class Refusal : uint8_t {
  kOther = 0,
  kVersion = 1,   // the two sides use different protocol versions
  kNoMember = 2,  // the cluster has removed the node, or has replaced its disk
  kNotYet = 3,    // the listener has yet to join the cluster, or to learn of the dialer
};

// Creates and checks the handshake frames for one end of a connection. No I/O; not thread-safe.
class Handshake {
 public:
  enum class Side : uint8_t { kDialer = 0, kListener = 1 };
  static constexpr size_t kNonceBytes = 32;
  static constexpr size_t kMacBytes = 32;

  // A dialer uses the first of `secrets`; a listener accepts any of them. The list must not be
  // empty, and must outlive this object. `listener` is the id of the listening node, or kNoNode to
  // accept any node at the address.
  Handshake(Side side, const std::vector<std::string>& secrets, NodeId listener);

  // Returns the payload of this side's next frame.
  std::string Write(FrameType type, uint8_t kind = 0, std::string_view content = {});
  // Returns the content of the other side's next frame. Fails with kInvalidArgument for a wrong
  // proof or a refusal, with kSerialization for another protocol version, and with kCorruption for
  // a malformed or unexpected frame.
  Result<std::string_view> Read(const Frame& frame);

  // Returns the id of the node that the dialer wants to reach, or kNoNode if any node will do.
  // Valid once the dialer has authenticated.
  NodeId wanted() const { return wanted_; }
  // For the listener: returns true once the dialer has proven that it knows a secret.
  bool dialer_proven() const { return secret_ != nullptr; }

 private:
  std::string Mac(const std::string& secret, Side writer, FrameType type, uint8_t kind,
                  NodeId wanted, std::string_view content) const;
  Status ReadHello(std::string_view payload);
  Status ReadNonce(std::string_view payload);
  Result<std::string_view> ReadProven(const Frame& frame);
  Status ReadRefusal(const Frame& frame) const;
  std::string& own_nonce() { return nonces_[static_cast<size_t>(side_)]; }
  std::string& other_nonce() { return nonces_[1 - static_cast<size_t>(side_)]; }

  const Side side_;
  const std::vector<std::string>& secrets_;
  // the secret in use; null until the dialer has authenticated
  const std::string* secret_ = nullptr;
  NodeId wanted_;
  FrameType awaited_;
  std::string nonces_[2];
};

}  // namespace kiwi::raft
