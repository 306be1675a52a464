#include "server/cron/key_watch.h"

#include <chrono>
#include <utility>
#include <vector>

#include "base/log.h"

namespace kiwi::server {
namespace {

constexpr std::chrono::seconds kKeyFileInterval{1};
constexpr std::chrono::seconds kKeyCommandInterval{10};  // A command may call a remote service.

}  // namespace

Status KeyWatch::Start() {
  if (engine_.keys().source().empty()) return {};
  return thread_.StartLoop("kiwi-keys", [this] {
    const bool file = !engine_.keys().source().file.empty();
    while (thread_.Sleep(file ? kKeyFileInterval : kKeyCommandInterval)) Check();
  });
}

std::string KeyWatch::fault() const {
  MutexLock lock(mu_);
  return fault_;
}

void KeyWatch::Check() {
  const std::vector<storage::KeyId> needed = engine_.needed_keys();
  const auto keys = storage::Keyring::Peek(engine_.keys().source(), &thread_.stop_flag());
  if (thread_.stopping()) return;
  if (needed != engine_.needed_keys()) return;  // A rotation has overtaken this check.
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

}  // namespace kiwi::server
