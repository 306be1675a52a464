// Bounds the work and the memory of operations on documents. A short path or a small value can ask
// for far more than one pass over a document, so every operation whose cost is not obvious takes a
// Meter, and stops once it has run out.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>

#include "base/memory_account.h"
#include "base/status.h"

namespace kiwi::json {

// How Path::Parse treats the operator =~ (pattern.h).
enum class Patterns : uint8_t {
  kUnknown,  // Refused with the error of keyspace::old::kNoJsonPatterns.
  kRefused,
  kAllowed,  // Only for operations that run on a single node.
};

// Counts work in units of about 5 ns, and memory in bytes. All charges follow from the documents
// and the arguments, so every node stops at the same step. Once a charge has failed, all later ones
// fail too, and the results of the operations must be discarded. Not thread-safe.
class Meter {
 public:
  // No limit lets one operation hold more memory than this.
  static constexpr int64_t kBytesMax = int64_t{1} << 30;
  // All grants together add at most this work. Even at 25 ns a unit, that stays within the five
  // seconds that the applier's watchdog allows beyond apply-work-limit (engine/engine.cc).
  static constexpr int64_t kGrantedWorkMax = 150'000'000;

  Meter(int64_t work, int64_t bytes) : work_max_(work), bytes_left_(std::min(bytes, kBytesMax)) {}
  // Returns a meter for callers that have bounded their input themselves.
  static Meter Unlimited() {
    Meter meter(INT64_MAX, 0);
    meter.bytes_left_ = INT64_MAX;
    return meter;
  }

  bool exhausted() const { return exhausted_; }
  Status status() const {
    return exhausted_ ? Status(StatusCode::kAborted, "ERR the operation is too costly") : Status();
  }
  int64_t work_done() const { return work_done_; }

  // Spend and Hold return false if the meter has run out.
  bool Spend(size_t work) {
    work_done_ += static_cast<int64_t>(work);
    exhausted_ |= work_done_ > work_max_;
    return !exhausted_;
  }
  bool Hold(size_t bytes) {
    bytes_left_ -= static_cast<int64_t>(bytes);
    exhausted_ |= bytes_left_ < 0;
    return Foresee(0);
  }
  void Release(size_t bytes) { bytes_left_ += static_cast<int64_t>(bytes); }
  // Raises the limits. It does not revive a meter that has run out.
  void Grant(int64_t work, int64_t bytes) {
    work = std::min(work, kGrantedWorkMax - work_granted_);
    work_granted_ += work;
    work_max_ += work;
    bytes_left_ = std::min(bytes_left_ + bytes, kBytesMax);
  }

  // For reads that are not logged: until this is called with null, all further memory must also fit
  // into `reservation`, or the meter runs out. Do not call Grant meanwhile.
  void ReserveFrom(memory::Reservation* reservation) {
    reservation_ = reservation;
    bytes_left_unreserved_ = bytes_left_;
  }
  bool reserves() const { return reservation_ != nullptr; }
  bool refused() const { return refused_; }  // True if the reservation has made the meter run out.
  // Reserves `bytes` beyond the held ones, without a charge. Returns false if the meter has run
  // out.
  bool Foresee(size_t bytes) {
    if (!reserves() || exhausted_) return !exhausted_;
    const uint64_t peak = static_cast<uint64_t>(bytes_left_unreserved_ - bytes_left_) + bytes;
    exhausted_ = refused_ = peak > reservation_->bytes() && !reservation_->TryResize(peak);
    return !exhausted_;
  }

  Patterns patterns() const { return patterns_; }
  void set_patterns(Patterns patterns) { patterns_ = patterns; }
  // Whether texts and paths are parsed by keyspace::old::kStrictJson.
  bool strict() const { return strict_; }
  void set_strict(bool strict) { strict_ = strict; }

 private:
  int64_t work_max_;
  int64_t work_granted_ = 0;
  int64_t work_done_ = 0;
  int64_t bytes_left_;
  bool exhausted_ = false;
  bool refused_ = false;
  bool strict_ = false;
  Patterns patterns_ = Patterns::kRefused;
  memory::Reservation* reservation_ = nullptr;
  int64_t bytes_left_unreserved_ = 0;  // bytes_left_ at the call of ReserveFrom.
};

// Returns the work of copying or comparing `bytes`.
constexpr size_t WorkOfCopy(size_t bytes) { return 1 + bytes / 16; }

}  // namespace kiwi::json
