// Samples the calls of this node's clients, for the report and for a session of HOTKEYS. While
// neither wants them, the recorder has no observer, and calls cost nothing more.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>
#include <tuple>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "monitoring/top/report.h"
#include "request/stages/command_recorder.h"

namespace kiwi::monitoring {

// The arguments of HOTKEYS START.
struct HotKeysOptions {
  static constexpr uint32_t kCountMax = 64;

  bool cpu = false;
  bool net = false;
  uint32_t count = 10;
  uint32_t duration_s = 0;  // 0: until HOTKEYS STOP.
  uint32_t ratio = 1;
  std::vector<uint16_t> slots;  // Ascending. Empty: all.

  bool Valid() const { return count <= kCountMax && ratio > 0; }
  static auto Fields(auto& o) {
    return std::tie(o.cpu, o.net, o.count, o.duration_s, o.ratio, o.slots);
  }
};

// The state of a session of HOTKEYS.
struct HotKeys {
  HotKeysOptions options;
  bool active = false;
  int64_t start_unix_ms = 0;
  int64_t duration_ms = 0;
  int64_t user_ms = 0;  // The processor time of the whole process.
  int64_t system_ms = 0;
  CallRow all;
  CallRow selected;  // The calls in the selected slots,
  CallRow sampled;   // and those of them that the keys' figures cover.
  std::vector<CallRow> by_cpu;
  std::vector<CallRow> by_net;

  // Adds the figures of another member.
  void Add(const HotKeys& other);
  static auto Fields(auto& h) {
    return std::tie(h.options, h.active, h.start_unix_ms, h.duration_ms, h.user_ms, h.system_ms,
                    h.all, h.selected, h.sampled, h.by_cpu, h.by_net);
  }
};

// Thread-safe. Must outlive all calls of clients.
class CallSampler final : private request::CallObserver {
 public:
  CallSampler(request::CommandRecorder* recorder, Clock* clock)
      : recorder_(*recorder), clock_(*clock) {}

  // --- for the report ---
  // Fills in the rates of calls, in which older seconds count less and less. The first call begins
  // the sampling. Call it about once a second.
  void Describe(TopReport* report) KIWI_EXCLUDES(mu_);
  void EndRates() KIWI_EXCLUDES(mu_);

  // --- for HOTKEYS ---
  void StartSession(const HotKeysOptions& options) KIWI_EXCLUDES(mu_);  // Replaces any other.
  void StopSession() KIWI_EXCLUDES(mu_);
  void ResetSession() KIWI_EXCLUDES(mu_);
  std::optional<HotKeys> ReadSession() KIWI_EXCLUDES(mu_);

 private:
  // The counts are multiplied by kRateSeconds, so that small ones decay smoothly.
  struct Rates {
    int64_t begun_ns = 0;
    int64_t described_ns = 0;
    double seconds = 0;  // The decayed time that the counts cover.
    CallRow total = {};
    Tally<CallRow> keys{&CallRow::calls};
    Tally<CallRow> commands{&CallRow::cpu_ns};
    Tally<CallRow> clients{&CallRow::cpu_ns};
  };
  struct Session {
    HotKeys state;
    int64_t begun_ns = 0;
    Tally<CallRow> by_cpu{&CallRow::cpu_ns};
    Tally<CallRow> by_net{&CallRow::net_bytes};
  };

  void OnCall(const request::SessionState& client, const request::Call& call,
              const request::CallSize& size) override;
  void AddToRates(const request::SessionState& client, const request::Call& call,
                  const CallRow& cost) KIWI_EXCLUDES(mu_);
  void AddToSession(const request::Call& call, const CallRow& cost) KIWI_EXCLUDES(mu_);
  // Returns the session's state as of now.
  HotKeys Measure() const KIWI_REQUIRES(mu_);
  void StopIfDue() KIWI_REQUIRES(mu_);
  // Tells OnCall and the recorder what is wanted.
  void Publish() KIWI_REQUIRES(mu_);

  request::CommandRecorder& recorder_;
  Clock& clock_;
  std::atomic<uint32_t> rates_ratio_{0};  // One call in this many is sampled. 0: none.
  std::atomic<bool> session_active_{false};

  Mutex mu_;
  std::optional<Rates> rates_ KIWI_GUARDED_BY(mu_);
  std::optional<Session> session_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::monitoring
