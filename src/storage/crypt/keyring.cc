#include "storage/crypt/keyring.h"

#include <openssl/crypto.h>
#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <utility>

#include "base/coding.h"
#include "storage/fs/filesystem.h"

namespace kiwi::storage {
namespace {

// Removes and returns the next word that is not in a comment. The result is empty at the end.
std::string_view TakeKeyWord(std::string_view* text) {
  for (;;) {
    text->remove_prefix(std::min(text->find_first_not_of(" \t\r\n"), text->size()));
    const bool comment = text->starts_with('#');
    const std::string_view word = text->substr(0, text->find_first_of(comment ? "\n" : " \t\r\n#"));
    text->remove_prefix(word.size());
    if (!comment) return word;
  }
}

const MasterKey* FindKey(const std::vector<MasterKey>& keys, KeyId id) {
  const auto found = std::ranges::find(keys, id, &MasterKey::id);
  return found == keys.end() ? nullptr : &*found;
}

}  // namespace

Result<std::vector<ListedKey>> ListKeys(std::string_view text) {
  std::vector<ListedKey> keys;
  for (std::string_view word = TakeKeyWord(&text); !word.empty(); word = TakeKeyWord(&text)) {
    const Result<MasterKey> key = word == KeyName(kNoKey) ? MasterKey() : MasterKey::Parse(word);
    if (!key.ok())
      return key.status().WithContext(fmt::format("key {} is invalid", keys.size() + 1));
    keys.push_back({*key, word});
  }
  return keys;
}

std::shared_ptr<Keyring> Keyring::Plain() { return std::shared_ptr<Keyring>(new Keyring); }

Result<std::shared_ptr<Keyring>> Keyring::Parse(std::string_view text) {
  KIWI_ASSIGN_OR_RETURN(const std::vector<ListedKey> listed, ListKeys(text));
  std::vector<MasterKey> keys;
  for (const ListedKey& one : listed) {
    if (FindKey(keys, one.key.id) == nullptr) keys.push_back(one.key);
  }
  if (keys.empty()) return Status(StatusCode::kConfig, "there is no key");
  std::shared_ptr<Keyring> keyring = Plain();
  keyring->SetKeys(std::move(keys));
  return keyring;
}

Result<std::shared_ptr<Keyring>> Keyring::Peek(const KeySource& source,
                                               const std::atomic<bool>* cancelled) {
  KIWI_ASSIGN_OR_RETURN(std::string text, source.Fetch(cancelled));
  Result<std::shared_ptr<Keyring>> keyring = Parse(text);
  OPENSSL_cleanse(text.data(), text.size());
  if (!keyring.ok()) return keyring.status().WithContext(source.Describe());
  (*keyring)->source_ = source;
  return keyring;
}

Result<std::shared_ptr<Keyring>> Keyring::Load(const KeySource& source) {
  if (source.empty()) return Plain();
  KIWI_ASSIGN_OR_RETURN(std::shared_ptr<Keyring> keyring, Peek(source, nullptr));
  if (!source.file.empty()) KIWI_RETURN_IF_ERROR(SyncForeignFile(source.file));
  return keyring;
}

std::vector<MasterKey> Keyring::keys() const {
  MutexLock lock(mu_);
  return keys_;
}

void Keyring::SetKeys(std::vector<MasterKey> keys) {
  MutexLock lock(mu_);
  keys_ = std::move(keys);
  allows_plain_ = FindKey(keys_, kNoKey) != nullptr;
  current_ = keys_.front().id;
}

void Keyring::Replace(const Keyring& other, const std::vector<KeyId>& kept) {
  std::vector<MasterKey> next = other.keys();
  for (const MasterKey& key : keys()) {
    if (std::ranges::count(kept, key.id) != 0 && FindKey(next, key.id) == nullptr)
      next.push_back(key);
  }
  SetKeys(std::move(next));
}

std::vector<KeyId> Keyring::ids() const {
  std::vector<KeyId> ids;
  for (const MasterKey& key : keys()) ids.push_back(key.id);
  return ids;
}

Status Keyring::CheckHas(const std::vector<KeyId>& needed) const {
  const std::vector<MasterKey> all = keys();
  for (const KeyId id : needed) {
    if (FindKey(all, id) == nullptr) return Missing(id);
  }
  return {};
}

Status Keyring::Missing(KeyId id) const {
  if (id == kNoKey) {
    return {StatusCode::kConfig,
            fmt::format(
                "some data are not encrypted. To encrypt them, {} needs the key \"none\" "
                "until kiwi-ctl rotate-key has finished: kiwi-ctl key add FILE none --decrypt-only",
                source_.Describe())};
  }
  const std::string have = source_.empty() && ids() == std::vector{kNoKey}
                               ? "no key is given: set storage.encryption-key-file or "
                                 "storage.encryption-key-command, or pass --key-file to kiwi-ctl"
                               : fmt::format("{} has only {}", source_.Describe(), KeyNames(ids()));
  return {StatusCode::kConfig,
          fmt::format("the data are encrypted with the key {}, but {}", KeyName(id), have)};
}

Result<std::unique_ptr<Sealer>> Keyring::NewSealer() const {
  const MasterKey master = keys().front();
  if (master.id == kNoKey) return std::unique_ptr<Sealer>();
  return Sealer::Create(master);
}

Result<SecretKey> Keyring::Unwrap(std::string_view wrapped) const {
  KeyId id = kNoKey;
  if (std::string_view in = wrapped; !GetFixed(&in, &id) || id == kNoKey)
    return Status(StatusCode::kCorruption, "it names no master key");
  const std::vector<MasterKey> all = keys();
  const MasterKey* const master = FindKey(all, id);
  if (master == nullptr) return Missing(id);
  return master->Unwrap(wrapped);
}

}  // namespace kiwi::storage
