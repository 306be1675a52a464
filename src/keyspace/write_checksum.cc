#include "keyspace/write_checksum.h"

#include <algorithm>

#include "base/hash.h"
#include "keyspace/body.h"
#include "keyspace/object.h"
#include "keyspace/types/field_expiries.h"

namespace kiwi::keyspace {
namespace {

// For a value longer than this, the checksum covers only its size.
constexpr size_t kHashedValueBytesMax = 256;
// Checksums are kept for this many recent entries. Check ignores a sample of an older entry.
constexpr size_t kEntriesMax = 2048;

// Mixes `number` into `hash`. The result always changes if exactly one of the two arguments does.
uint64_t Mix(uint64_t hash, uint64_t number) {
  hash = (hash ^ number) * 0x9e3779b97f4a7c15;
  return hash ^ (hash >> 32);
}

uint64_t MixObject(uint64_t hash, const Object& object) {
  hash = Mix(hash, static_cast<uint64_t>(object.expire_at_ms()) << 4 |
                       static_cast<uint8_t>(object.type()));
  if (object.has_expiring_fields()) hash = Mix(hash, object.field_expiries()->sum_ms());
  if (object.has_body()) return Mix(hash, object.body()->size());
  const std::string_view value = object.value();
  return Mix(hash, value.size() <= kHashedValueBytesMax ? Checksum64(value) : value.size());
}

void PushBounded(std::deque<ChecksumSample>* samples, const ChecksumSample& sample, size_t limit) {
  if (samples->size() == limit) samples->pop_front();
  samples->push_back(sample);
}

}  // namespace

void WriteChecksum::AddChange(uint64_t log_index, int db, uint64_t key_hash, const Object* object) {
  const uint64_t hash = Mix(key_hash + static_cast<uint64_t>(db), log_index);
  state_.value += object == nullptr ? hash : MixObject(hash, *object);
}

void WriteChecksum::AddScriptWrite(uint64_t log_index, std::span<const std::string_view> args) {
  uint64_t hash = log_index;
  for (const std::string_view arg : args) hash = Mix(hash, Checksum64(arg));
  state_.value += hash;
}

void WriteChecksum::AddScriptEnd(uint64_t log_index, uint64_t outcome) {
  state_.value += Mix(Mix(0, log_index), outcome);
}

void WriteChecksum::Restart(uint64_t log_index) {
  state_.since = log_index;
  state_.value = 0;
  MutexLock lock(mu_);
  checked_.clear();
  logged_value_ = 0;
  differs_from_log_ = false;
}

void WriteChecksum::EndEntry(uint64_t index, uint64_t term) {
  state_.index = index;
  state_.term = term;
  MutexLock lock(mu_);
  PushBounded(&entries_, state_, kEntriesMax);
}

void WriteChecksum::Check(const ChecksumSample& logged) {
  if (logged.since != state_.since) return;
  MutexLock lock(mu_);
  logged_value_ = logged.value;
  const auto own = std::ranges::lower_bound(entries_, logged.index, {}, &ChecksumSample::index);
  if (own == entries_.end() || !own->Comparable(logged)) return;
  differs_from_log_ = own->value != logged.value;
  PushBounded(&checked_, *own, kSamplesMax - 1);
}

void WriteChecksum::Load(const ChecksumSample& state) {
  state_ = state;
  MutexLock lock(mu_);
  entries_ = {state};
  checked_.clear();
  logged_value_ = state.value;
  differs_from_log_ = false;
}

WriteChecksum::History WriteChecksum::history() const {
  MutexLock lock(mu_);
  History history{.samples = {checked_.begin(), checked_.end()},
                  .unchecked_writes = entries_.back().value != logged_value_,
                  .differs_from_log = differs_from_log_};
  history.samples.push_back(entries_.back());
  return history;
}

}  // namespace kiwi::keyspace
