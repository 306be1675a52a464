// Replies with maps of names to texts and integers.
#pragma once

#include <concepts>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "protocol/reply_writer.h"

namespace kiwi::commands {

class MapEntry {
 public:
  // `name` must outlive the entry.
  MapEntry(std::string_view name, std::string_view text) : name_(name), text_(text) {}
  MapEntry(std::string_view name, std::integral auto number)
      : name_(name), number_(static_cast<int64_t>(number)), is_number_(true) {}

  std::string Text(char separator) const {
    return std::string(name_) + separator + (is_number_ ? std::to_string(number_) : text_);
  }
  void Write(protocol::ReplyWriter& reply) const {
    reply.Bulk(name_);
    is_number_ ? reply.Integer(number_) : reply.Bulk(text_);
  }

 private:
  std::string_view name_;
  std::string text_;
  int64_t number_ = 0;
  bool is_number_ = false;
};

// The caller writes `further` names and values afterwards.
inline void ReplyMap(protocol::ReplyWriter& reply, const std::vector<MapEntry>& entries,
                     size_t further = 0) {
  reply.Map(entries.size() + further);
  for (const MapEntry& entry : entries) entry.Write(reply);
}

}  // namespace kiwi::commands
