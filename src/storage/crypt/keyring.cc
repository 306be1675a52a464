#include "storage/crypt/keyring.h"

#include <fcntl.h>
#include <openssl/crypto.h>
#include <poll.h>
#include <spawn.h>
#include <spdlog/fmt/fmt.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <csignal>
#include <cstring>
#include <utility>
#include <vector>

#include "base/coding.h"
#include "base/runtime/runtime.h"
#include "base/text_file.h"
#include "storage/fs/filesystem.h"

namespace kiwi::storage {

// --- fetching keys ---

namespace {

constexpr int kKeyPollMs = 50;  // Bounds the delay of a cancellation.

Status KeySourceError(std::string message) { return {StatusCode::kConfig, std::move(message)}; }
Status KeySourceTimedOut() { return KeySourceError("it did not finish in time"); }

// Reads `fd` to its end.
Result<std::string> ReadKeyText(int fd, const runtime::Deadline& deadline) {
  // Allocate the full size up front, because growing would leave copies of keys in freed memory.
  std::string text(kKeyTextBytesMax + 1, '\0');
  for (size_t size = 0; size < text.size();) {
    if (deadline.expired()) return KeySourceTimedOut();
    pollfd wanted{.fd = fd, .events = POLLIN, .revents = 0};
    if (poll(&wanted, 1, kKeyPollMs) <= 0) continue;
    const ssize_t n = read(fd, text.data() + size, text.size() - size);
    if (n == 0) {
      text.resize(size);
      return text;
    }
    if (n > 0) size += static_cast<size_t>(n);
    if (n < 0 && errno != EINTR && errno != EAGAIN) return KeySourceError(std::strerror(errno));
  }
  return KeySourceError("it has more than 64 KiB");
}

Result<std::string> ReadKeyFile(const std::string& path, const runtime::Deadline& deadline) {
  const int fd = open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NONBLOCK);
  if (fd < 0) return KeySourceError(std::strerror(errno));
  Result<std::string> text = ReadKeyText(fd, deadline);
  close(fd);
  return text;
}

// Starts a shell in its own process group, without inheriting the server's descriptors or signal
// settings. The command may contain a secret, so it is passed in the environment: any user of the
// machine can read a process's arguments.
Result<pid_t> SpawnShell(const std::string& command, int output) {
  posix_spawn_file_actions_t actions;
  posix_spawn_file_actions_init(&actions);
  posix_spawn_file_actions_adddup2(&actions, output, STDOUT_FILENO);
  posix_spawn_file_actions_addopen(&actions, STDIN_FILENO, "/dev/null", O_RDONLY, 0);
  posix_spawn_file_actions_addclosefrom_np(&actions, STDERR_FILENO + 1);
  posix_spawnattr_t attributes;
  posix_spawnattr_init(&attributes);
  sigset_t signals;
  sigemptyset(&signals);
  posix_spawnattr_setsigmask(&attributes, &signals);
  sigaddset(&signals, SIGPIPE);
  posix_spawnattr_setsigdefault(&attributes, &signals);
  posix_spawnattr_setflags(&attributes,
                           POSIX_SPAWN_SETPGROUP | POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF);
  std::string shell = "/bin/sh";
  std::string option = "-c";
  std::string script = R"(eval "unset KIWI_SHELL_COMMAND; $KIWI_SHELL_COMMAND")";
  const std::array<char*, 4> argv = {shell.data(), option.data(), script.data(), nullptr};
  std::string variable = "KIWI_SHELL_COMMAND=" + command;
  std::vector<char*> variables;
  for (char** inherited = environ; *inherited != nullptr; ++inherited)
    variables.push_back(*inherited);
  variables.insert(variables.end(), {variable.data(), nullptr});
  pid_t pid = 0;
  const int error =
      posix_spawn(&pid, shell.c_str(), &actions, &attributes, argv.data(), variables.data());
  posix_spawnattr_destroy(&attributes);
  posix_spawn_file_actions_destroy(&actions);
  if (error != 0) return KeySourceError(std::string("cannot start it: ") + std::strerror(error));
  return pid;
}

// Waits for the shell to exit. If the deadline passes first, kills its whole process group.
Status ReapShell(pid_t pid, const runtime::Deadline& deadline) {
  int status = 0;
  pid_t reaped = 0;
  if (!deadline.Poll([&] { return (reaped = waitpid(pid, &status, WNOHANG)) != 0; })) {
    kill(-pid, SIGKILL);
    waitpid(pid, &status, 0);
    return KeySourceTimedOut();
  }
  if (reaped < 0) return KeySourceError(std::string("cannot wait for it: ") + std::strerror(errno));
  if (!WIFEXITED(status)) return KeySourceError("a signal ended it");
  if (WEXITSTATUS(status) == 0) return {};
  return KeySourceError("it exited with " + std::to_string(WEXITSTATUS(status)));
}

Result<std::string> RunKeyCommand(const std::string& command, const runtime::Deadline& deadline) {
  std::array<int, 2> ends{};
  if (pipe2(ends.data(), O_CLOEXEC) != 0) return KeySourceError(std::strerror(errno));
  const Result<pid_t> pid = SpawnShell(command, ends[1]);
  close(ends[1]);
  Result<std::string> text = pid.ok() ? ReadKeyText(ends[0], deadline) : pid.status();
  close(ends[0]);
  if (!pid.ok()) return text;
  if (!text.ok()) kill(-*pid, SIGKILL);
  const Status exited = ReapShell(*pid, deadline);
  if (text.ok() && !exited.ok()) return exited;
  return text;
}

}  // namespace

std::string KeySource::Describe() const {
  if (empty()) return "the list of keys";
  return file.empty() ? "the key command" : "the key file " + file;
}

Result<std::string> KeySource::Fetch(const std::atomic<bool>* cancelled) const {
  if (!file.empty() && !command.empty())
    return KeySourceError("set either a key file or a key command, not both");
  const runtime::Deadline deadline = runtime::System().After(timeout_ms * 1ms, cancelled);
  Result<std::string> bytes =
      file.empty() ? RunKeyCommand(command, deadline) : ReadKeyFile(file, deadline);
  if (!bytes.ok()) return bytes.status().WithContext("cannot get keys from " + Describe());
  Result<std::string> text = DecodeText(*bytes);
  OPENSSL_cleanse(bytes->data(), bytes->size());
  if (!text.ok())
    return KeySourceError(fmt::format("{}, line {}", Describe(), text.status().message()));
  return text;
}

// --- the keyring ---

namespace {

// Removes the next word from `*text` and returns it, skipping comments. Returns an empty string at
// the end of the text.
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
  const char* const begin = text.data();
  for (std::string_view word = TakeKeyWord(&text); !word.empty(); word = TakeKeyWord(&text)) {
    const Result<MasterKey> key = word == KeyName(kNoKey) ? MasterKey() : MasterKey::Parse(word);
    if (!key.ok()) {
      return key.status().WithContext(fmt::format(
          "line {}: key {} is invalid", std::count(begin, word.data(), '\n') + 1, keys.size() + 1));
    }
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
