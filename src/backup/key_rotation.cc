#include "backup/key_rotation.h"

#include <algorithm>
#include <chrono>
#include <string>
#include <utility>
#include <vector>

#include "base/log.h"
#include "datadir/scrubber.h"
#include "engine/engine.h"

namespace kiwi::backup {
namespace {

// Returns the index up to which a key rotation may drop log entries. Writes are blocked while the
// rotation copies the remaining entries, so unarchived entries are kept only if they fit in
// kKeptBytesMax.
raft::LogIndex LastDroppableIndex(engine::Engine& engine) {
  constexpr uint64_t kKeptBytesMax = 64 << 20;
  const raft::LogIndex hold = engine.node().persister().ArchiverHold();
  const raft::LogIndex last = engine.disk().log().LastIndex();
  if (hold >= last) return hold;
  const uint64_t bytes = engine.disk().log().BytesOnDisk(hold + 1, last + 1, raft::kNoLimit);
  return bytes <= kKeptBytesMax ? hold : raft::kNoLimit;
}

}  // namespace

Result<KeyReport> KeyRotation::Run() {
  if (running_.exchange(true)) return Status(StatusCode::kBusy, "a key rotation is running");
  const Status status = Rotate();
  const std::vector<storage::KeyId> keys = engine_.disk().keys().ids();
  running_ = false;
  KIWI_RETURN_IF_ERROR(status);
  return KeyReport{.key = storage::KeyName(keys.front()),
                   .unneeded = storage::KeyNames({keys.begin() + 1, keys.end()})};
}

Status KeyRotation::Rotate() {
  KIWI_RETURN_IF_ERROR(SwitchKeys());
  const storage::KeyId key = engine_.disk().keys().current();
  const std::vector<storage::KeyId> needed = engine_.disk().needed_keys();
  if (needed.size() == 1) return {};
  KIWI_LOG(kInfo, "rotating the encryption key key={} needed={}", storage::KeyName(key),
           storage::KeyNames(needed));
  KIWI_RETURN_IF_ERROR(RewriteData());
  KIWI_RETURN_IF_ERROR(engine_.disk().SetNeededKeys({key}));
  KIWI_LOG(kInfo, "key rotation finished, the data need no other key key={}",
           storage::KeyName(key));
  return {};
}

Status KeyRotation::SwitchKeys() {
  if (engine_.disk().keys().source().empty()) {
    return {StatusCode::kConfig,
            "this node has no keys: set storage.encryption-key-file or "
            "storage.encryption-key-command, and restart it"};
  }
  KIWI_ASSIGN_OR_RETURN(const auto fresh, storage::Keyring::Load(engine_.disk().keys().source()));
  std::vector<storage::KeyId> needed = engine_.disk().needed_keys();
  if (const Status has = fresh->CheckHas(needed); !has.ok()) {
    KIWI_LOG(kWarn,
             "rotating away from a key that only this node holds, older backups may be unreadable "
             "reason=\"{}\"",
             has.message());
  }
  if (std::ranges::find(needed, fresh->current()) == needed.end()) {
    needed.push_back(fresh->current());
    KIWI_RETURN_IF_ERROR(engine_.disk().SetNeededKeys(needed));
  }
  engine_.disk().keys().Replace(*fresh, needed);
  return {};
}

Status KeyRotation::RewriteData() {
  // Do not proceed while a snapshot is arriving. If its transfer began before SwitchKeys, it is
  // encrypted with the old key, and would replace the new checkpoint.
  if (engine_.snapshots().staging())
    return {StatusCode::kBusy, "this node is receiving a snapshot"};
  Status status = engine_.node().applier().WaitCheckpoint();
  if (status.ok()) {
    status = datadir::RenewLog(engine_.node(), engine_.disk().log(), engine_.snapshots(),
                               LastDroppableIndex(engine_));
  }
  if (status.ok()) status = engine_.ResealUsers();
  // Report these errors as kBusy, because a retry can succeed: either a snapshot has replaced the
  // checkpoint, or some applied entries have not been written to the log on disk yet.
  if (status.code() == StatusCode::kAborted || status.code() == StatusCode::kInvalidArgument)
    return {StatusCode::kBusy, std::string(status.message())};
  return status;
}

namespace {

constexpr std::chrono::seconds kKeyFileInterval{1};
// A key command is polled less often than a key file, because it may call a remote service.
constexpr std::chrono::seconds kKeyCommandInterval{10};

}  // namespace

KeyWatch::KeyWatch(engine::Engine* engine)
    : engine_(*engine),
      thread_("kiwi-keys", &engine->node().runtime(), runtime::Phase::kBeforeDrain) {}

Status KeyWatch::Start() {
  if (engine_.disk().keys().source().empty()) return {};
  return thread_.StartLoop([this] {
    const bool file = !engine_.disk().keys().source().file.empty();
    while (thread_.Sleep(file ? kKeyFileInterval : kKeyCommandInterval)) Check();
  });
}

std::string KeyWatch::fault() const {
  MutexLock lock(mu_);
  return fault_;
}

void KeyWatch::Check() {
  const std::vector<storage::KeyId> needed = engine_.disk().needed_keys();
  const auto keys = storage::Keyring::Peek(engine_.disk().keys().source(), &thread_.stop_flag());
  if (thread_.stopping()) return;
  if (needed != engine_.disk().needed_keys()) return;  // A rotation ran meanwhile.
  const Status status = keys.ok() ? (*keys)->CheckHas(needed) : keys.status();
  {
    MutexLock lock(mu_);
    if (std::exchange(fault_, std::string(status.message())) == status.message()) return;
  }
  if (status.ok()) {
    KIWI_LOG(kInfo, "the key source has all needed keys again");
  } else {
    KIWI_LOG(
        kWarn,
        "the key source could not start this node again. Do not restart it: repair the source, or "
        "put a new key there and run kiwi-ctl rotate-key error=\"{}\"",
        status.message());
  }
}

}  // namespace kiwi::backup
