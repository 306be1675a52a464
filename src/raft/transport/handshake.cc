#include "raft/transport/handshake.h"

#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/rand.h>

#include "base/check.h"
#include "base/coding.h"
#include "base/hash.h"

namespace kiwi::raft {
namespace {

constexpr std::string_view kMagic = "KIWIPEER";

constexpr char kVersionAdvice[] =
    ". These versions of Kiwi cannot form one cluster; move the data through a backup, as "
    "docs/guides/operate.md describes";

Status BadHandshake(const char* what) { return {StatusCode::kCorruption, what}; }
Status Refused(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

std::string DrawNonce() {
  std::string nonce(Handshake::kNonceBytes, '\0');
  KIWI_CHECK(RAND_bytes(reinterpret_cast<unsigned char*>(nonce.data()),
                        static_cast<int>(nonce.size())) == 1,
             "cannot get random numbers from the operating system");
  return nonce;
}

}  // namespace

Handshake::Handshake(Side side, const std::vector<std::string>& secrets, NodeId listener)
    : side_(side),
      secrets_(secrets),
      secret_(side == Side::kDialer ? &secrets.front() : nullptr),
      wanted_(listener),
      awaited_(FrameType::kHello) {
  own_nonce() = DrawNonce();
}

std::string Handshake::Write(FrameType type, uint8_t kind, std::string_view content) {
  std::string payload;
  switch (type) {
    case FrameType::kHello:
      payload = kMagic;
      PutFixed<uint32_t>(&payload, kProtocolVersion);
      awaited_ = FrameType::kChallenge;
      return payload + own_nonce();
    case FrameType::kChallenge:
      awaited_ = FrameType::kProof;
      return own_nonce();
    case FrameType::kProof:
      awaited_ = side_ == Side::kDialer ? FrameType::kProof : FrameType::kIdentity;
      break;
    default:
      awaited_ = FrameType::kWelcome;
  }
  if (secret_ == nullptr) return payload;  // Reveal nothing to an unauthenticated dialer.
  payload = content;
  return payload + Mac(*secret_, side_, type, kind, wanted_, content);
}

Result<std::string_view> Handshake::Read(const Frame& frame) {
  const bool refuses = side_ == Side::kDialer && frame.type == FrameType::kRefuse;
  if (refuses && awaited_ != FrameType::kWelcome) return ReadRefusal(frame);
  if (frame.type != awaited_ && !refuses)
    return BadHandshake("a frame out of turn in the handshake");
  if (frame.type == FrameType::kHello) {
    KIWI_RETURN_IF_ERROR(ReadHello(frame.payload));
    return std::string_view();
  }
  if (frame.type == FrameType::kChallenge) {
    KIWI_RETURN_IF_ERROR(ReadNonce(frame.payload));
    return std::string_view();
  }
  return ReadProven(frame);
}

Status Handshake::ReadHello(std::string_view payload) {
  uint32_t version = 0;
  if (!payload.starts_with(kMagic)) return BadHandshake("not a handshake of Kiwi");
  payload.remove_prefix(kMagic.size());
  if (!GetFixed(&payload, &version)) return BadHandshake("a handshake is cut short");
  if (version == kProtocolVersion) return ReadNonce(payload);
  return {StatusCode::kSerialization, "the peer speaks protocol version " +
                                          std::to_string(version) + "; this node speaks version " +
                                          std::to_string(kProtocolVersion) + kVersionAdvice};
}

Status Handshake::ReadNonce(std::string_view payload) {
  if (payload.size() != kNonceBytes) return BadHandshake("a handshake does not decode");
  other_nonce() = payload;
  return {};
}

Result<std::string_view> Handshake::ReadProven(const Frame& frame) {
  if (frame.payload.size() < kMacBytes) return BadHandshake("a handshake does not decode");
  const std::string_view content = frame.payload.substr(0, frame.payload.size() - kMacBytes);
  const std::string_view mac = frame.payload.substr(content.size());
  const Side writer = side_ == Side::kDialer ? Side::kListener : Side::kDialer;
  if (secret_ != nullptr) {
    if (SameSecret(mac, Mac(*secret_, writer, frame.type, frame.kind, wanted_, content)))
      return content;
    return Refused("the peer has another raft.secret");
  }
  // Try every combination of secret and node id without stopping at a match, so that timing reveals
  // nothing.
  const NodeId self = wanted_;
  for (const std::string& secret : secrets_) {
    for (const NodeId wanted : {self, kNoNode}) {
      if (!SameSecret(mac, Mac(secret, writer, frame.type, frame.kind, wanted, content))) continue;
      secret_ = &secret;
      wanted_ = wanted;
    }
  }
  if (secret_ != nullptr) return content;
  return Refused("the peer has another raft.secret, or wants to reach another node than " +
                 std::to_string(self));
}

// Handles a refusal that arrives before the listener's proof. It is unauthenticated and carries no
// reason text.
Status Handshake::ReadRefusal(const Frame& frame) const {
  if (frame.kind == static_cast<uint8_t>(Refusal::kVersion)) {
    return {StatusCode::kSerialization, "the peer speaks another version of the protocol than " +
                                            std::to_string(kProtocolVersion) + kVersionAdvice};
  }
  const std::string whom = wanted_ == kNoNode ? "" : ", or is not node " + std::to_string(wanted_);
  return Refused("the peer has another raft.secret" + whom);
}

std::string Handshake::Mac(const std::string& secret, Side writer, FrameType type, uint8_t kind,
                           NodeId wanted, std::string_view content) const {
  std::string text(kMagic);
  PutFixed<uint32_t>(&text, kProtocolVersion);
  PutFixed(&text, static_cast<uint8_t>(writer));
  PutFixed(&text, static_cast<uint8_t>(type));
  PutFixed(&text, kind);
  text += nonces_[0];
  text += nonces_[1];
  PutFixed<uint64_t>(&text, wanted);
  text += content;
  std::string mac(kMacBytes, '\0');
  const unsigned char* const made =
      HMAC(EVP_sha256(), secret.data(), static_cast<int>(secret.size()),
           reinterpret_cast<const unsigned char*>(text.data()), text.size(),
           reinterpret_cast<unsigned char*>(mac.data()), nullptr);
  KIWI_CHECK(made != nullptr, "OpenSSL computes no HMAC-SHA256");
  return mac;
}

}  // namespace kiwi::raft
