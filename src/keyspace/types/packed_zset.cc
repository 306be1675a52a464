#include "keyspace/types/packed_zset.h"

#include <algorithm>
#include <cmath>
#include <cstring>

#include "base/coding.h"
#include "keyspace/types/packed_reader.h"

namespace kiwi::keyspace {
namespace {

constexpr uint64_t kRawScore = 1;
constexpr double kWholeMax = 1e15;

void Append(const ScoredMember& item, std::string* out) {
  PutLengthPrefixed(out, item.member);
  // As in Redis, -0 becomes 0 here, but not in a tree.
  const bool whole = std::abs(item.score) <= kWholeMax && item.score == std::floor(item.score);
  if (whole) return PutVarint(out, ZigZag(static_cast<int64_t>(item.score)) << 1);
  PutVarint(out, kRawScore);
  PutFixed(out, item.score);
}

// False: malformed.
bool Take(std::string_view* in, ScoredMember* item) {
  uint64_t number = 0;
  if (!GetLengthPrefixed(in, &item->member) || !GetVarint(in, &number)) return false;
  if (number == kRawScore) return GetFixed(in, &item->score) && !std::isnan(item->score);
  item->score = static_cast<double>(UnZigZag(number >> 1));
  return (number & 1) == 0;
}

double ReadScore(PackedReader& in) {
  const uint64_t number = in.Varint();
  return number == kRawScore ? in.Double() : static_cast<double>(UnZigZag(number >> 1));
}
void SkipScore(PackedReader& in) {
  if (in.Varint() == kRawScore) in.Skip(sizeof(double));
}

}  // namespace

size_t PackedZset::size() const {
  size_t size = 0;
  for (PackedReader in(block_); !in.done(); SkipScore(in), ++size) in.String();
  return size;
}

PackedZset::Place PackedZset::Find(std::string_view member) const {
  const StringMatcher is_member(member);
  PackedReader in(block_);
  size_t rank = 0;
  for (; !in.done(); ++rank) {
    const size_t begin = in.offset();
    if (!is_member(in.String())) {
      SkipScore(in);
      continue;
    }
    const double score = ReadScore(in);
    return {.found = true, .begin = begin, .end = in.offset(), .rank = rank, .score = score};
  }
  return {.begin = block_.size(), .end = block_.size(), .rank = rank};
}

std::vector<ScoredMember> PackedZset::Items() const {
  std::vector<ScoredMember> items;
  items.reserve(block_.size() / 4);
  for (PackedReader in(block_); !in.done();) {
    const std::string_view member = in.String();
    items.push_back({member, ReadScore(in)});
  }
  return items;
}

std::string PackedZset::With(const ScoredMember& item, const Place& old) const {
  // A higher score moves the entry towards the end, and a lower one towards the start.
  const bool rises = old.found && item.score >= old.score;
  size_t at = rises ? old.end : 0;
  const size_t end = rises ? block_.size() : old.begin;
  for (PackedReader in(block_.substr(at, end - at)); !in.done();) {
    const std::string_view member = in.String();
    if (item < ScoredMember{member, ReadScore(in)}) break;
    at = end - in.left();
  }
  std::string block;
  block.reserve(block_.size() + item.member.size() + 2 * kMaxVarint64Bytes);
  const auto copy = [&](size_t from, size_t to) {
    if (from < to) block.append(block_.substr(from, to - from));
  };
  copy(0, std::min(at, old.begin));
  copy(old.end, at);
  Append(item, &block);
  copy(at, old.begin);
  copy(std::max(at, old.end), block_.size());
  return block;
}

std::string PackedZset::Without(const Place& place) const {
  std::string block(block_.substr(0, place.begin));
  return block.append(block_.substr(place.end));
}

std::string PackedZset::Pack(const std::vector<ScoredMember>& items) {
  std::string block;
  for (const ScoredMember& item : items) Append(item, &block);
  return block;
}

bool PackedZset::Valid(std::string_view block) {
  std::vector<std::string_view> members;
  ScoredMember last;
  while (!block.empty()) {
    ScoredMember item;
    if (!Take(&block, &item) || (!members.empty() && !(last < item))) return false;
    members.push_back(item.member);
    last = item;
  }
  std::sort(members.begin(), members.end());
  return !members.empty() && std::adjacent_find(members.begin(), members.end()) == members.end();
}

}  // namespace kiwi::keyspace
