#include "keyspace/slot_states.h"

#include <algorithm>
#include <string>
#include <string_view>

#include "base/coding.h"

namespace kiwi::keyspace {
namespace {

// The metadata item holds the version, followed by the run-length encoded slot states. Each run has
// three values: the state, the log index of the last migration, and the number of slots.
constexpr std::string_view kSlotStatesItem = "shard:slots";

std::string EncodeSlotStates(uint64_t version, const SlotStates::Table& table,
                             const std::vector<uint64_t>& moved_at) {
  std::string text;
  PutVarint(&text, version);
  for (size_t run = 0, end = 0; run < table.size(); run = end) {
    while (end < table.size() && table[end] == table[run] && moved_at[end] == moved_at[run]) ++end;
    PutVarint(&text, static_cast<uint64_t>(table[run]));
    PutVarint(&text, moved_at[run]);
    PutVarint(&text, end - run);
  }
  return text;
}

// Decodes the metadata item into *table and *moved_at, and returns its version. If the item is
// malformed, the slots that it fails to describe are set to kForeign.
uint64_t DecodeSlotStates(std::string_view text, SlotStates::Table* table,
                          std::vector<uint64_t>* moved_at) {
  table->fill(SlotState::kForeign);
  moved_at->assign(kSlotCount, 0);
  uint64_t version = 0;
  if (!GetVarint(&text, &version)) return 1;
  for (uint64_t slot = 0, state = 0, index = 0, length = 0;
       GetVarint(&text, &state) && GetVarint(&text, &index) && GetVarint(&text, &length);
       slot += length) {
    if (state > static_cast<uint64_t>(SlotState::kForeign) || length > kSlotCount - slot) break;
    std::fill_n(table->data() + slot, length, static_cast<SlotState>(state));
    std::fill_n(moved_at->data() + slot, length, index);
  }
  return std::max<uint64_t>(version, 1);
}

}  // namespace

SlotStates::SlotStates(Metadata* metadata) : metadata_(*metadata) { metadata->AddListener(this); }

void SlotStates::Set(const Table& table, uint64_t log_index) {
  if (sharded() && table == Copy()) return;
  std::vector<uint64_t> moves(kSlotCount);
  for (uint16_t slot = 0; slot < kSlotCount; ++slot) {
    moves[slot] = hides(slot) == IsHidden(table[slot]) ? moved_at(slot) : log_index;
  }
  metadata_.Set(kSlotStatesItem, EncodeSlotStates(version() + 1, table, moves));
}

void SlotStates::OnMetadataChanged(std::string_view name, const std::string* text) {
  if (name != kSlotStatesItem || (text == nullptr && !sharded())) return;
  const Table before = Copy();
  Table table{};
  moved_at_.clear();
  const uint64_t version = text == nullptr ? 0 : DecodeSlotStates(*text, &table, &moved_at_);
  for (size_t slot = 0; slot < table.size(); ++slot) {
    states_[slot].store(table[slot], std::memory_order_relaxed);
    hidden_[slot / kSlotsPerStripe][slot % kSlotsPerStripe] = IsHidden(table[slot]);
    unserved_[slot / kSlotsPerStripe][slot % kSlotsPerStripe] = table[slot] != SlotState::kServed;
  }
  handing_over_ = std::ranges::any_of(table, [](SlotState state) {
    return state == SlotState::kFrozen || state == SlotState::kArriving;
  });
  // In one step, so that no waiter misses this change, and none that has seen it is woken by it.
  std::deque<runtime::Future<Status>> waiting;
  {
    MutexLock lock(mu_);
    if (version_.exchange(version, std::memory_order_release) != version) waiting.swap(waiting_);
  }
  for (const auto& on_change : subscribers_) on_change(before);
  for (const runtime::Future<Status>& changed : waiting) changed.Completion()({});
}

runtime::Future<Status> SlotStates::ChangedSince(uint64_t seen) const {
  runtime::Future<Status> changed;
  MutexLock lock(mu_);
  while (!waiting_.empty() && waiting_.front().cancelled()) waiting_.pop_front();
  version() == seen ? waiting_.push_back(changed) : changed.Completion()({});
  return changed;
}

void SlotStates::OnMetadataReplaced() {
  OnMetadataChanged(kSlotStatesItem, metadata_.Find(kSlotStatesItem).get());
}

SlotStates::Table SlotStates::Copy() const {
  Table table;
  for (uint16_t slot = 0; slot < kSlotCount; ++slot) table[slot] = of(slot);
  return table;
}

}  // namespace kiwi::keyspace
