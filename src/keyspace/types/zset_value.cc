#include "keyspace/types/zset_value.h"

#include <algorithm>
#include <cmath>
#include <cstring>
#include <memory>
#include <utility>

#include "base/check.h"
#include "base/coding.h"
#include "keyspace/blob.h"
#include "keyspace/old_rules.h"
#include "keyspace/types/packed_reader.h"
#include "keyspace/types/type.h"

namespace kiwi::keyspace {

// --- the packed form ---

namespace {

constexpr uint64_t kRawScore = 1;
constexpr double kWholeMax = 1e15;

void Append(const ScoredMember& item, std::string* out) {
  PutLengthPrefixed(out, item.member);
  // As in Redis, a score of -0 becomes 0 in the packed encoding, but not in a ZsetTree.
  const bool whole = std::abs(item.score) <= kWholeMax && item.score == std::floor(item.score);
  if (whole) return PutVarint(out, ZigZag(static_cast<int64_t>(item.score)) << 1);
  PutVarint(out, kRawScore);
  PutFixed(out, item.score);
}

// Returns false if the entry is malformed.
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
  // Search only the part of the block into which the entry can move: after its old position if the
  // score rises, and before it otherwise.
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

namespace {

std::string_view BlockOf(const Object* object) {
  if (object == nullptr) return {};
  return object->has_body() ? static_cast<const Blob&>(*object->body()).bytes() : object->value();
}

}  // namespace

// --- reading ---

ZsetReader::ZsetReader(const Object& object) {
  if (object.encoding() == kZsetTree) {
    tree_ = static_cast<const ZsetTree*>(object.body());
  } else {
    block_ = BlockOf(&object);
  }
}

const std::vector<ScoredMember>& ZsetReader::items() const {
  if (items_.empty()) items_ = PackedZset(block_).Items();
  return items_;
}

std::optional<double> ZsetReader::Score(std::string_view member) const {
  if (tree_ != nullptr) {
    const ScoredNode* const node = tree_->Find(member);
    return node == nullptr ? std::nullopt : std::optional(node->item().score);
  }
  const PackedZset::Place place = PackedZset(block_).Find(member);
  return place.found ? std::optional(place.score) : std::nullopt;
}

std::optional<size_t> ZsetReader::Rank(std::string_view member) const {
  if (tree_ == nullptr) {
    const PackedZset::Place place = PackedZset(block_).Find(member);
    return place.found ? std::optional(place.rank) : std::nullopt;
  }
  const ScoredNode* const node = tree_->Find(member);
  if (node == nullptr) return std::nullopt;
  return tree_->RankOf(node->item());
}

size_t ZsetReader::CountBelow(double score, bool and_equal) const {
  if (tree_ != nullptr) return tree_->CountBelow(score, and_equal);
  const auto upper =
      std::partition_point(items().begin(), items().end(), [&](const ScoredMember& item) {
        return item.score < score || (and_equal && item.score == score);
      });
  return static_cast<size_t>(upper - items().begin());
}

void ZsetReader::VisitFrom(double score, FunctionRef<bool(const ScoredMember&)> visit) const {
  if (tree_ != nullptr) return tree_->VisitFrom(score, visit);
  for (size_t i = CountBelow(score, false); i < items().size() && visit(items()[i]); ++i) {
  }
}

void ZsetReader::ForEach(size_t begin, size_t end, bool reverse,
                         FunctionRef<void(const ScoredMember&)> visit) const {
  if (tree_ != nullptr) return tree_->ForEach(begin, end, reverse, visit);
  for (size_t i = begin; i < end; ++i) visit(items()[reverse ? end - 1 - (i - begin) : i]);
}

uint64_t ZsetReader::Scan(uint64_t cursor, size_t count,
                          FunctionRef<void(const ScoredMember&)> visit) const {
  if (tree_ == nullptr || IsWholeScan(cursor, count, size())) {
    ForEach(0, size(), /*reverse=*/false, visit);
    return 0;
  }
  const ScanPage page = tree_->Scan(cursor, count);
  for (const uint32_t position : page.positions) visit(tree_->AtPosition(position));
  return page.next;
}

// --- writing ---

ZsetWriter::ZsetWriter(Db& db, std::string_view key)
    : edit_(db, key), loses_zero_sign_(Follows(db, old::kUnsignedZeroScore)) {
  KIWI_DCHECK(edit_.object() == nullptr || edit_.object()->type() == Type::kZset, "another type");
}

ZsetTree* ZsetWriter::tree() const {
  const Object* const object = edit_.object();
  const bool is_tree = object != nullptr && object->encoding() == kZsetTree;
  return is_tree ? static_cast<ZsetTree*>(object->body()) : nullptr;
}

size_t ZsetWriter::size() const { return tree() != nullptr ? tree()->size() : packed().size(); }

ZsetWriter::Member ZsetWriter::Find(std::string_view member) const {
  Member result{.name = member};
  if (const ZsetTree* const large = tree(); large != nullptr) {
    const ScoredNode* const node = large->Find(member);
    if (node != nullptr) result.score = node->item().score;
    return result;
  }
  result.place = packed().Find(member);
  if (result.place.found) result.score = result.place.score;
  return result;
}

PackedZset ZsetWriter::packed() const { return PackedZset(BlockOf(edit_.object())); }

void ZsetWriter::PutPacked(std::string_view block) {
  block.empty() ? edit_.Remove() : edit_.PutBlock(Type::kZset, kZsetPacked, block);
}

void ZsetWriter::ConvertToTree(const std::vector<ScoredMember>& items) {
  auto* const tree = new ZsetTree(edit_.home(), edit_.hash_seed());
  for (const ScoredMember& item : items) tree->Add(item);
  Object::Shape shape{.type = Type::kZset, .encoding = kZsetTree, .access = edit_.access()};
  if (edit_.object() != nullptr) shape.expire_at_ms = edit_.object()->expire_at_ms();
  edit_.PutBody(shape, tree);
}

void ZsetWriter::Set(const Member& member, double score) {
  if (ZsetTree* const large = tree(); large != nullptr) {
    edit_.Touch();
    const auto before = static_cast<int64_t>(large->memory_bytes());
    if (member.score) {
      large->SetScore(member.name, score);
    } else {
      large->Add({member.name, score});
    }
    return edit_.AddBytes(static_cast<int64_t>(large->memory_bytes()) - before);
  }
  const std::string block = packed().With({member.name, score}, member.place);
  const KeyspaceOptions& options = edit_.options();
  const bool fits = member.score ||
                    (static_cast<int64_t>(member.place.rank) < options.zset_max_listpack_entries &&
                     static_cast<int64_t>(member.name.size()) <= options.zset_max_listpack_value);
  if (fits) return PutPacked(block);
  const PackedZset grown(block);
  std::vector<ScoredMember> items = grown.Items();
  // Redis converts before it adds the member, so packing must not cost it the sign of a zero.
  if (!loses_zero_sign_) items[grown.Find(member.name).rank].score = score;
  ConvertToTree(items);
}

bool ZsetWriter::Remove(std::string_view member) {
  ZsetTree* const large = tree();
  if (large == nullptr) {
    const PackedZset::Place place = packed().Find(member);
    if (!place.found) return false;
    PutPacked(packed().Without(place));
    return true;
  }
  if (large->Find(member) == nullptr) return false;
  if (large->size() == 1) {
    edit_.Remove();
    return true;
  }
  edit_.Touch();
  const auto before = static_cast<int64_t>(large->memory_bytes());
  large->Remove(member);
  edit_.AddBytes(static_cast<int64_t>(large->memory_bytes()) - before);
  return true;
}

void ZsetWriter::RemoveRange(size_t begin, size_t end) {
  ZsetTree* const large = tree();
  if (large == nullptr) {
    std::vector<ScoredMember> items = packed().Items();
    items.erase(items.begin() + static_cast<std::ptrdiff_t>(begin),
                items.begin() + static_cast<std::ptrdiff_t>(end));
    return PutPacked(PackedZset::Pack(items));
  }
  if (end - begin == large->size()) return edit_.Remove();
  edit_.Touch();
  const auto before = static_cast<int64_t>(large->memory_bytes());
  // Range returns a frozen copy, which keeps each member's bytes valid while Remove uses them.
  large->Range(begin, end).ForEach(/*reverse=*/false, [&](const ScoredMember& item) {
    large->Remove(item.member);
  });
  edit_.AddBytes(static_cast<int64_t>(large->memory_bytes()) - before);
}

// --- the type's row ---

namespace {

std::string_view ZsetEncodingName(const Object& object) {
  return object.encoding() == kZsetTree ? "skiplist" : "listpack";
}

bool IsValidInlineZset(uint8_t encoding, std::string_view value) {
  return encoding == kZsetPacked && PackedZset::Valid(value);
}

Body* LoadZsetValue(uint8_t encoding, int home, uint64_t hash_seed, ValueSource& in) {
  if (encoding == kZsetTree) return ZsetTree::Load(home, hash_seed, in);
  if (encoding != kZsetPackedBlob) return nullptr;
  return Blob::Load(home, in, [](std::string_view block) { return PackedZset::Valid(block); });
}

void DigestZset(const Object& object, Digest& digest) {
  digest.Add("zset");
  const ZsetReader set(object);
  std::string bytes;
  set.ForEach(0, set.size(), /*reverse=*/false, [&](const ScoredMember& item) {
    bytes.clear();
    PutFixed(&bytes, item.score);
    digest.Add(bytes.append(item.member));
  });
}

ElementCursor NewZsetCursor(const Object& object, const ElementRange& range, Keyspace* hold) {
  ZsetReader set(object);
  const size_t size = set.size();
  const size_t end = std::min(range.end, size);
  if (hold == nullptr || set.tree() == nullptr) {
    return {size, [set = std::move(set), range, end](auto visit) {
              set.ForEach(range.begin, end, range.reverse, [&](const ScoredMember& item) {
                visit({.text = item.member, .score = item.score});
              });
            }};
  }
  const auto held = std::make_shared<ScoredRange>(set.tree()->Range(range.begin, end));
  const auto read_held = [held, reverse = range.reverse](auto visit) {
    held->ForEach(reverse, [&](const ScoredMember& item) {
      visit({.text = item.member, .score = item.score});
    });
  };
  return {size, read_held, /*is_held=*/true};
}

}  // namespace

const TypeSpec kZsetType = {.name = "zset",
                            .encoding_name = ZsetEncodingName,
                            .valid_inside = IsValidInlineZset,
                            .load = LoadZsetValue,
                            .digest = DigestZset,
                            .cursor = NewZsetCursor};

}  // namespace kiwi::keyspace
