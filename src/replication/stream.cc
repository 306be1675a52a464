#include "replication/stream.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "base/random.h"
#include "commands/types/effects.h"

namespace kiwi::replication {
namespace {

constexpr size_t kBlockBytes = ReplicationStream::kBacklogBytesMin;

}  // namespace

ReplicationStream::ReplicationStream(size_t backlog_bytes) : id_(RandomId()) {
  SetBacklogBytes(backlog_bytes);
}

void ReplicationStream::SetBacklogBytes(size_t bytes) {
  backlog_bytes_ = std::max(bytes, kBacklogBytesMin);
}

connection::PushMessage ReplicationStream::Add(const ReplicatedUnit& unit) {
  constexpr int kAnyDb = ReplicatedUnit::kAnyDb;
  const int first = unit.first_db != kAnyDb ? unit.first_db : std::max(selected_, 0);
  std::string bytes;
  if (first != selected_) commands::AppendCommand({"select", std::to_string(first)}, &bytes);
  selected_ = unit.last_db != kAnyDb ? unit.last_db : first;
  bytes += unit.commands;
  Keep(bytes);
  if (unit.has_field_expiry) field_expiry_end_ = end_;
  return std::make_shared<const std::string>(std::move(bytes));
}

void ReplicationStream::Keep(std::string_view bytes) {
  end_ += bytes.size();
  if (bytes.size() > backlog_bytes_) {  // Only the tail fits into the backlog.
    bytes.remove_prefix(bytes.size() - backlog_bytes_);
    blocks_.clear();
    begin_ = end_ - bytes.size();
  }
  while (!bytes.empty()) {
    if (blocks_.empty() || blocks_.back().size() == kBlockBytes) {
      blocks_.emplace_back().reserve(kBlockBytes);
    }
    std::string& block = blocks_.back();
    const std::string_view part = bytes.substr(0, kBlockBytes - block.size());
    block += part;
    bytes.remove_prefix(part.size());
  }
  while (end_ - begin_ >= backlog_bytes_ + blocks_.front().size()) {
    begin_ += blocks_.front().size();
    blocks_.pop_front();
  }
}

std::optional<std::string> ReplicationStream::ReadFrom(uint64_t offset) const {
  if (offset < begin_ || offset > end_) return std::nullopt;
  std::string bytes;
  bytes.reserve(end_ - offset);
  uint64_t at = begin_;
  for (const std::string& block : blocks_) {
    if (at + block.size() > offset) bytes.append(block, offset > at ? offset - at : 0);
    at += block.size();
  }
  return bytes;
}

}  // namespace kiwi::replication
