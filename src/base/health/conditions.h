// A node's conditions: the one list from which every report of its health is derived
// (docs/decisions/090).
//
// The feature that knows a fact declares its Kind, and checks it in one row:
//
//   constexpr health::Kind kLogFull = {"log-full", Severity::kUnavailable, kUnready, "raise ..."};
//   out.Check(kLogFull, If(log_full, "the log has reached its limit"));
//
// No class in this file is thread-safe. The caller passes in the current time.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace kiwi::health {

// A member that is silent or lags this long counts as missing, for its peers and for kiwi-ctl.
inline constexpr int64_t kLateMs = 5000;

enum class Severity : uint8_t {
  kWarning,      // The node does not do what its operator has written.
  kDegraded,     // The node serves, but one more fault would hurt, or a configured limit applies.
  kUnavailable,  // Clients of the node get errors, or wait.
};

std::string_view NameOf(Severity severity);

// The consequences of a condition, besides those of its severity.
enum Effect : uint8_t {
  kNoEffect = 0,
  kUnready = 1 << 0,     // /readyz fails, which takes the node out of a load balancer.
  kFailsReads = 1 << 1,  // PING fails, and Sentinel clients see the node as down.
  // The cause lies in this node, not in its cluster. While the node leads, its followers cannot
  // write either, and the balancer scores it 0.
  kNodeFault = 1 << 2,
  kFailsRestart = 1 << 3,  // The node would not start again, so `kiwi-ctl status --wait` waits.
  // With kUnready: the node still answers reads, so it stays ready unless another would do better.
  kSparesReads = 1 << 4,
  kPassing = 1 << 5,  // A healthy start or stop may cause it; see ConditionList.
};

// A kind of condition. Instances must have static storage duration.
struct Kind {
  std::string_view name;  // Stable, because scripts and alerts match it.
  Severity severity;
  uint8_t effects;  // A set of Effect bits.
  std::string_view remedy;
};

struct Condition {
  const Kind* kind = nullptr;
  std::string message;
  std::string remedy;
  int64_t since_unix_ms = 0;

  // Returns "name: message; remedy".
  std::string ToString() const;
};

// The result of one check of all kinds.
struct Conditions {
  std::vector<const Kind*> kinds;  // All kinds, whether they hold or not.
  std::vector<Condition> active;   // The most severe first, and otherwise in the order of the rows.
  bool best_available = false;     // No other member works without a fault.

  // Each returns the first active condition that matches, or null.
  const Condition* Find(const Kind& kind) const;
  const Condition* Find(Severity severity) const;
  const Condition* Find(Effect effect) const;

  bool ready() const;
  // Returns "healthy", "degraded" or "unavailable". A warning leaves a node healthy.
  std::string_view summary() const;
};

// Remembers since when each condition has held, and logs its beginning and its end. A condition
// that ends within a second is not logged, because every start and every election has some.
//
// The beginning is a warning, except for a kPassing condition while a node starts or stops. That
// one becomes a warning only if it outlasts the start or stop, or lasts a minute.
class ConditionList {
 public:
  struct Options {
    int64_t after_ms = 0;     // The fact counts only once it has held this long.
    std::string_view remedy;  // Replaces the kind's remedy, unless it is empty.
  };

  // Begins a check of all kinds. `monotonic_ms` must not decrease between calls. `in_transition`
  // says that this node or another member is starting or stopping.
  void Begin(int64_t monotonic_ms, int64_t unix_ms, bool in_transition = false);
  // Records that `kind` holds, or that it does not if `message` is empty. Returns true if the
  // condition is active. Call this once for each kind between Begin and Finish.
  bool Check(const Kind& kind, std::string message, const Options& options);
  bool Check(const Kind& kind, std::string message) {
    return Check(kind, std::move(message), Options());
  }
  // Returns the conditions that the rows so far have found, in the order of the rows.
  const Conditions& found() const { return found_; }
  Conditions Finish();

 private:
  struct Fact {
    const Kind* kind;
    int64_t since_ms;  // Monotonic.
    int64_t since_unix_ms;
    bool logged = false;
    bool warned = false;
  };

  void Log(const Condition& condition, Fact& fact) const;

  int64_t now_ms_ = 0;
  int64_t now_unix_ms_ = 0;
  std::optional<int64_t> transition_ms_;  // The time of the last check during a transition.
  std::vector<Fact> facts_;
  Conditions found_;
};

// Returns `message` if `holds`, and otherwise an empty string. For the rows of
// ConditionList::Check.
inline std::string If(bool holds, std::string message) {
  return holds ? std::move(message) : std::string();
}

// Measures how long work has waited without any of it completing.
class StallTimer {
 public:
  // Takes a sample, and returns the duration of the stall in milliseconds, or 0. `completed` is a
  // counter of finished work. Call this several times a second.
  //
  // A stall outlasts a gap of up to a second in `waiting`, because a client whose request has
  // failed soon sends another. Time in which the whole process was suspended does not count.
  int64_t Observe(int64_t now_ms, bool waiting, uint64_t completed);

 private:
  std::optional<int64_t> sampled_ms_;
  uint64_t completed_ = 0;
  int64_t stalled_ms_ = 0;
  int64_t idle_ms_ = 0;
};

}  // namespace kiwi::health
