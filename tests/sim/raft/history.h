// The operations that clients saw, and a check of their linearizability, key by key
// (testing/linearizability.h).
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "testing/linearizability.h"

namespace kiwi::sim {

struct Op {
  static constexpr uint64_t kNever = testing::Span::kNever;
  bool write = false;
  uint64_t key = 0;
  uint64_t value = 0;     // written (each value once), or read; 0 is the initial value
  uint64_t start = 0;     // event numbers
  uint64_t end = kNever;  // kNever: the outcome is not known
  bool failed = false;    // it certainly did not happen
};

class History {
 public:
  size_t Begin(bool write, uint64_t key, uint64_t value, uint64_t now);
  void End(size_t op, uint64_t value, uint64_t now);
  void Fail(size_t op) { ops_[op].failed = true; }
  const Op& op(size_t i) const { return ops_[i]; }
  size_t size() const { return ops_.size(); }

  // Returns an empty string, or a description of the violation.
  std::string Check() const;

 private:
  std::vector<Op> ops_;
};

// Checks the operations on one key. `ops` must not include failed operations.
bool IsLinearizable(const std::vector<Op>& ops);

}  // namespace kiwi::sim
