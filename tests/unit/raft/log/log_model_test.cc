// Random mutations of a durable log and of a model in memory, with power failures, failed syncs and
// restarts in between. Afterwards the log must be in a state that the model had since the last
// sync.
#include <gtest/gtest.h>
#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <memory>
#include <string>
#include <vector>

#include "base/hash.h"
#include "base/random.h"
#include "raft/log/open_log.h"
#include "storage/fs/fault_injection_fs.h"
#include "testing/memory_storage.h"
#include "testing/temp_dir.h"

namespace kiwi::raft {
namespace {

std::string ShowModel(const Storage& log) {
  const InitialState initial = *log.GetInitialState();
  const SnapshotMeta snapshot = *log.GetSnapshot();
  std::string text = fmt::format(
      "{}..{} bytes {} base term {} hard {},{},{} snapshot {}:{} voters {} dir '{}' entries",
      log.FirstIndex(), log.LastIndex(), log.SizeBytes(), *log.TermAt(log.FirstIndex() - 1),
      initial.hard_state.term, initial.hard_state.vote, initial.hard_state.commit, snapshot.index,
      snapshot.term, initial.membership.voters.size(), initial.state_dir);
  const Result<std::vector<Entry>> entries =
      log.Entries(log.FirstIndex(), log.LastIndex() + 1, kNoLimit);
  if (!entries.ok()) return text + entries.status().ToString();
  uint64_t hash = 0;
  for (const Entry& entry : *entries) hash = Hash64(entry.bytes(), hash ^ entry.term);
  return text + fmt::format(" {:x}", hash);
}

// One random mutation, valid for the log's state.
class Mutation {
 public:
  Mutation(const Storage& log, Term term, uint64_t sync_one_in, Random* random) {
    const LogIndex last = log.LastIndex();
    const LogIndex covered = log.GetSnapshot()->index;
    const uint64_t kind = random->Below(100);
    if (kind < 4 && last > covered) {
      snapshot_.index = covered + 1 + random->Below(last - covered);
      snapshot_.term = *log.TermAt(snapshot_.index);
      does_ = Does::kSnapshot;
      return;
    }
    if (kind < 8 && covered >= log.FirstIndex()) {
      compact_to_ = log.FirstIndex() + random->Below(covered - log.FirstIndex() + 1);
      does_ = Does::kCompact;
      return;
    }
    LogIndex first = last + 1;
    if (kind < 10) {
      snapshot_.index = last + 1 + random->Below(10);
      snapshot_.term = term;
      for (NodeId id = 1; id <= 1 + random->Below(5); ++id) {
        snapshot_.membership.voters.push_back(id);
      }
      state_dir_ = "state-" + std::to_string(random->Below(1000));
      batch_.snapshot = &snapshot_;
      batch_.state_dir = &state_dir_;
      first = snapshot_.index + 1;
    } else if (kind < 20 && last > covered) {
      first = last + 1 - random->Below(last - covered);  // replaces entries
    }
    for (uint64_t i = random->Below(4); i > 0; --i) {
      std::string data(random->OneIn(20) ? random->Below(50000) : random->Below(500), '\0');
      for (char& c : data) c = static_cast<char>(random->Next());
      entries_.push_back({term, first++, EntryType::kNormal,
                          std::make_shared<const std::string>(std::move(data))});
    }
    if (!entries_.empty()) batch_.entries = &entries_;
    hard_state_ = {term, random->Below(4), log.GetSnapshot()->index};
    if (random->OneIn(2)) batch_.hard_state = &hard_state_;
    batch_.sync = random->OneIn(sync_one_in);
  }
  Mutation(const Mutation&) = delete;
  Mutation& operator=(const Mutation&) = delete;

  Status Apply(Storage* log) const {
    if (does_ == Does::kSnapshot) return log->CreateSnapshot(snapshot_);
    return does_ == Does::kCompact ? log->Compact(compact_to_) : log->Write(batch_);
  }
  bool synced() const { return does_ == Does::kSnapshot || (does_ == Does::kWrite && batch_.sync); }

 private:
  enum class Does { kWrite, kSnapshot, kCompact };
  Does does_ = Does::kWrite;
  LogIndex compact_to_ = 0;
  SnapshotMeta snapshot_;
  std::string state_dir_;
  HardState hard_state_;
  std::vector<Entry> entries_;
  LogBatch batch_;
};

class LogModel : public ::testing::TestWithParam<std::string> {};

TEST_P(LogModel, FaultsLeaveOneOfTheLatestStates) {
  testing::TempDir dir;
  const uint64_t seeds = GetParam() == "segments" ? 100 : 4;  // the others are slow to open
  for (uint64_t seed = 1; seed <= seeds; ++seed) {
    SCOPED_TRACE("seed " + std::to_string(seed));
    Random random(seed);
    storage::FaultInjectionFs fault_fs(seed);
    OpenLogOptions options;
    options.backend.name = GetParam();
    options.backend.path = dir.Child(std::to_string(seed));
    options.backend.profile = storage::Profile::kLog;
    options.backend.write_buffer_bytes = 512 << 10;
    options.backend.fault_fs = &fault_fs;
    options.cache_bytes = random.Below(3) * 1000;
    options.segment_bytes = 16 << (10 + random.Below(3));
    // Rare syncs leave several segments unsynced.
    const uint64_t sync_one_in = random.OneIn(2) ? 4 : 60;
    auto model = std::make_unique<MemoryStorage>();
    std::vector<std::unique_ptr<MemoryStorage>> latest;  // since the last sync, oldest first
    Term term = 1;
    for (int life = 0; life < 6; ++life) {
      auto opened = OpenLog(options);
      ASSERT_TRUE(opened.ok()) << opened.status().ToString();
      std::unique_ptr<DurableLog> log = std::move(opened).value();
      const auto take_over = [&] {
        const std::string found = ShowModel(*log);
        latest.push_back(std::move(model));
        std::string wanted;
        for (const auto& state : latest) {
          wanted += ShowModel(*state) + "\n";
          if (ShowModel(*state) == found) model = std::make_unique<MemoryStorage>(*state);
        }
        latest.clear();
        ASSERT_TRUE(model) << found << "\nis none of\n" << wanted;
      };
      const auto resume = [&](const Status& failure) {
        ASSERT_EQ(failure.code(), StatusCode::kIo) << failure.ToString();
        const Status resumed = log->Resume();
        ASSERT_TRUE(resumed.ok()) << resumed.ToString();
        ASSERT_NO_FATAL_FAILURE(take_over());
        // The next sync makes the state that Resume has read durable.
        latest.push_back(std::make_unique<MemoryStorage>(*model));
      };
      ASSERT_NO_FATAL_FAILURE(take_over());
      for (int step = 0; step < 120; ++step) {
        if (random.OneIn(15)) ++term;
        const Mutation mutation(*model, term, sync_one_in, &random);
        const bool fails = random.OneIn(60);
        if (fails) fault_fs.faults().FailAllSyncs(true);
        latest.push_back(std::make_unique<MemoryStorage>(*model));
        const Status status = mutation.Apply(log.get());
        ASSERT_TRUE(mutation.Apply(model.get()).ok());
        fault_fs.faults().FailAllSyncs(false);
        if (!status.ok()) {
          ASSERT_NO_FATAL_FAILURE(resume(status));
        } else if (mutation.synced()) {
          latest.clear();
        }
        if (random.OneIn(20)) {
          ASSERT_EQ(ShowModel(*log), ShowModel(*model));
        }
      }
      if (random.OneIn(3)) {
        // A full segment's sync may have failed in the background.
        if (const Status status = log->Sync(); !status.ok()) {
          ASSERT_NO_FATAL_FAILURE(resume(status));
        } else {
          latest.clear();
        }
      }
      fault_fs.Crash(random.OneIn(2) ? storage::FaultInjectionFs::Tails::kTear
                                     : storage::FaultInjectionFs::Tails::kDrop);
    }
  }
}

INSTANTIATE_TEST_SUITE_P(All, LogModel, ::testing::Values("rocksdb", "leveldb", "segments"),
                         [](const auto& param) { return param.param; });

}  // namespace
}  // namespace kiwi::raft
