// Wraps OpenSSL's primitives for encryption at rest (docs/decisions/057). A master key wraps data
// keys with AES-256-KW (RFC 3394). A data key encrypts records with AES-256-GCM.
//
// A nonce is never reused with the same key. Only a Sealer encrypts; each Sealer generates its own
// random data key, and uses a record counter as the nonce. A data key that was read from the disk
// is used only to decrypt.
#pragma once

#include <array>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"

struct evp_cipher_ctx_st;

namespace kiwi::storage {

// Identifies a master key without revealing it. The id is the first 8 bytes of the SHA-256 hash of
// the key written in lower-case hex.
using KeyId = uint64_t;
// The id of the pseudo-key "none", which stands for unencrypted data.
inline constexpr KeyId kNoKey = 0;

// Returns 16 hexadecimal digits, or "none".
std::string KeyName(KeyId id);
// Returns the KeyName of each id, separated by commas.
std::string KeyNames(const std::vector<KeyId>& ids);

inline constexpr size_t kTagBytes = 16;
// A wrapped key consists of the master key's id and the encrypted data key.
inline constexpr size_t kWrappedKeyBytes = sizeof(KeyId) + 40;

// Holds a key of 256 bits, and erases it on destruction.
struct SecretKey {
  SecretKey() = default;
  SecretKey(const SecretKey&) = default;
  SecretKey& operator=(const SecretKey&) = default;
  ~SecretKey();

  std::array<unsigned char, 32> bytes{};
};

struct MasterKey {
  // Parses 64 hexadecimal digits. Returns kConfig for any other input. The error message does not
  // quote the input, because it is secret.
  static Result<MasterKey> Parse(std::string_view hex);
  // Returns a key that exists only in this process, and has no id. Returns kIo if OpenSSL fails.
  static Result<MasterKey> Random();
  // Decrypts and returns the data key in `wrapped`. Returns kCorruption if `wrapped` was altered.
  Result<SecretKey> Unwrap(std::string_view wrapped) const;

  KeyId id = kNoKey;
  SecretKey secret;
};

struct FreeCipherContext {
  void operator()(evp_cipher_ctx_st* context) const;
};
using CipherContext = std::unique_ptr<evp_cipher_ctx_st, FreeCipherContext>;

// Encrypts records under a fresh data key. Not thread-safe.
class Sealer {
 public:
  // Returns kIo if OpenSSL fails.
  static Result<std::unique_ptr<Sealer>> Create(const MasterKey& master);

  KeyId master_id() const { return master_id_; }
  // To decrypt a record, a reader needs wrapped_key() and the record's number, which is the value
  // of next_number() before the record was sealed.
  std::string_view wrapped_key() const { return wrapped_key_; }
  uint64_t next_number() const { return next_number_; }

  // Appends the ciphertext and its tag to `out`. The tag also covers `associated`, which is not
  // stored. Every call increments next_number(), even if it fails.
  Status Seal(std::string_view associated, std::string_view plain, std::string* out);

 private:
  Sealer() = default;

  KeyId master_id_ = kNoKey;
  std::string wrapped_key_;
  CipherContext context_;
  uint64_t next_number_ = 0;
};

// Decrypts the records of one Sealer, in any order. Not thread-safe.
class Unsealer {
 public:
  static Result<std::unique_ptr<Unsealer>> Create(const SecretKey& data_key);

  // Decrypts a record into `plain`, replacing its contents. If `number`, `associated` and `sealed`
  // do not all come from the same call to Seal, returns kCorruption and empties `plain`.
  Status Unseal(uint64_t number, std::string_view associated, std::string_view sealed,
                std::string* plain);

 private:
  Unsealer() = default;

  CipherContext context_;
};

}  // namespace kiwi::storage
