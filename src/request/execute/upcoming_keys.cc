#include "request/execute/upcoming_keys.h"

#include <algorithm>
#include <span>
#include <utility>

#include "request/admission/command_kind.h"

namespace kiwi::request {

bool UpcomingKeys::Add(const keyspace::Keyspace& keyspace, int db, const Request& request,
                       commands::Args args) {
  if (count_ == keys_.size() || request.command == nullptr ||
      request.command->spec->keys.first != 1 || args.size() < 2) {
    return false;
  }
  keys_[count_++] = {.hashes = keyspace::Prefetch::HashesOf(keyspace, args[1],
                                                            ElementHint(*request.command, args)),
                     .slot = KeySlot(args[1]),
                     .db = db};
  return true;
}

void UpcomingKeys::AddElement(const keyspace::Keyspace& keyspace, std::string_view element) {
  if (count_ == keys_.size()) return;
  keys_[count_] = keys_[count_ - 1];
  keys_[count_++].hashes.element = keyspace::Prefetch::HashOfElement(keyspace, element);
}

void UpcomingKeys::Prefetch(keyspace::Keyspace& keyspace) {
  const size_t count = std::exchange(count_, 0);
  if (count < 2) return;
  constexpr size_t kTogether = keyspace::Prefetch::kKeysMax;
  for (size_t begin = 0; begin < count; begin += kTogether) {
    const std::span group = std::span(keys_).subspan(begin, std::min(kTogether, count - begin));
    keyspace::StripeSet stripes;
    for (const Key& key : group) stripes.AddSlot(key.slot);
    const keyspace::StripeLock lock(keyspace, stripes, keyspace::LockMode::kSharedBriefly,
                                    MayBlock::kNo);
    if (!lock.held()) continue;
    keyspace::Prefetch prefetch(keyspace);
    for (const Key& key : group) prefetch.Add(key.db, key.slot, key.hashes);
    prefetch.Run();
  }
}

}  // namespace kiwi::request
