#include "backup/frame.h"

#include <utility>

#include "base/coding.h"
#include "base/fields.h"
#include "datadir/small_file.h"
#include "raft/node/entry_codec.h"
#include "storage/crypt/sealed_files.h"

namespace kiwi::backup {
namespace {

constexpr datadir::SmallFileFormat kFrameFormat = {
    .name = "archive frame", .magic = "KIWI-LOG", .version = 2};

storage::Binding FrameBinding(uint64_t generation) {
  return {storage::FileRole::kArchiveFrame, generation};
}

bool GetEntry(std::string_view* in, raft::Entry* entry) {
  std::string_view payload;
  if (!GetVarint(in, &entry->term) || !GetFixed(in, &entry->type) ||
      entry->type > raft::EntryType::kConfChange || !GetLengthPrefixed(in, &payload)) {
    return false;
  }
  if (!payload.empty()) entry->data = std::make_shared<const std::string>(payload);
  return true;
}

}  // namespace

uint64_t Fingerprint(const raft::Entry& entry) {
  // Membership changes and empty entries have no time.
  constexpr uint64_t kWithoutTime = 1;
  std::string_view in = entry.bytes();
  raft::Envelope envelope;
  if (entry.type != raft::EntryType::kNormal || !raft::ReadEnvelope(&in, &envelope).ok())
    return kWithoutTime;
  return envelope.time.now_ms == 0 ? kWithoutTime : static_cast<uint64_t>(envelope.time.now_ms);
}

Result<std::string> EncodeFrame(uint64_t generation, raft::Term previous_term,
                                uint64_t previous_fingerprint, std::span<const raft::Entry> entries,
                                const Keys& keys) {
  const std::string head = Encode(FrameHead{.generation = generation,
                                            .previous_index = entries.front().index - 1,
                                            .previous_term = previous_term,
                                            .previous_fingerprint = previous_fingerprint,
                                            .last_index = entries.back().index,
                                            .last_term = entries.back().term,
                                            .last_fingerprint = Fingerprint(entries.back())});
  // Start the body with a copy of the head. The body gets encrypted, so the copy reveals tampering
  // with the plaintext head.
  std::string body = head;
  for (const raft::Entry& entry : entries) {
    PutVarint(&body, entry.term);
    PutFixed(&body, entry.type);
    PutLengthPrefixed(&body, entry.bytes());
  }
  KIWI_ASSIGN_OR_RETURN(body, storage::SealText(keys, FrameBinding(generation), body));
  return kFrameFormat.Wrap(body.insert(0, head));
}

Result<Frame> ParseFrame(std::string_view bytes) {
  Frame frame;
  KIWI_ASSIGN_OR_RETURN(frame.body, kFrameFormat.Unwrap(bytes));
  if (!Get(&frame.body, &frame.head)) return kFrameFormat.Damaged();
  return frame;
}

Result<std::vector<raft::Entry>> DecodeEntries(const Frame& frame, const Keys& keys) {
  KIWI_ASSIGN_OR_RETURN(const std::string body,
                        storage::UnsealText(keys, FrameBinding(frame.head.generation), frame.body));
  std::string_view in = body;
  FrameHead head;
  if (!Get(&in, &head) || head != frame.head) return kFrameFormat.Damaged();
  std::vector<raft::Entry> entries;
  for (raft::LogIndex index = head.previous_index; index < head.last_index;) {
    raft::Entry& entry = entries.emplace_back();
    entry.index = ++index;
    if (!GetEntry(&in, &entry)) return kFrameFormat.Damaged();
  }
  if (!in.empty() || entries.back().term != head.last_term ||
      Fingerprint(entries.back()) != head.last_fingerprint) {
    return kFrameFormat.Damaged();
  }
  return entries;
}

}  // namespace kiwi::backup
