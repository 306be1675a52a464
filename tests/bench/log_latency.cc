// Latency of an append with sync, for each engine of the Raft log. The engines take turns, so that
// a disk whose speed changes is as fair to each as it can be. Prints a Markdown table.
//
//   log_latency [folder] [rounds] [payload bytes]
#include <algorithm>
#include <array>
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <memory>
#include <string>
#include <vector>

#include "base/check.h"
#include "base/log.h"
#include "raft/log/open_log.h"

namespace kiwi::raft {
namespace {

constexpr std::array kEngines = {"segments", "rocksdb", "leveldb"};
constexpr std::array kBatchSizes = {1, 16};
constexpr int kWritesInTurn = 200;
constexpr uint64_t kCompactBytes = uint64_t{16} << 20;

class Subject {
 public:
  Subject(const std::string& engine, const std::string& folder) {
    OpenLogOptions options;
    options.backend.name = engine;
    options.backend.path = folder + "/" + engine;
    options.backend.profile = storage::Profile::kLog;
    options.segment_bytes = uint64_t{4} << 20;
    log_ = std::move(OpenLog(options)).value();
  }

  // Returns the microseconds of each write.
  std::vector<double> Turn(int entries, const Payload& payload) {
    std::vector<double> times;
    for (int i = 0; i < kWritesInTurn; ++i) {
      std::vector<Entry> batch(entries);
      for (Entry& entry : batch) entry = {1, ++last_, EntryType::kNormal, payload};
      const HardState hard_state{1, 1, batch.front().index - 1};
      LogBatch write;
      write.entries = &batch;
      write.hard_state = &hard_state;
      const auto start = std::chrono::steady_clock::now();
      KIWI_CHECK(log_->Write(write).ok(), "write");
      const std::chrono::duration<double, std::micro> time =
          std::chrono::steady_clock::now() - start;
      times.push_back(time.count());
    }
    if (log_->SizeBytes() > kCompactBytes) {
      KIWI_CHECK(log_->CreateSnapshot({.index = last_, .term = 1}).ok(), "snapshot");
      KIWI_CHECK(log_->Compact(last_).ok() && log_->ReleaseSpace().ok(), "compact");
    }
    return times;
  }

 private:
  std::unique_ptr<DurableLog> log_;
  LogIndex last_ = 0;
};

void Run(const std::string& folder, int rounds, size_t bytes) {
  const auto payload = std::make_shared<const std::string>(bytes, 'p');
  std::vector<std::unique_ptr<Subject>> subjects;
  for (const char* engine : kEngines) subjects.push_back(std::make_unique<Subject>(engine, folder));
  std::printf(
      "| entries per batch | engine | median µs | mean µs | p99 µs |\n|---:|---|---:|---:|---:|\n");
  for (const int entries : kBatchSizes) {
    std::array<std::vector<double>, kEngines.size()> times;
    for (int round = 0; round < rounds; ++round) {
      for (size_t i = 0; i < subjects.size(); ++i) {
        const std::vector<double> turn = subjects[i]->Turn(entries, payload);
        times[i].insert(times[i].end(), turn.begin(), turn.end());
      }
    }
    for (size_t i = 0; i < times.size(); ++i) {
      std::sort(times[i].begin(), times[i].end());
      double sum = 0;
      for (const double time : times[i]) sum += time;
      const size_t count = times[i].size();
      std::printf("| %d | %s | %.0f | %.0f | %.0f |\n", entries, kEngines[i], times[i][count / 2],
                  sum / static_cast<double>(count), times[i][count * 99 / 100]);
    }
  }
}

}  // namespace
}  // namespace kiwi::raft

int main(int argc, char** argv) {
  const std::string folder = std::string(argc > 1 ? argv[1] : ".") + "/log-latency";
  const int rounds = argc > 2 ? std::atoi(argv[2]) : 20;
  const size_t bytes = argc > 3 ? std::strtoul(argv[3], nullptr, 10) : 200;
  kiwi::LogLevels quiet;
  quiet.fill(kiwi::LogLevel::kError);
  kiwi::SetLogLevels(quiet);
  kiwi::raft::Run(folder, rounds, bytes);
  std::filesystem::remove_all(folder);
  return 0;
}
