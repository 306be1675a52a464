// Fetches and holds the master keys. The word "none" is a pseudo-key that stands for unencrypted
// data, so turning encryption on or off is an ordinary key rotation.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/mutex.h"
#include "base/status.h"
#include "storage/crypt/cipher.h"

namespace kiwi::storage {

// --- fetching keys ---

inline constexpr size_t kKeyTextBytesMax = 64 << 10;

// Where the master keys come from: a file, or a command that asks a key management service. At most
// one of `file` and `command` may be set.
struct KeySource {
  std::string file = {};
  std::string command = {};  // Run by /bin/sh. Must print the keys and exit with 0.
  int64_t timeout_ms = 10'000;

  bool empty() const { return file.empty() && command.empty(); }
  // Describes the source for error messages. Does not show the command, which may contain
  // credentials.
  std::string Describe() const;
  // Returns the key text. Waits at most timeout_ms for a command or a pipe, and gives up soon after
  // another thread sets *cancelled. All errors are kConfig.
  Result<std::string> Fetch(const std::atomic<bool>* cancelled = nullptr) const;
};

// --- the keyring ---

struct ListedKey {
  MasterKey key;
  std::string_view word;  // Points into the parsed text.
};
// Parses keys that are separated by white space. A '#' begins a comment. Errors are kConfig.
Result<std::vector<ListedKey>> ListKeys(std::string_view text);

// The master keys of a process. The first key encrypts new data, and any of the keys can be used to
// decrypt. Thread-safe.
class Keyring {
 public:
  // Returns a keyring without encryption: its only key is "none".
  static std::shared_ptr<Keyring> Plain();
  // Parses the text of a key file, which must have at least one key.
  static Result<std::shared_ptr<Keyring>> Parse(std::string_view text);
  // Fetches and parses the keys without syncing the key file. Use these keys only to decrypt,
  // because a crash could still lose them. See KeySource::Fetch for `cancelled`.
  static Result<std::shared_ptr<Keyring>> Peek(const KeySource& source,
                                               const std::atomic<bool>* cancelled);
  // Fetches the keys and syncs their file, because encrypted data is only as durable as its key.
  // Returns Plain() for an empty source.
  static Result<std::shared_ptr<Keyring>> Load(const KeySource& source);

  const KeySource& source() const { return source_; }
  // current() and allows_plain() take no lock.
  KeyId current() const { return current_.load(); }
  bool allows_plain() const { return allows_plain_.load(); }
  // Returns the ids of all keys, the current one first.
  std::vector<KeyId> ids() const KIWI_EXCLUDES(mu_);

  // Returns kConfig, with advice for the operator, unless the keyring has all of these keys.
  Status CheckHas(const std::vector<KeyId>& needed) const;
  // Replaces the keys with those of `other`, but retains the old keys whose ids are in `kept`.
  // Existing sealers and unwrapped data keys remain valid. Calls must not overlap.
  void Replace(const Keyring& other, const std::vector<KeyId>& kept = {}) KIWI_EXCLUDES(mu_);

  // Returns a sealer that uses the current master key, or null if the current key is "none".
  Result<std::unique_ptr<Sealer>> NewSealer() const KIWI_EXCLUDES(mu_);
  // Decrypts a Sealer::wrapped_key(), and returns the data key. Returns kConfig if its master key
  // is missing, and kCorruption if the bytes were changed.
  Result<SecretKey> Unwrap(std::string_view wrapped) const KIWI_EXCLUDES(mu_);

 private:
  Keyring() = default;
  std::vector<MasterKey> keys() const KIWI_EXCLUDES(mu_);
  void SetKeys(std::vector<MasterKey> keys) KIWI_EXCLUDES(mu_);
  Status Missing(KeyId id) const;

  KeySource source_;  // constant after Load
  std::atomic<KeyId> current_{kNoKey};
  std::atomic<bool> allows_plain_{true};
  mutable Mutex mu_;
  std::vector<MasterKey> keys_ KIWI_GUARDED_BY(mu_) = {MasterKey()};
};

}  // namespace kiwi::storage
