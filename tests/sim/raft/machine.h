// The state machine that the simulated nodes replicate: a few registers, and a digest of everything
// applied so far.
#pragma once

#include <array>
#include <cstdint>
#include <cstring>
#include <memory>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/hash.h"
#include "raft/core/types.h"

namespace kiwi::sim {

inline constexpr size_t kKeys = 3;

// A normal entry is a sequence of these records, each followed by its padding.
struct Record {
  // Names the node that forwarded the write. All fields are 0 for a leader's own write.
  struct Origin {
    uint16_t node = 0;
    uint16_t run_id = 0;
    uint32_t sequence = 0;
  };
  struct Write {
    uint32_t value = 0;  // Each value is written once, so it also identifies the write.
    uint16_t key = 0;
    uint16_t padding = 0;

    // These effects show only in Machine::View. The replicated clock is the log index.
    uint64_t ttl() const { return value % 3 == 0 ? 1 + value % 4 : 0; }
    bool global() const { return value % 11 == 0; }  // like a change of a user
  };

  Origin origin;
  Write write;

  void AppendTo(std::string* out) const {
    out->append(reinterpret_cast<const char*>(this), sizeof(*this)).append(write.padding, '.');
  }
};

inline std::vector<Record> RecordsOf(const raft::Entry& entry) {
  std::vector<Record> records;
  if (entry.type != raft::EntryType::kNormal) return records;
  for (std::string_view in = entry.bytes(); !in.empty();) {
    Record& record = records.emplace_back();
    std::memcpy(&record, in.data(), sizeof(record));
    in.remove_prefix(sizeof(record) + record.write.padding);
  }
  return records;
}

struct Machine {
  raft::LogIndex applied = 0;
  raft::Term applied_term = 0;
  uint64_t digest = 0;
  std::array<uint64_t, kKeys> values{};
  std::array<raft::LogIndex, kKeys> expiries{};  // 0: never
  uint64_t global = 0;

  bool Expired(size_t key, raft::LogIndex now) const {
    return expiries[key] != 0 && expiries[key] <= now;
  }
  // Returns everything on which a read of the key depends.
  auto View(size_t key) const { return std::tuple(values[key], Expired(key, applied), global); }

  // Applies the entry by running `writes`, which a proposing node takes from its proposals.
  void Apply(const raft::Entry& entry, const std::vector<Record::Write>& writes) {
    applied = entry.index;
    applied_term = entry.term;
    digest = Hash64(entry.bytes(), digest ^ entry.index ^ (entry.term << 32));
    for (const Record::Write& write : writes) {
      values[write.key] = write.value;
      expiries[write.key] = write.ttl() != 0 ? entry.index + write.ttl() : 0;
      if (write.global()) global = write.value;
      digest = digest * 31 + write.value;
    }
  }
};

using MachinePtr = std::shared_ptr<const Machine>;

}  // namespace kiwi::sim
