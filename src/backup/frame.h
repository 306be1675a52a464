// An archive frame holds consecutive committed entries (docs/formats.md). The node that serves a
// frame encrypts the entries with its current key. The FrameHead stays unencrypted, so the archiver
// needs no key to check that frames are consecutive.
#pragma once

#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/status.h"
#include "raft/core/types.h"
#include "storage/crypt/keyring.h"

namespace kiwi::backup {

using Keys = std::shared_ptr<const storage::Keyring>;

// Returns the entry's timestamp as a fingerprint that is safe to store unencrypted. The fingerprint
// tells apart two different entries with the same index and term, which can occur after all of a
// cluster's disks were rolled back.
uint64_t Fingerprint(const raft::Entry& entry);
inline constexpr uint64_t kUnknownFingerprint = 0;

struct FrameHead {
  uint64_t generation = 0;
  raft::LogIndex previous_index = 0;  // The frame begins after this entry.
  raft::Term previous_term = 0;
  // The fingerprint of entry `previous_index`; unknown if that entry has been compacted.
  uint64_t previous_fingerprint = kUnknownFingerprint;
  raft::LogIndex last_index = 0;
  raft::Term last_term = 0;
  uint64_t last_fingerprint = kUnknownFingerprint;

  bool Valid() const { return previous_index < last_index; }
  static auto Fields(auto& h) {
    return std::tie(h.generation, h.previous_index, h.previous_term, h.previous_fingerprint,
                    h.last_index, h.last_term, h.last_fingerprint);
  }
  bool operator==(const FrameHead&) const = default;
};

struct Frame {
  FrameHead head;
  std::string_view body;  // Points into the parsed bytes, and may be encrypted.
};

// `entries` must be consecutive, and not empty.
Result<std::string> EncodeFrame(uint64_t generation, raft::Term previous_term,
                                uint64_t previous_fingerprint, std::span<const raft::Entry> entries,
                                const Keys& keys);
// Parses a frame and verifies its checksum. Returns kCorruption if the frame is damaged, and
// kSerialization if it has another release's format.
Result<Frame> ParseFrame(std::string_view bytes);
// Decrypts and decodes the frame's entries; there is always at least one. Returns kConfig if the
// encryption key is missing, and kCorruption if the frame was altered.
Result<std::vector<raft::Entry>> DecodeEntries(const Frame& frame, const Keys& keys);

}  // namespace kiwi::backup
