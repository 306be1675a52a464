// Encrypts entry payloads before they reach the log's storage engine (docs/formats.md, "Encrypted
// entries"). An encrypted entry has the type kSealedEntry and carries its wrapped data key, so
// engines can store, check and copy it like any other entry. The authentication tag binds the
// payload to the entry's index, term and type, and to the log's disk id.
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
  uint64_t sealed_bytes_ = 0;                // bytes encrypted with the current data key
};

// Not thread-safe. Caches the last data key, so use one object for a run of entries.
class EntryUnsealer {
 public:
  // `keys` must outlive the unsealer.
  explicit EntryUnsealer(const storage::Keyring* keys) : keys_(*keys) {}

  // Replaces a stored entry with its plaintext. Returns kConfig if the entry's master key is not in
  // the keyring. Returns kCorruption if the entry was altered, or if it is unencrypted and the
  // keyring does not allow that (has no key "none").
  Status Unseal(uint64_t disk_id, Entry* entry);

 private:
  Status UnsealPayload(uint64_t disk_id, Entry* entry);

  const storage::Keyring& keys_;
  std::string wrapped_key_;  // the data key of unsealer_, in wrapped form
  std::unique_ptr<storage::Unsealer> unsealer_;
};

}  // namespace kiwi::raft
