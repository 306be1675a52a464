#include "commands/types/hll.h"

#include <algorithm>
#include <bit>
#include <cmath>
#include <cstring>
#include <limits>

#include "base/function_ref.h"

namespace kiwi::commands {
namespace {

constexpr std::string_view kMagic = "HYLL";
constexpr size_t kEncodingAt = 4;
constexpr size_t kCountAt = 8;
// The offset of the cached count's top byte, which has the "outdated" bit.
constexpr size_t kOutdatedAt = 15;
constexpr char kOutdated = '\x80';
constexpr char kDense = 0;
constexpr char kSparse = 1;

constexpr int kIndexBits = 14;
constexpr int kValueMax = 64 - kIndexBits + 1;  // The highest value that a register can reach.
constexpr int kSparseValueMax = 32;
// The longest run of nonzero registers that one opcode can encode.
constexpr int kSparseRunMax = 4;
constexpr int kShortZeroRunMax = 64;

// MurmurHash64A with the seed that Redis uses.
uint64_t HashOf(std::string_view bytes) {
  constexpr uint64_t kFactor = 0xc6a4a7935bd1e995;
  const auto mixed = [](uint64_t word) {
    word *= kFactor;
    return (word ^ (word >> 47)) * kFactor;
  };
  uint64_t hash = 0xadc83b19 ^ (bytes.size() * kFactor);
  for (; bytes.size() >= 8; bytes.remove_prefix(8)) {
    uint64_t word;
    std::memcpy(&word, bytes.data(), sizeof(word));
    hash = (hash ^ mixed(word)) * kFactor;
  }
  if (!bytes.empty()) {
    uint64_t word = 0;
    std::memcpy(&word, bytes.data(), bytes.size());
    hash = (hash ^ word) * kFactor;
  }
  hash = (hash ^ (hash >> 47)) * kFactor;
  return hash ^ (hash >> 47);
}

// --- dense registers: 8 of them in 6 bytes ---

constexpr size_t kGroupRegisters = 8;
constexpr size_t kGroupBytes = 6;

// Unpacks eight 6-bit registers into one byte each, by shifting apart groups of 24, 12 and then 6
// bits.
uint64_t Spread(const char* group) {
  // A load of six bytes would stall, so take along the bytes before. The header precedes all
  // groups.
  constexpr size_t kBytesBefore = sizeof(uint64_t) - kGroupBytes;
  uint64_t word = 0;
  std::memcpy(&word, group - kBytesBefore, sizeof(word));
  word >>= 8 * kBytesBefore;
  word = (word & 0x0000000000ffffff) | (word & 0x0000ffffff000000) << 8;
  word = (word & 0x00000fff00000fff) | (word & 0x00fff00000fff000) << 4;
  return (word & 0x003f003f003f003f) | (word & 0x0fc00fc00fc00fc0) << 2;
}

void Unpack(std::string_view value, HllRegisters* registers) {
  const char* group = value.data() + kHllHeaderBytes;
  for (size_t i = 0; i < registers->size(); i += kGroupRegisters, group += kGroupBytes) {
    const uint64_t spread = Spread(group);
    std::memcpy(registers->data() + i, &spread, sizeof(spread));
  }
}

// Returns the maximum of each of eight pairs of unpacked registers.
uint64_t MaxOfEach(uint64_t a, uint64_t b) {
  constexpr uint64_t kTopBits = 0x8080808080808080;
  const uint64_t a_wins = ((a | kTopBits) - b) & kTopBits;  // No byte borrows from the next.
  return b ^ ((a ^ b) & (a_wins - (a_wins >> 7)));
}

void MergeDense(std::string_view value, HllRegisters* registers) {
  const char* group = value.data() + kHllHeaderBytes;
  for (size_t i = 0; i < registers->size(); i += kGroupRegisters, group += kGroupBytes) {
    uint64_t word = 0;
    std::memcpy(&word, registers->data() + i, sizeof(word));
    word = MaxOfEach(word, Spread(group));
    std::memcpy(registers->data() + i, &word, sizeof(word));
  }
}

void Pack(const HllRegisters& registers, char* group) {
  for (size_t i = 0; i < registers.size(); i += kGroupRegisters, group += kGroupBytes) {
    uint64_t word = 0;
    for (size_t j = kGroupRegisters; j-- > 0;) word = word << 6 | registers[i + j];
    std::memcpy(group, &word, kGroupBytes);
  }
}

// The location of a register in the dense encoding, where every three bytes hold four registers.
struct DensePlace {
  explicit DensePlace(int index)
      : at(kHllHeaderBytes + static_cast<size_t>(index) / 4 * 3), shift(index % 4 * 6) {}
  int Get(const char* value) const {
    uint32_t word = 0;
    std::memcpy(&word, value + at, 3);
    return static_cast<int>(word >> shift & 63);
  }
  void Set(char* value, int wanted) const {
    uint32_t word = 0;
    std::memcpy(&word, value + at, 3);
    word = (word & ~(63u << shift)) | static_cast<uint32_t>(wanted) << shift;
    std::memcpy(value + at, &word, 3);
  }

  size_t at;
  int shift;
};

// --- sparse registers ---

struct Run {
  int value = 0;
  int length = 0;
  size_t bytes = 0;  // 0 at the end of the value.
};

Run RunAt(std::string_view value, size_t at) {
  if (at >= value.size()) return {};
  const auto first = static_cast<uint8_t>(value[at]);
  if ((first & 0x80) != 0) return {(first >> 2 & 31) + 1, (first & 3) + 1, 1};
  if ((first & 0x40) == 0) return {0, (first & 63) + 1, 1};
  const int second = at + 1 < value.size() ? static_cast<uint8_t>(value[at + 1]) : 0;
  return {0, ((first & 63) << 8 | second) + 1, 2};
}

void AppendRun(std::string* out, int value, int length) {
  if (length == 0) return;
  if (value > 0) {
    out->push_back(static_cast<char>(0x80 | (value - 1) << 2 | (length - 1)));
  } else if (length <= kShortZeroRunMax) {
    out->push_back(static_cast<char>(length - 1));
  } else {
    out->push_back(static_cast<char>(0x40 | (length - 1) >> 8));
    out->push_back(static_cast<char>(length - 1));
  }
}

// Visits each run of a sparse value with the index of its first register. Returns false unless the
// runs cover all registers exactly.
bool ForEachRun(std::string_view value, FunctionRef<void(int first, const Run&)> visit) {
  int first = 0;
  for (size_t at = kHllHeaderBytes; at < value.size();) {
    const Run run = RunAt(value, at);
    if (run.bytes == 0 || run.length > kHllRegisterCount - first) return false;
    visit(first, run);
    first += run.length;
    at += run.bytes;
  }
  return first == kHllRegisterCount;
}

// --- the estimate ---
// See O. Ertl, "New cardinality estimation algorithms for HyperLogLog sketches" (2017).

using Histogram = std::array<int, 64>;  // The number of registers with each value.

double Sigma(double x) {
  if (x == 1) return std::numeric_limits<double>::infinity();
  double sum = x;
  double before = 0;
  for (double weight = 1; sum != before; weight += weight) {
    x *= x;
    before = sum;
    sum += x * weight;
  }
  return sum;
}

double Tau(double x) {
  if (x == 0 || x == 1) return 0;
  double sum = 1 - x;
  double before = 0;
  for (double weight = 0.5; sum != before; weight *= 0.5) {
    x = std::sqrt(x);
    before = sum;
    sum -= (1 - x) * (1 - x) * weight;
  }
  return sum / 3;
}

int64_t Estimate(const Histogram& histogram) {
  constexpr double kCount = kHllRegisterCount;
  constexpr double kAlpha = 0.721347520444481703680;  // 1 / (2 ln 2)
  double sum = kCount * Tau((kCount - histogram[kValueMax]) / kCount);
  for (size_t value = kValueMax - 1; value > 0; --value) sum = (sum + histogram[value]) * 0.5;
  sum += kCount * Sigma(histogram[0] / kCount);
  const double estimate = kAlpha * kCount * kCount / sum;
  // The estimate overflows only if a client has forged the registers. Redis returns INT64_MIN in
  // that case.
  if (!(estimate < 0x1p63)) return std::numeric_limits<int64_t>::min();
  return std::llround(estimate);
}

}  // namespace

HllRegister HllRegisterOf(std::string_view element) {
  const uint64_t hash = HashOf(element);
  const uint64_t rest = hash >> kIndexBits | uint64_t{1} << (64 - kIndexBits);
  return {static_cast<int>(hash % kHllRegisterCount), std::countr_zero(rest) + 1};
}

bool IsHll(std::string_view value) {
  if (value.size() < kHllHeaderBytes || !value.starts_with(kMagic)) return false;
  return value[kEncodingAt] == kSparse || IsDenseHll(value);
}

bool IsDenseHll(std::string_view value) {
  return value.size() == kHllDenseBytes && value[kEncodingAt] == kDense;
}

std::optional<int64_t> CountHll(std::string_view value) {
  if ((value[kOutdatedAt] & kOutdated) == 0) {
    int64_t count;
    std::memcpy(&count, value.data() + kCountAt, sizeof(count));
    return count;
  }
  if (IsDenseHll(value)) {
    HllRegisters registers;
    Unpack(value, &registers);
    return CountHll(registers);
  }
  Histogram histogram{};
  const bool valid = ForEachRun(
      value, [&](int, const Run& run) { histogram[static_cast<size_t>(run.value)] += run.length; });
  return valid ? std::optional(Estimate(histogram)) : std::nullopt;
}

int64_t CountHll(const HllRegisters& registers) {
  std::array<Histogram, 4> parts{};  // Independent counters avoid stalls between increments.
  for (size_t i = 0; i < registers.size(); i += parts.size()) {
    for (size_t j = 0; j < parts.size(); ++j) ++parts[j][registers[i + j]];
  }
  Histogram histogram{};
  for (const Histogram& part : parts) {
    for (size_t i = 0; i < part.size(); ++i) histogram[i] += part[i];
  }
  return Estimate(histogram);
}

bool MergeHll(std::string_view value, HllRegisters* registers) {
  if (IsDenseHll(value)) {
    MergeDense(value, registers);
    return true;
  }
  return ForEachRun(value, [&](int first, const Run& run) {
    if (run.value == 0) return;
    for (int i = first; i < first + run.length; ++i) {
      uint8_t& to = (*registers)[static_cast<size_t>(i)];
      to = std::max(to, static_cast<uint8_t>(run.value));
    }
  });
}

std::string DescribeHllRuns(std::string_view value) {
  std::string text;
  size_t at = kHllHeaderBytes;
  for (Run run = RunAt(value, at); run.bytes > 0; run = RunAt(value, at)) {
    if (!text.empty()) text += ' ';
    text += run.value > 0 ? "v:" + std::to_string(run.value) + "," : run.bytes == 1 ? "z:" : "Z:";
    text += std::to_string(run.length);
    at += run.bytes;
  }
  return text;
}

bool WouldRaiseDenseHll(std::string_view value, HllRegister wanted) {
  return DensePlace(wanted.index).Get(value.data()) < wanted.value;
}

bool WouldRaiseHll(std::string_view value, HllRegister wanted) {
  if (IsDenseHll(value)) return WouldRaiseDenseHll(value, wanted);
  if (wanted.value > kSparseValueMax) return true;
  int covered = 0;  // Registers in the runs so far.
  for (size_t at = kHllHeaderBytes;;) {
    const Run run = RunAt(value, at);
    covered += run.length;
    if (wanted.index < covered || run.bytes == 0) return run.value < wanted.value;
    at += run.bytes;
  }
}

bool RaiseDenseHll(char* value, HllRegister wanted) {
  const DensePlace place(wanted.index);
  if (place.Get(value) >= wanted.value) return false;
  place.Set(value, wanted.value);
  value[kOutdatedAt] = static_cast<char>(value[kOutdatedAt] | kOutdated);
  return true;
}

HllWriter::HllWriter(std::string_view value, int64_t sparse_bytes_max)
    : bytes_(value), sparse_bytes_max_(static_cast<size_t>(sparse_bytes_max)) {
  if (!value.empty()) return;
  bytes_ = kMagic;
  bytes_.resize(kHllHeaderBytes);
  bytes_[kEncodingAt] = kSparse;
  AppendRun(&bytes_, 0, kHllRegisterCount);
  MarkOutdated();
}

void HllWriter::MarkOutdated() {
  bytes_[kOutdatedAt] = static_cast<char>(bytes_[kOutdatedAt] | kOutdated);
}

void HllWriter::ReplaceByDense(const HllRegisters& registers) {
  bytes_.resize(kHllDenseBytes);
  bytes_[kEncodingAt] = kDense;
  Pack(registers, bytes_.data() + kHllHeaderBytes);
}

bool HllWriter::MakeDense() {
  if (IsDenseHll(bytes_)) return true;
  HllRegisters registers{};
  if (!MergeHll(bytes_, &registers)) return false;
  ReplaceByDense(registers);
  return true;
}

HllWriter::Result HllWriter::Raise(HllRegister wanted) {
  if (!IsDenseHll(bytes_)) {
    if (wanted.value <= kSparseValueMax) return RaiseSparse(wanted);
    if (!MakeDense()) return Result::kMalformed;
  }
  return RaiseDenseHll(bytes_.data(), wanted) ? Result::kRaised : Result::kKept;
}

HllWriter::Result HllWriter::RaiseSparse(HllRegister wanted) {
  Place here = resume_;
  Run run = RunAt(bytes_, here.at);
  if (wanted.index < here.first + run.length) {
    here = {};
    run = RunAt(bytes_, here.at);
  }
  Place before = here;
  while (run.bytes > 0 && wanted.index >= here.first + run.length) {
    before = here;
    here = {here.at + run.bytes, here.first + run.length};
    run = RunAt(bytes_, here.at);
  }
  if (run.bytes == 0) return Result::kMalformed;
  resume_ = before;
  if (run.value >= wanted.value) return Result::kKept;

  std::string parts;  // The run, split around the register.
  AppendRun(&parts, run.value, wanted.index - here.first);
  AppendRun(&parts, wanted.value, 1);
  AppendRun(&parts, run.value, here.first + run.length - 1 - wanted.index);
  if (parts.size() > run.bytes && bytes_.size() + parts.size() - run.bytes > sparse_bytes_max_) {
    if (!MakeDense()) return Result::kMalformed;
    RaiseDenseHll(bytes_.data(), wanted);
    return Result::kRaised;
  }
  bytes_.replace(here.at, run.bytes, parts);
  JoinRuns(before.at);
  MarkOutdated();
  return Result::kRaised;
}

// Merges adjacent runs that have the same value, exactly as Redis does, so that the resulting bytes
// are identical. Starts at `at`, the run before the changed one, and takes five steps. Each step
// either merges two runs or advances to the next run.
void HllWriter::JoinRuns(size_t at) {
  for (int attempts = 0; attempts < 5 && at < bytes_.size(); ++attempts) {
    const Run run = RunAt(bytes_, at);
    const Run next = RunAt(bytes_, at + run.bytes);
    if (run.value == 0 || next.value != run.value || run.length + next.length > kSparseRunMax) {
      at += std::max<size_t>(run.bytes, 1);
      continue;
    }
    std::string joint;
    AppendRun(&joint, run.value, run.length + next.length);
    bytes_.replace(at, 2, joint);
  }
}

}  // namespace kiwi::commands
