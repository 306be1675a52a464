// Streams the bytes of a large value into a checkpoint.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <utility>

#include "base/coding.h"

namespace kiwi::keyspace {

class ValueSink {
 public:
  virtual ~ValueSink() = default;
  virtual void Append(std::string_view bytes) = 0;

  void AppendVarint(uint64_t number) {
    char bytes[kMaxVarint64Bytes];
    Append({bytes, static_cast<size_t>(EncodeVarint(bytes, number) - bytes)});
  }
  void AppendString(std::string_view bytes) {  // length-prefixed
    AppendVarint(bytes.size());
    Append(bytes);
  }
};

class StringSink final : public ValueSink {
 public:
  explicit StringSink(std::string* out) : out_(*out) {}
  void Append(std::string_view bytes) override { out_.append(bytes); }

 private:
  std::string& out_;
};

// Streams a large value out of a checkpoint. Each method returns false if the input ends early.
class ValueSource {
 public:
  // A callback that overwrites its argument with the next chunk of input, or returns false at the
  // end.
  using Next = std::function<bool(std::string*)>;
  explicit ValueSource(Next next) : next_(std::move(next)) {}
  ValueSource(const ValueSource&) = delete;
  ValueSource& operator=(const ValueSource&) = delete;

  // Consumes `size` bytes and points *bytes at them. The view is valid until the next call.
  bool Get(size_t size, std::string_view* bytes) {
    while (left() < size) {
      if (!next_(&more_)) return false;
      held_.erase(0, at_);
      at_ = 0;
      held_.empty() ? held_.swap(more_) : void(held_.append(more_));
    }
    *bytes = std::string_view(held_).substr(at_, size);
    at_ += size;
    return true;
  }
  bool GetString(std::string_view* bytes) {
    uint64_t size = 0;
    return GetVarint(&size) && Get(static_cast<size_t>(size), bytes);
  }
  bool GetVarint(uint64_t* number) {
    *number = 0;
    std::string_view byte;
    for (int shift = 0; shift < 64; shift += 7) {
      if (!Get(1, &byte)) return false;
      *number |= static_cast<uint64_t>(byte[0] & 0x7f) << shift;
      if ((byte[0] & 0x80) == 0) return true;
    }
    return false;
  }
  // Copies the next `size` bytes to `to`, without buffering them all at once.
  bool CopyTo(char* to, size_t size) {
    std::string_view part;
    while (size > 0) {
      const size_t step = std::min(size, std::max<size_t>(left(), 1));
      if (!Get(step, &part)) return false;
      to = std::copy(part.begin(), part.end(), to);
      size -= step;
    }
    return true;
  }
  bool AtEnd() { return left() == 0 && !Refill(); }

 private:
  size_t left() const { return held_.size() - at_; }
  bool Refill() {
    at_ = 0;
    held_.clear();
    while (held_.empty()) {
      if (!next_(&held_)) return false;
    }
    return true;
  }

  const Next next_;
  std::string held_;
  size_t at_ = 0;  // read position in held_
  std::string more_;
};

}  // namespace kiwi::keyspace
