// The value of a HyperLogLog: 16384 registers that estimate how many different elements were added. It is
// a string, byte for byte as Redis 7.0 has it:
//
//   "HYLL"; 1 byte encoding; 3 bytes 0; 8 bytes the number of elements as it was last stored,
//   little-endian, whose top bit says that it is outdated; the registers.
//
// Dense (0): 6 bits a register, from the lowest bit of the first byte on. Sparse (1): runs of equal
// registers, 00nnnnnn (n+1 of 0), 01nnnnnn nnnnnnnn (the same) and 1vvvvvnn (n+1 of v+1).
//
// The bytes come from clients: every function here takes any bytes that IsHll accepts.
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace kiwi::commands {

inline constexpr int kHllRegisterCount = 16384;
inline constexpr size_t kHllHeaderBytes = 16;
inline constexpr size_t kHllDenseBytes = kHllHeaderBytes + kHllRegisterCount * 6 / 8;

// A longer value is malformed: no sparse one needs more than two bytes a register.
inline constexpr size_t kHllBytesMax = kHllHeaderBytes + size_t{2} * kHllRegisterCount;

using HllRegisters = std::array<uint8_t, kHllRegisterCount>;

struct HllRegister {
  int index;
  int value;
};
// Returns the register that an element raises, and to which value at least.
HllRegister HllRegisterOf(std::string_view element);

// True for what may be one: its registers can still be malformed.
bool IsHll(std::string_view value);
bool IsDenseHll(std::string_view value);
// Returns the estimate: the stored one, if it is not outdated. None: malformed.
std::optional<int64_t> CountHll(std::string_view value);
int64_t CountHll(const HllRegisters& registers);
// Raises the registers to those of the value. False: malformed, and some may have been raised.
[[nodiscard]] bool MergeHll(std::string_view value, HllRegisters* registers);
// Returns the runs of a sparse value as text, for PFDEBUG.
std::string DescribeHllRuns(std::string_view value);

// Raises a register of a dense value, which has kHllDenseBytes. False: it is not lower.
bool RaiseDenseHll(char* value, HllRegister wanted);
bool WouldRaiseDenseHll(std::string_view value, HllRegister wanted);
// Tells it for any value. Returns true as well if the value is malformed, or would become dense.
bool WouldRaiseHll(std::string_view value, HllRegister wanted);

// Changes a copy of a value, which is at most kHllBytesMax long. The resulting bytes of a sparse value depend on the
// order of the changes, as in Redis.
class HllWriter {
 public:
  enum class Result : uint8_t { kKept, kRaised, kMalformed };

  // Of a new value, if `value` is empty.
  HllWriter(std::string_view value, int64_t sparse_bytes_max);

  std::string_view bytes() const { return bytes_; }
  Result Raise(HllRegister wanted);
  [[nodiscard]] bool MakeDense();  // false: malformed
  void ReplaceByDense(const HllRegisters& registers);
  void MarkOutdated();

 private:
  // A run of equal registers, and where it lies.
  struct Place {
    size_t at = kHllHeaderBytes;
    int first = 0;  // register
  };

  Result RaiseSparse(HllRegister wanted);
  void JoinRuns(size_t at);

  std::string bytes_;
  const size_t sparse_bytes_max_;
  Place resume_;  // a run that begins there: registers behind it are looked for from it on
};

}  // namespace kiwi::commands
