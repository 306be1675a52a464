#include "keyspace/digest.h"

#include <string>

#include "base/coding.h"
#include "keyspace/impl.h"
#include "keyspace/keyspace.h"
#include "keyspace/types/type.h"

namespace kiwi::keyspace {
namespace {

// Expiry times of keys and fields count only `with_times`, because they refer to the replicated
// clock.
Digest DigestOfValue(const Object& object, bool with_times) {
  Digest digest;
  RowOf(object.type()).digest(object, digest);
  if (!object.has_expiring_fields()) return digest;
  std::string bytes;
  WalkElements(object).for_each([&](const Element& field) {
    if (field.expire_at_ms == kNoExpiry) return;
    bytes = "!expires";
    PutFixed<int64_t>(&bytes, with_times ? field.expire_at_ms : 0);
    digest.Add(bytes.append(field.text));
  });
  return digest;
}

}  // namespace

std::array<uint8_t, 20> Keyspace::ValueDigest(const Object& object) {
  class Digest digest = DigestOfValue(object, /*with_times=*/false);
  if (object.has_expiry()) digest.Add("!expires");
  return digest.Bytes();
}

std::array<uint8_t, 20> Keyspace::Digest(int64_t now_ms) const {
  class Digest all;
  std::string bytes;
  for (int db = 0; db < databases(); ++db) {
    const auto add = [&](const Object& object) {
      if (object.ExpiredAt(now_ms)) return true;
      bytes.clear();
      PutVarint(&bytes, static_cast<uint64_t>(db));
      PutVarint(&bytes, ZigZag(object.expire_at_ms()));
      PutLengthPrefixed(&bytes, object.key());
      bytes.append(DigestOfValue(object, /*with_times=*/true).Raw());
      all.Add(bytes);
      return true;
    };
    // Hidden keys count: the nodes of a shard must agree on them as well.
    for (const auto& stripe : impl_->database(db).stripes) {
      if (stripe != nullptr) stripe->ForEachInOrder(/*without=*/{}, add);
    }
  }
  return all.Bytes();
}

}  // namespace kiwi::keyspace
