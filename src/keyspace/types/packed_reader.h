// Helpers for scanning blocks of varint-prefixed strings. They are on the hot path, since commands
// scan whole blocks.
#pragma once

#include <cstddef>
#include <cstdint>
#include <cstring>
#include <string_view>

namespace kiwi::keyspace {

// Compares many strings with one fixed string. Checks the last 8 bytes first, because strings in a
// collection often share a prefix but rarely a suffix.
class StringMatcher {
 public:
  explicit StringMatcher(std::string_view text) : text_(text), end_(IsLong() ? EndOf(text) : 0) {}

  bool operator()(std::string_view other) const {
    if (other.size() != text_.size() || (IsLong() && EndOf(other) != end_)) return false;
    return other == text_;
  }

 private:
  bool IsLong() const { return text_.size() >= sizeof(uint64_t); }
  static uint64_t EndOf(std::string_view text) {
    uint64_t end = 0;
    std::memcpy(&end, text.data() + text.size() - sizeof(end), sizeof(end));
    return end;
  }

  const std::string_view text_;
  const uint64_t end_;
};

// Reads varints, strings and doubles from a packed block. Does no bounds checks, so the block must
// be valid.
class PackedReader {
 public:
  explicit PackedReader(std::string_view block)
      : begin_(block.data()), at_(begin_), end_(begin_ + block.size()) {}

  bool done() const { return at_ == end_; }
  size_t offset() const { return static_cast<size_t>(at_ - begin_); }
  size_t left() const { return static_cast<size_t>(end_ - at_); }
  std::string_view String() {
    const uint64_t size = Varint();
    Skip(size);
    return {at_ - size, size};
  }
  uint64_t Varint() {
    uint64_t result = static_cast<unsigned char>(*at_++);
    if (result < 0x80) return result;
    result &= 0x7f;
    for (int shift = 7;; shift += 7) {
      const auto byte = static_cast<unsigned char>(*at_++);
      result |= uint64_t{byte & 0x7fu} << shift;
      if (byte < 0x80) return result;
    }
  }
  double Double() {
    double value = 0;
    std::memcpy(&value, at_, sizeof(value));
    Skip(sizeof(value));
    return value;
  }
  void Skip(size_t bytes) { at_ += bytes; }

 private:
  const char* const begin_;
  const char* at_;
  const char* const end_;
};

}  // namespace kiwi::keyspace
