// Any bytes between nodes are a message (a membership, a change of one) or are refused, with the
// checksum right as well as wrong; and what was read is written and read back the same.
#include <cstdint>
#include <cstdlib>
#include <string>
#include <string_view>

#include "base/coding.h"
#include "base/fields.h"
#include "base/hash.h"
#include "raft/core/message.h"

namespace {

using kiwi::Checksum64;
using kiwi::PutFixed;

std::string Encoded(const kiwi::raft::Message& message) {
  std::string out;
  kiwi::raft::EncodeMessage(message, &out);
  return out;
}

void FuzzMessage(std::string_view bytes) {
  const auto message = kiwi::raft::DecodeMessage(bytes);
  if (!message.ok()) return;
  const std::string once = Encoded(*message);
  const auto again = kiwi::raft::DecodeMessage(once);
  if (!again.ok() || Encoded(*again) != once) std::abort();
}

void FuzzMembership(std::string_view bytes) {
  if (const auto change = kiwi::raft::DecodeConfChange(bytes); change.ok()) {
    const auto again = kiwi::raft::DecodeConfChange(kiwi::raft::EncodeConfChange(*change));
    if (!again.ok() || !(*again == *change)) std::abort();
  }
  const auto membership = kiwi::Decode<kiwi::raft::Membership>(bytes);
  if (membership && kiwi::Decode<kiwi::raft::Membership>(kiwi::Encode(*membership)) != membership)
    std::abort();
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const std::string_view bytes(reinterpret_cast<const char*>(data), size);
  FuzzMessage(bytes);
  FuzzMembership(bytes);
  // The same as a peer with a sound checksum would send it: no fuzzer guesses one.
  std::string sound(bytes);
  PutFixed<uint64_t>(&sound, Checksum64(bytes));
  FuzzMessage(sound);
  FuzzMembership(sound);
  return 0;
}
