// The id of a stream entry: a time in milliseconds and a sequence number.
#pragma once

#include <compare>
#include <cstdint>

#include "keyspace/value_stream.h"

namespace kiwi::keyspace {

struct StreamId {
  uint64_t ms = 0;
  uint64_t seq = 0;

  friend auto operator<=>(const StreamId&, const StreamId&) = default;

  static constexpr StreamId Max() { return {UINT64_MAX, UINT64_MAX}; }

  // Increment and Decrement return false, and change nothing, if the id would leave the valid
  // range.
  bool Increment() {
    if (*this == Max()) return false;
    if (++seq == 0) ++ms;
    return true;
  }
  bool Decrement() {
    if (*this == StreamId()) return false;
    if (seq-- == 0) --ms;
    return true;
  }

  void Save(ValueSink& out) const {
    out.AppendVarint(ms);
    out.AppendVarint(seq);
  }
  bool Load(ValueSource& in) { return in.GetVarint(&ms) && in.GetVarint(&seq); }
};

}  // namespace kiwi::keyspace
