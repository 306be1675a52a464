#include "storage/crypt/key_file.h"

#include <openssl/rand.h>
#include <spdlog/fmt/fmt.h>

#include <algorithm>

#include "storage/fs/filesystem.h"

namespace kiwi::storage {
namespace {

constexpr std::string_view kRetiredSuffix = ".retired";

// The following functions require text that ListKeys accepts.

std::vector<KeyId> IdsInText(std::string_view text) {
  std::vector<KeyId> ids;
  const std::vector<ListedKey> keys = ListKeys(text).value();
  for (const ListedKey& listed : keys) {
    if (std::ranges::count(ids, listed.key.id) == 0) ids.push_back(listed.key.id);
  }
  return ids;
}

// Returns one line of key text for each of `ids` that appears in `text`.
std::string LinesOfKeys(std::string_view text, const std::vector<KeyId>& ids) {
  const std::vector<ListedKey> keys = ListKeys(text).value();
  std::string lines;
  for (const KeyId id : ids) {
    const auto found = std::ranges::find(keys, id, [](const ListedKey& one) { return one.key.id; });
    if (found != keys.end()) lines.append(found->word).append("\n");
  }
  return lines;
}

std::string WithoutKeys(std::string_view text, const std::vector<KeyId>& ids) {
  std::string rest;
  size_t at = 0;
  const std::vector<ListedKey> keys = ListKeys(text).value();
  for (const ListedKey& listed : keys) {
    if (std::ranges::count(ids, listed.key.id) == 0) continue;
    const auto begin = static_cast<size_t>(listed.word.data() - text.data());
    rest += text.substr(at, begin - at);
    at = begin + listed.word.size();
    if ((rest.empty() || rest.back() == '\n') && text.substr(at).starts_with('\n')) ++at;
  }
  return rest.append(text.substr(at));
}

std::string WithKeysLast(std::string text, std::string_view keys) {
  const std::string lacking = WithoutKeys(LinesOfKeys(keys, IdsInText(keys)), IdsInText(text));
  if (!text.empty() && text.back() != '\n') text += '\n';
  return text + lacking;
}

}  // namespace

Result<std::string> DrawMasterKey() {
  SecretKey key;
  if (RAND_priv_bytes(key.bytes.data(), static_cast<int>(key.bytes.size())) != 1)
    return Status(StatusCode::kIo, "OpenSSL cannot draw a random key");
  std::string hex;
  for (const unsigned char byte : key.bytes) hex += fmt::format("{:02x}", byte);
  return hex;
}

Result<KeyFile> KeyFile::Open(const std::string& path) {
  KeyFile file(CanonicalPath(path));
  KIWI_RETURN_IF_ERROR(LockDirectory(ParentPath(file.path_), file.lock_.get()));
  KIWI_ASSIGN_OR_RETURN(file.text_, file.Read(""));
  KIWI_ASSIGN_OR_RETURN(file.retired_text_, file.Read(kRetiredSuffix));
  return file;
}

Result<std::string> KeyFile::Read(std::string_view suffix) const {
  const KeySource source{.file = path_ + std::string(suffix)};
  if (!Exists(source.file)) return std::string();
  KIWI_ASSIGN_OR_RETURN(std::string text, source.Fetch());
  KIWI_RETURN_IF_ERROR(ListKeys(text).status().WithContext(source.Describe()));
  // Sync the file now. An interrupted edit may have left it unsynced, and Store will not sync it
  // later if its text is unchanged.
  KIWI_RETURN_IF_ERROR(SyncForeignFile(source.file));
  return text;
}

Status KeyFile::Store(std::string_view suffix, std::string text, std::string* stored) {
  if (text == *stored) return {};
  const std::string path = path_ + std::string(suffix);
  if (text.size() > kKeyTextBytesMax) {
    return {StatusCode::kInvalidArgument, path + " would have more than 64 KiB of keys"};
  }
  NewFile file(path, NewFile::IfExists::kReplace);
  KIWI_RETURN_IF_ERROR(file.Create());
  // Keep the owner and mode, or the server might be unable to read the new file.
  KIWI_RETURN_IF_ERROR(file.CopyAccess(Exists(path) ? path : path_));
  KIWI_RETURN_IF_ERROR(file.Append(text));
  KIWI_RETURN_IF_ERROR(file.Commit());
  *stored = std::move(text);
  return {};
}

std::vector<KeyId> KeyFile::ids() const { return IdsInText(text_); }
std::vector<KeyId> KeyFile::retired_ids() const { return IdsInText(retired_text_); }

std::string KeyFile::TextOf(const std::vector<KeyId>& wanted) const {
  return LinesOfKeys(text_, wanted);
}

Status KeyFile::PutFirst(std::string_view keys) {
  KIWI_RETURN_IF_ERROR(ListKeys(keys).status());
  const std::vector<KeyId> added = IdsInText(keys);
  return Store("", LinesOfKeys(keys, added) + WithoutKeys(text_, added), &text_);
}

Status KeyFile::PutLast(std::string_view keys) {
  KIWI_RETURN_IF_ERROR(ListKeys(keys).status());
  return Store("", WithKeysLast(text_, keys), &text_);
}

Status KeyFile::Retire(const std::vector<KeyId>& retired) {
  // Do not copy the key "none" to the retired file, so that restoring old keys cannot re-enable
  // unencrypted data.
  if (const std::string secrets = WithoutKeys(TextOf(retired), {kNoKey}); !secrets.empty())
    KIWI_RETURN_IF_ERROR(
        Store(kRetiredSuffix, WithKeysLast(retired_text_, secrets), &retired_text_));
  return Store("", WithoutKeys(text_, retired), &text_);
}

}  // namespace kiwi::storage
