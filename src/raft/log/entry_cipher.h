// Encrypts the payloads of entries on their way to the log's engine (docs/formats.md, "Encrypted
// entries"). An encrypted entry has the type kSealedEntry and carries its wrapped data key, so
// engines store, check and copy it like any other. Its authentication tag binds it to its index,
// term and type, and to the disk id of its log.
#pragma once

#include <cstdint>
#include <memory>
#include <span>
#include <string>

#include "base/status.h"
#include "raft/core/types.h"
#include "storage/crypt/keyring.h"

namespace kiwi::raft {

// Not thread-safe.
class EntrySealer {
 public:
  // `keys` must outlive the sealer.
  explicit EntrySealer(const storage::Keyring* keys) : keys_(*keys) {}

  // Replaces each entry by its encrypted form. Does nothing if the current master key is "none" (no
  // encryption).
  Status Seal(uint64_t disk_id, std::span<Entry> entries);

 private:
  Status RenewDataKey();

  const storage::Keyring& keys_;
  std::unique_ptr<storage::Sealer> sealer_;  // null while the current key is "none"
  uint64_t sealed_bytes_ = 0;                // under the current data key
};

// Not thread-safe. Caches the last data key, so use one object for a run of entries.
class EntryUnsealer {
 public:
  // `keys` must outlive the unsealer.
  explicit EntryUnsealer(const storage::Keyring* keys) : keys_(*keys) {}

  // Replaces a stored entry by its plain form. Returns kConfig if its master key is missing.
  // Returns kCorruption if it was altered, or if it is not encrypted and the keyring lacks "none".
  Status Unseal(uint64_t disk_id, Entry* entry);

 private:
  Status UnsealPayload(uint64_t disk_id, Entry* entry);

  const storage::Keyring& keys_;
  std::string wrapped_key_;  // the data key of unsealer_, in wrapped form
  std::unique_ptr<storage::Unsealer> unsealer_;
};

}  // namespace kiwi::raft
