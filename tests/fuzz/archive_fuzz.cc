// Any bytes are a frame or a manifest of an archive, or are refused. What was read is written and
// read back the same.
#include <cstdint>
#include <cstdlib>
#include <string>
#include <string_view>

#include "backup/frame.h"
#include "backup/manifest.h"
#include "base/coding.h"
#include "base/hash.h"

namespace {

namespace backup = kiwi::backup;

void FuzzManifest(std::string_view bytes) {
  const auto manifest = backup::DecodeManifest(bytes);
  if (!manifest.ok()) return;
  const auto again = backup::DecodeManifest(backup::EncodeManifest(*manifest));
  if (!again.ok() || *again != *manifest) std::abort();
  for (const backup::Gap& gap : manifest->Gaps()) {
    if (gap.first > gap.last) std::abort();
  }
}

void FuzzFrame(std::string_view bytes) {
  const backup::Keys keys = kiwi::storage::Keyring::Plain();
  const auto frame = backup::ParseFrame(bytes);
  if (!frame.ok()) return;
  const auto entries = backup::DecodeEntries(*frame, keys);
  if (!entries.ok()) return;
  const backup::FrameHead& head = frame->head;
  if (entries->size() != head.last_index - head.previous_index) std::abort();
  const std::string again = backup::EncodeFrame(head.generation, head.previous_term,
                                                head.previous_fingerprint, *entries, keys)
                                .value();
  if (backup::ParseFrame(again).value().head != head) std::abort();
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  std::string bytes(reinterpret_cast<const char*>(data), size);
  FuzzManifest(bytes);
  FuzzFrame(bytes);
  // The corpus has no checksums, so that mutations reach the decoders.
  kiwi::PutFixed<uint32_t>(&bytes, kiwi::ExtendCrc32c(0, bytes));
  FuzzManifest(bytes);
  FuzzFrame(bytes);
  return 0;
}
