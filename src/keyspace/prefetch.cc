#include "keyspace/prefetch.h"

#include "base/hash.h"
#include "keyspace/body.h"
#include "keyspace/impl.h"

namespace kiwi::keyspace {

uint64_t Prefetch::HashOfElement(const Keyspace& keyspace, std::string_view element) {
  return element.empty() ? 0 : Hash64(element, keyspace.hash_seed());
}

void Prefetch::Add(int db, uint16_t slot, const Hashes& hashes) {
  ++added_;
  const DbStripe* stripe = keyspace_.impl().FindStripe(db, StripeOf(slot));
  if (stripe == nullptr) return;
  const SlotTable* table = &stripe->table(slot);
  __builtin_prefetch(table);
  keys_[count_++] = {.table = table, .leaf = nullptr, .hashes = hashes};
}

// If `key` equals the previous key, its slot and hash are reused, because many pipelines work on a
// single key.
void Prefetch::Add(int db, std::string_view key, std::string_view element) {
  if (count_ == 0 || key != last_key_) {
    last_key_ = key;
    last_slot_ = KeySlot(key);
    last_hash_ = Hash64(key, keyspace_.hash_seed());
  } else if (element.empty()) {
    ++added_;
    return;
  }
  Add(db, last_slot_, {.key = last_hash_, .element = HashOfElement(keyspace_, element)});
}

void Prefetch::Run() {
  for (size_t i = 0; i < count_; ++i) keys_[i].table->PrefetchLeafPointer(keys_[i].hashes.key);
  for (size_t i = 0; i < count_; ++i) {
    keys_[i].leaf = keys_[i].table->LeafFor(keys_[i].hashes.key);
    if (keys_[i].leaf != nullptr) keys_[i].leaf->Prefetch();
  }
  std::array<Object* const*, kKeysMax> places;
  for (size_t i = 0; i < count_; ++i) {
    places[i] = keys_[i].leaf == nullptr ? nullptr : keys_[i].leaf->PlaceOf(keys_[i].hashes.key);
    __builtin_prefetch(places[i]);
  }
  bool elements = false;
  for (size_t i = 0; i < count_; ++i) {
    if (places[i] == nullptr) continue;
    (*places[i])->Prefetch();
    elements = elements || keys_[i].hashes.element != 0;
  }
  if (elements) RunElements({places.data(), count_});
  added_ = count_ = 0;
}

void Prefetch::RunElements(Places places) const {
  struct Search {
    const Body* body;
    uint64_t hash;
  };
  std::array<Search, kKeysMax> searches;
  size_t count = 0;
  for (size_t i = 0; i < places.size(); ++i) {
    if (places[i] == nullptr || keys_[i].hashes.element == 0) continue;
    const Body* const body = (*places[i])->own_body();
    if (body != nullptr) searches[count++] = {.body = body, .hash = keys_[i].hashes.element};
  }
  for (int step = 0; step < Body::kPrefetchSteps; ++step) {
    for (size_t i = 0; i < count; ++i) searches[i].body->Prefetch(searches[i].hash, step);
  }
}

}  // namespace kiwi::keyspace
