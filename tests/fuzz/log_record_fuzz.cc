// Any bytes under any key of the Raft log decode or are refused, with the checksum right as well as
// wrong; and what was read is written and read back the same.
#include <cstdint>
#include <cstdlib>
#include <string>
#include <string_view>

#include "raft/core/types.h"
#include "raft/log/log_record.h"

namespace {

template <typename Record>
void Check(std::string_view key, std::string_view bytes) {
  // No fuzzer guesses a checksum.
  for (const std::string& value : {std::string(bytes), kiwi::raft::WrapRecord(key, bytes)}) {
    Record record{};
    if (!kiwi::raft::DecodeRecord(key, value, &record).ok()) continue;
    const std::string once = kiwi::raft::EncodeRecord(key, record);
    Record again{};
    if (!kiwi::raft::DecodeRecord(key, once, &again).ok()) std::abort();
    if (kiwi::raft::EncodeRecord(key, again) != once) std::abort();
  }
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const std::string_view bytes(reinterpret_cast<const char*>(data), size);
  Check<kiwi::raft::LogBase>(kiwi::raft::kBaseKey, bytes);
  Check<kiwi::raft::Membership>(kiwi::raft::kMembershipKey, bytes);
  Check<kiwi::raft::HardState>(kiwi::raft::kHardStateKey, bytes);
  Check<kiwi::raft::SnapshotMeta>(kiwi::raft::kSnapshotKey, bytes);
  Check<std::string>(kiwi::raft::kStateDirKey, bytes);
  Check<uint64_t>(kiwi::raft::kDiskIdKey, bytes);
  (void)kiwi::raft::DecodeEntry(kiwi::raft::EntryKey(size).view(), bytes);
  if (!bytes.empty()) (void)kiwi::raft::DecodeEntry(bytes.substr(0, 9), bytes);
  return 0;
}
