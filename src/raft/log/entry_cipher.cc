#include "raft/log/entry_cipher.h"

#include <spdlog/fmt/fmt.h>

#include <array>
#include <utility>

#include "base/coding.h"
#include "raft/log/log_record.h"

namespace kiwi::raft {
namespace {

// A data key is replaced after 64 GiB, far below the limits of AES-GCM.
constexpr uint64_t kBytesPerDataKey = uint64_t{1} << 36;
// An encrypted payload begins with the entry's original type, the wrapped data key and the nonce
// (Sealer::next_number).
constexpr size_t kSealedHeadBytes = 1 + storage::kWrappedKeyBytes + sizeof(uint64_t);

// The AES-GCM associated data of an entry. It makes decryption fail if the entry is moved to
// another index, term or log.
class EntryPosition {
 public:
  EntryPosition(uint64_t disk_id, const Entry& entry, EntryType type)
      : words_{disk_id, entry.index, entry.term, static_cast<uint64_t>(type)} {}
  std::string_view view() const {
    return {reinterpret_cast<const char*>(words_.data()), sizeof(words_)};
  }

 private:
  std::array<uint64_t, 4> words_;
};

}  // namespace

Status EntrySealer::RenewDataKey() {
  const storage::KeyId used = sealer_ != nullptr ? sealer_->master_id() : storage::kNoKey;
  if (used == keys_.current() && sealed_bytes_ < kBytesPerDataKey) return {};
  KIWI_ASSIGN_OR_RETURN(sealer_, keys_.NewSealer());
  sealed_bytes_ = 0;
  return {};
}

Status EntrySealer::Seal(uint64_t disk_id, std::span<Entry> entries) {
  KIWI_RETURN_IF_ERROR(RenewDataKey());
  if (sealer_ == nullptr) return {};
  for (Entry& entry : entries) {
    std::string sealed;
    sealed.reserve(kSealedHeadBytes + entry.bytes().size() + storage::kTagBytes);
    PutFixed(&sealed, entry.type);
    sealed += sealer_->wrapped_key();
    PutFixed(&sealed, sealer_->next_number());
    KIWI_RETURN_IF_ERROR(
        sealer_->Seal(EntryPosition(disk_id, entry, entry.type).view(), entry.bytes(), &sealed));
    sealed_bytes_ += sealed.size();
    entry.type = kSealedEntry;
    entry.data = std::make_shared<const std::string>(std::move(sealed));
  }
  return {};
}

Status EntryUnsealer::Unseal(uint64_t disk_id, Entry* entry) {
  if (entry->type != kSealedEntry) {
    if (keys_.allows_plain()) return {};
    return CorruptLog(fmt::format("entry {} is not encrypted: it was replaced", entry->index));
  }
  const Status status = UnsealPayload(disk_id, entry);
  return status.ok() ? status : status.WithContext(fmt::format("raft log: entry {}", entry->index));
}

Status EntryUnsealer::UnsealPayload(uint64_t disk_id, Entry* entry) {
  std::string_view in = entry->bytes();
  if (in.size() < kSealedHeadBytes) return {StatusCode::kCorruption, "it is cut short"};
  const auto type = static_cast<EntryType>(in.front());
  if (const std::string_view wrapped = in.substr(1, storage::kWrappedKeyBytes);
      wrapped != wrapped_key_) {
    KIWI_ASSIGN_OR_RETURN(const storage::SecretKey key, keys_.Unwrap(wrapped));
    KIWI_ASSIGN_OR_RETURN(unsealer_, storage::Unsealer::Create(key));
    wrapped_key_ = wrapped;
  }
  in.remove_prefix(1 + storage::kWrappedKeyBytes);
  uint64_t number = 0;
  GetFixed(&in, &number);
  std::string plain;
  KIWI_RETURN_IF_ERROR(
      unsealer_->Unseal(number, EntryPosition(disk_id, *entry, type).view(), in, &plain));
  entry->type = type;
  entry->data = plain.empty() ? nullptr : std::make_shared<const std::string>(std::move(plain));
  return {};
}

}  // namespace kiwi::raft
