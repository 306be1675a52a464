// What a node that joins says and is told, what it remembers of it, and how its last run ended: any bytes
// are one of these or are refused, with the checksum right as well as wrong; what was read is written and
// read back the same.
#include <cstdint>
#include <cstdlib>
#include <string>
#include <string_view>

#include "base/coding.h"
#include "base/crc32c.h"
#include "datadir/identity.h"
#include "datadir/unclean_shutdown_marker.h"
#include "membership/join_wire.h"

namespace {

using kiwi::datadir::DecodeIdentity;
using kiwi::datadir::DecodeShutdownMarker;
using kiwi::membership::DecodeInvitation;
using kiwi::membership::DecodeJoinAnswer;
using kiwi::membership::DecodeJoinRequest;

void FuzzFiles(const std::string& bytes) {
  if (const auto identity = DecodeIdentity(bytes); identity.ok()) {
    const auto again = DecodeIdentity(EncodeIdentity(*identity));
    if (!again.ok() || !(*again == *identity)) std::abort();
  }
  if (const auto mark = DecodeShutdownMarker(bytes); mark.ok()) {
    const auto again = DecodeShutdownMarker(EncodeShutdownMarker(*mark));
    if (!again.ok() || !(*again == *mark)) std::abort();
  }
}

void FuzzMessages(std::string_view bytes) {
  if (const auto request = DecodeJoinRequest(bytes); request.ok()) {
    const auto again = DecodeJoinRequest(kiwi::membership::EncodeJoinRequest(*request));
    if (!again.ok() || !(*again == *request)) std::abort();
  }
  if (const auto invitation = DecodeInvitation(bytes); invitation.ok()) {
    const auto again = DecodeInvitation(EncodeInvitation(*invitation));
    if (!again.ok() || !(again->as == invitation->as) || again->host != invitation->host) {
      std::abort();
    }
  }
  if (const auto answer = DecodeJoinAnswer(bytes); answer.ok()) {
    const std::string once = EncodeJoinAnswer(*answer);
    const auto again = DecodeJoinAnswer(once);
    if (!again.ok() || EncodeJoinAnswer(*again) != once) std::abort();
  }
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  std::string bytes(reinterpret_cast<const char*>(data), size);
  FuzzMessages(bytes);
  FuzzFiles(bytes);
  kiwi::PutFixed<uint32_t>(&bytes, kiwi::ExtendCrc32c(0, bytes));
  FuzzFiles(bytes);
  return 0;
}
