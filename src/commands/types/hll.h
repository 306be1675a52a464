// A HyperLogLog has 16384 registers, from which it estimates the number of distinct elements. It is
// stored as a string, byte for byte as in Redis 7.0:
//
//   "HYLL"; 1 byte of encoding; 3 zero bytes; the cached count in 8 bytes, little-endian, whose
//   top bit marks it as outdated; the registers.
//
// The dense encoding (0) has 6 bits for each register, starting at the lowest bit of the first
// byte. The sparse encoding (1) has runs of equal registers: 00nnnnnn and 01nnnnnn nnnnnnnn stand
// for n+1 registers with the value 0, and 1vvvvvnn for n+1 registers with the value v+1.
//
// Clients can write any bytes, so every function here is safe for all values that IsHll accepts.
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

// A longer value is malformed, since no sparse encoding needs more than two bytes for a register.
inline constexpr size_t kHllBytesMax = kHllHeaderBytes + size_t{2} * kHllRegisterCount;

using HllRegisters = std::array<uint8_t, kHllRegisterCount>;

struct HllRegister {
  int index;
  int value;
};
// Hashes an element to a register index and a value. Adding the element raises that register to at
// least this value.
HllRegister HllRegisterOf(std::string_view element);

// Returns true if `value` has a valid HyperLogLog header. The registers may still be malformed.
bool IsHll(std::string_view value);
bool IsDenseHll(std::string_view value);
// Returns the estimated cardinality, using the cached count if it is up to date. Returns nullopt if
// `value` is malformed.
std::optional<int64_t> CountHll(std::string_view value);
int64_t CountHll(const HllRegisters& registers);
// Merges `value` into *registers, keeping the maximum for each register. Returns false if `value`
// is malformed, in which case *registers may have been partly updated.
[[nodiscard]] bool MergeHll(std::string_view value, HllRegisters* registers);
// Returns the runs of a sparse value as text, for PFDEBUG.
std::string DescribeHllRuns(std::string_view value);

// Raises a register in place. `value` must be in the dense encoding and kHllDenseBytes long.
// Returns false if the register was already high enough.
bool RaiseDenseHll(char* value, HllRegister wanted);
bool WouldRaiseDenseHll(std::string_view value, HllRegister wanted);
// Returns true if raising the register `wanted` would change `value`, which may be sparse or dense.
// Also returns true if `value` is malformed or would be converted to the dense encoding.
bool WouldRaiseHll(std::string_view value, HllRegister wanted);

// Edits a private copy of a HyperLogLog, which must be at most kHllBytesMax long. As in Redis, the
// bytes of a sparse result depend on the order of the changes.
class HllWriter {
 public:
  enum class Result : uint8_t { kKept, kRaised, kMalformed };

  // Starts a new HyperLogLog if `value` is empty.
  HllWriter(std::string_view value, int64_t sparse_bytes_max);

  std::string_view bytes() const { return bytes_; }
  Result Raise(HllRegister wanted);
  [[nodiscard]] bool MakeDense();  // Returns false if the value is malformed.
  void ReplaceByDense(const HllRegisters& registers);
  void MarkOutdated();

 private:
  // The position of a run of equal registers.
  struct Place {
    size_t at = kHllHeaderBytes;
    int first = 0;  // Index of its first register.
  };

  Result RaiseSparse(HllRegister wanted);
  void JoinRuns(size_t at);

  std::string bytes_;
  const size_t sparse_bytes_max_;
  Place resume_;  // The run at which to resume when searching for a higher register index.
};

}  // namespace kiwi::commands
