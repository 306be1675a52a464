#include "commands/core/deferred_reply.h"

#include <string_view>
#include <utility>

namespace kiwi::commands {

using protocol::ReplyWriter;

void DeferredReply::Add(ReplyWriter& reply, size_t bytes, Write write) {
  bytes_ += bytes;
  parts_.push_back({.at = reply.buffer().size(),
                    .bytes = bytes,
                    .resp_version = reply.resp3() ? 3 : 2,
                    .write = std::move(write)});
}

void DeferredReply::TakeBack(size_t parts) {
  for (; parts_.size() > parts; parts_.pop_back()) {
    bytes_ -= parts_.back().bytes;
    dropped_.push_back(std::move(parts_.back()));
  }
}

bool DeferredReply::Run(std::string* buffer, size_t enough) {
  dropped_.clear();
  if (parts_.empty()) return true;
  const size_t begin = parts_.front().at;
  if (!std::exchange(begun_, true)) {
    behind_ = buffer->substr(begin);
    buffer->resize(begin);
  }
  bool complete = true;
  while (next_ < parts_.size() && buffer->size() < enough) {
    const Part part =
        std::move(parts_[next_++]);  // what it holds is given back before the next one
    bytes_ -= part.bytes;
    ReplyWriter reply(buffer, part.resp_version);
    complete = complete && part.write(reply);
    const size_t end = next_ < parts_.size() ? parts_[next_].at - begin : behind_.size();
    buffer->append(behind_, behind_used_, end - behind_used_);
    behind_used_ = end;
  }
  if (next_ == parts_.size()) *this = DeferredReply(may_block_);
  return complete;
}

}  // namespace kiwi::commands
