#include "storage/crypt/cipher.h"

#include <openssl/crypto.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/rand.h>
#include <openssl/sha.h>
#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cctype>
#include <cstring>

#include "base/coding.h"

namespace kiwi::storage {

std::string KeyName(KeyId id) { return id == kNoKey ? "none" : fmt::format("{:016x}", id); }

std::string KeyNames(const std::vector<KeyId>& ids) {
  std::string names;
  for (const KeyId id : ids) names += (names.empty() ? "" : ",") + KeyName(id);
  return names;
}

namespace {

constexpr size_t kUpdateBytesMax = size_t{1} << 30;  // OpenSSL takes sizes as int.
constexpr size_t kEncryptedKeyBytes = kWrappedKeyBytes - sizeof(KeyId);

enum Direction : int { kKeep = -1, kDecrypt = 0, kEncrypt = 1 };

const unsigned char* Unsigned(const char* bytes) {
  return reinterpret_cast<const unsigned char*>(bytes);
}
unsigned char* Unsigned(char* bytes) { return reinterpret_cast<unsigned char*>(bytes); }

// Returns an error status. Also clears OpenSSL's per-thread error queue, so that the next TLS call
// on this thread does not see a stale error.
Status CipherError(StatusCode code, const char* message) {
  ERR_clear_error();
  return {code, message};
}
Status LibraryFailed() { return CipherError(StatusCode::kIo, "OpenSSL cannot set up or run AES"); }

Result<CipherContext> NewContext(const EVP_CIPHER* cipher, const SecretKey& key,
                                 Direction direction) {
  CipherContext context(EVP_CIPHER_CTX_new());
  if (context == nullptr) return LibraryFailed();
  EVP_CIPHER_CTX_set_flags(context.get(), EVP_CIPHER_CTX_FLAG_WRAP_ALLOW);
  if (EVP_CipherInit_ex(context.get(), cipher, nullptr, key.bytes.data(), nullptr, direction) != 1)
    return LibraryFailed();
  return context;
}

// Passes `in` through the cipher. If `out` is null, `in` is treated as associated data.
bool UpdateCipher(EVP_CIPHER_CTX* context, std::string_view in, char* out) {
  for (size_t at = 0; at < in.size(); at += kUpdateBytesMax) {
    const int size = static_cast<int>(std::min(kUpdateBytesMax, in.size() - at));
    int written = 0;
    if (EVP_CipherUpdate(context, out == nullptr ? nullptr : Unsigned(out + at), &written,
                         Unsigned(in.data() + at), size) != 1) {
      return false;
    }
  }
  return true;
}

// Encrypts or decrypts one record, using the key already set in `context` and `number` as the
// nonce. The caller handles the authentication tag.
bool CryptRecord(EVP_CIPHER_CTX* context, uint64_t number, std::string_view associated,
                 std::string_view in, char* out) {
  std::array<unsigned char, 12> nonce{};
  std::memcpy(nonce.data(), &number, sizeof(number));
  return EVP_CipherInit_ex(context, nullptr, nullptr, nullptr, nonce.data(), kKeep) == 1 &&
         UpdateCipher(context, associated, nullptr) && UpdateCipher(context, in, out);
}

bool FinishRecord(EVP_CIPHER_CTX* context) {
  std::array<unsigned char, EVP_MAX_BLOCK_LENGTH> unused{};
  int written = 0;
  return EVP_CipherFinal_ex(context, unused.data(), &written) == 1;
}

Result<SecretKey> RandomSecret() {
  SecretKey key;
  if (RAND_priv_bytes(key.bytes.data(), static_cast<int>(key.bytes.size())) != 1)
    return CipherError(StatusCode::kIo, "OpenSSL cannot draw a random key");
  return key;
}

Result<std::string> WrapKey(const MasterKey& master, const SecretKey& data_key) {
  KIWI_ASSIGN_OR_RETURN(const CipherContext context,
                        NewContext(EVP_aes_256_wrap(), master.secret, kEncrypt));
  std::string wrapped;
  PutFixed(&wrapped, master.id);
  wrapped.resize(kWrappedKeyBytes);
  int written = 0;
  if (EVP_CipherUpdate(context.get(), Unsigned(wrapped.data() + sizeof(KeyId)), &written,
                       data_key.bytes.data(), static_cast<int>(data_key.bytes.size())) != 1 ||
      written != static_cast<int>(kEncryptedKeyBytes)) {
    return LibraryFailed();
  }
  return wrapped;
}

}  // namespace

SecretKey::~SecretKey() { OPENSSL_cleanse(bytes.data(), bytes.size()); }

void FreeCipherContext::operator()(evp_cipher_ctx_st* context) const {
  EVP_CIPHER_CTX_free(context);
}

Result<MasterKey> MasterKey::Parse(std::string_view hex) {
  MasterKey key;
  std::array<unsigned char, 2 * sizeof(key.secret.bytes)> digits{};
  if (hex.size() != digits.size() ||
      hex.find_first_not_of("0123456789abcdefABCDEF") != std::string_view::npos) {
    return Status(StatusCode::kConfig, "a key has 64 hexadecimal digits (kiwi-ctl key create)");
  }
  for (size_t i = 0; i < digits.size(); ++i) {
    digits[i] = static_cast<unsigned char>(std::tolower(hex[i]));
    unsigned char& byte = key.secret.bytes[i / 2];
    byte = static_cast<unsigned char>(byte << 4 | OPENSSL_hexchar2int(digits[i]));
  }
  std::array<char, SHA256_DIGEST_LENGTH> digest{};
  const bool hashed = SHA256(digits.data(), digits.size(), Unsigned(digest.data())) != nullptr;
  OPENSSL_cleanse(digits.data(), digits.size());
  std::string_view in(digest.data(), digest.size());
  if (!hashed || !GetBigEndian(&in, &key.id) || key.id == kNoKey) return LibraryFailed();
  return key;
}

Result<MasterKey> MasterKey::Random() {
  KIWI_ASSIGN_OR_RETURN(const SecretKey secret, RandomSecret());
  return MasterKey{.secret = secret};
}

Result<SecretKey> MasterKey::Unwrap(std::string_view wrapped) const {
  KIWI_CHECK(wrapped.size() == kWrappedKeyBytes, "a wrapped key has a fixed size");
  KIWI_ASSIGN_OR_RETURN(const CipherContext context,
                        NewContext(EVP_aes_256_wrap(), secret, kDecrypt));
  // OpenSSL may need more space than the unwrapped key takes.
  std::array<unsigned char, kWrappedKeyBytes> out{};
  int written = 0;
  const int unwrapped = EVP_CipherUpdate(context.get(), out.data(), &written,
                                         Unsigned(wrapped.data() + sizeof(KeyId)),
                                         static_cast<int>(kEncryptedKeyBytes));
  SecretKey key;
  std::copy_n(out.begin(), key.bytes.size(), key.bytes.begin());
  OPENSSL_cleanse(out.data(), out.size());
  if (unwrapped == 1 && written == static_cast<int>(key.bytes.size())) return key;
  return CipherError(StatusCode::kCorruption, "its data key fails authentication: it was altered");
}

Result<std::unique_ptr<Sealer>> Sealer::Create(const MasterKey& master) {
  KIWI_ASSIGN_OR_RETURN(const SecretKey data_key, RandomSecret());
  std::unique_ptr<Sealer> sealer(new Sealer);
  sealer->master_id_ = master.id;
  KIWI_ASSIGN_OR_RETURN(sealer->wrapped_key_, WrapKey(master, data_key));
  KIWI_ASSIGN_OR_RETURN(sealer->context_, NewContext(EVP_aes_256_gcm(), data_key, kEncrypt));
  return sealer;
}

Status Sealer::Seal(std::string_view associated, std::string_view plain, std::string* out) {
  const size_t begin = out->size();
  out->resize(begin + plain.size() + kTagBytes);
  char* const sealed = out->data() + begin;
  if (CryptRecord(context_.get(), next_number_++, associated, plain, sealed) &&
      FinishRecord(context_.get()) &&
      EVP_CIPHER_CTX_ctrl(context_.get(), EVP_CTRL_AEAD_GET_TAG, kTagBytes,
                          sealed + plain.size()) == 1) {
    return {};
  }
  out->resize(begin);
  return LibraryFailed();
}

Result<std::unique_ptr<Unsealer>> Unsealer::Create(const SecretKey& data_key) {
  std::unique_ptr<Unsealer> unsealer(new Unsealer);
  KIWI_ASSIGN_OR_RETURN(unsealer->context_, NewContext(EVP_aes_256_gcm(), data_key, kDecrypt));
  return unsealer;
}

Status Unsealer::Unseal(uint64_t number, std::string_view associated, std::string_view sealed,
                        std::string* plain) {
  if (sealed.size() >= kTagBytes) {
    plain->resize(sealed.size() - kTagBytes);
    std::array<char, kTagBytes> tag{};
    sealed.copy(tag.data(), tag.size(), plain->size());
    if (CryptRecord(context_.get(), number, associated, sealed.substr(0, plain->size()),
                    plain->data()) &&
        EVP_CIPHER_CTX_ctrl(context_.get(), EVP_CTRL_AEAD_SET_TAG, kTagBytes, tag.data()) == 1 &&
        FinishRecord(context_.get())) {
      return {};
    }
  }
  plain->clear();
  return CipherError(StatusCode::kCorruption, "it fails authentication: it was altered or moved");
}

}  // namespace kiwi::storage
