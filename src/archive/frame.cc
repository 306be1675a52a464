#include "archive/frame.h"

#include <utility>

#include "base/coding.h"
#include "datadir/small_file.h"
#include "raft/node/entry_codec.h"
#include "storage/crypt/sealed_files.h"

namespace kiwi::archive {
namespace {

constexpr datadir::SmallFileFormat kFrameFormat = {.name = "archive frame", .magic = "KIWI-LOG"};

storage::Binding FrameBinding(uint64_t cluster_id) {
  return {storage::FileRole::kArchiveFrame, cluster_id};
}

std::string EncodeHead(const FrameHead& head) {
  std::string out;
  PutFixed(&out, head.cluster_id);
  for (const uint64_t n : {head.previous_index, head.previous_term, head.previous_fingerprint,
                           head.last_index, head.last_term, head.last_fingerprint}) {
    PutVarint(&out, n);
  }
  return out;
}

bool GetHead(std::string_view* in, FrameHead* head) {
  return GetFixed(in, &head->cluster_id) && GetVarint(in, &head->previous_index) &&
         GetVarint(in, &head->previous_term) && GetVarint(in, &head->previous_fingerprint) &&
         GetVarint(in, &head->last_index) && GetVarint(in, &head->last_term) &&
         GetVarint(in, &head->last_fingerprint) && head->previous_index < head->last_index;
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
  constexpr uint64_t kWithoutTime =
      1;  // Membership changes, loss notices and empty entries have none.
  std::string_view in = entry.bytes();
  raft::Envelope envelope;
  if (entry.type != raft::EntryType::kNormal || !raft::ReadEnvelope(&in, &envelope).ok())
    return kWithoutTime;
  return envelope.time.now_ms == 0 ? kWithoutTime : static_cast<uint64_t>(envelope.time.now_ms);
}

Result<std::string> EncodeFrame(uint64_t cluster_id, raft::Term previous_term,
                                uint64_t previous_fingerprint, std::span<const raft::Entry> entries,
                                const Keys& keys) {
  const std::string head = EncodeHead({.cluster_id = cluster_id,
                                       .previous_index = entries.front().index - 1,
                                       .previous_term = previous_term,
                                       .previous_fingerprint = previous_fingerprint,
                                       .last_index = entries.back().index,
                                       .last_term = entries.back().term,
                                       .last_fingerprint = Fingerprint(entries.back())});
  std::string body = head;  // This copy authenticates the readable one.
  for (const raft::Entry& entry : entries) {
    PutVarint(&body, entry.term);
    PutFixed(&body, entry.type);
    PutLengthPrefixed(&body, entry.bytes());
  }
  KIWI_ASSIGN_OR_RETURN(body, storage::SealText(keys, FrameBinding(cluster_id), body));
  return kFrameFormat.Wrap(body.insert(0, head));
}

Result<Frame> ParseFrame(std::string_view bytes) {
  Frame frame;
  KIWI_ASSIGN_OR_RETURN(frame.body, kFrameFormat.Unwrap(bytes));
  if (!GetHead(&frame.body, &frame.head)) return kFrameFormat.Damaged();
  return frame;
}

Result<std::vector<raft::Entry>> DecodeEntries(const Frame& frame, const Keys& keys) {
  KIWI_ASSIGN_OR_RETURN(const std::string body,
                        storage::UnsealText(keys, FrameBinding(frame.head.cluster_id), frame.body));
  std::string_view in = body;
  FrameHead head;
  if (!GetHead(&in, &head) || head != frame.head) return kFrameFormat.Damaged();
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

}  // namespace kiwi::archive
