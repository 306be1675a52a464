#include "keyspace/json/patch.h"

#include <algorithm>
#include <cstring>
#include <optional>
#include <tuple>
#include <utility>

#include "base/check.h"

namespace kiwi::json {
namespace {

// The price of one splice, which includes sorting it and the caller's record of its result.
constexpr size_t kSpliceWork = 40;
constexpr size_t kSpliceBytes = 128;

// Appends the result of merging `changes` into `target`, which is nullopt for a missing member.
void AppendMerged(std::optional<Value> target, Value changes, Meter& meter, std::string* out) {
  if (changes.kind() != Kind::kObject) {
    out->append(changes.packed());
    return;
  }
  std::vector<Member> sorted;
  SortMembers(changes, &sorted);
  std::vector<bool> merged(sorted.size());
  const auto position_of = [&](Member member) {
    const auto name_of = [](Member candidate) { return candidate.name.payload(); };
    meter.Spend(10 + WorkOfCopy(member.name.payload().size()));
    const auto found = std::ranges::lower_bound(sorted, name_of(member), NameIsLess, name_of);
    const bool equal = found != sorted.end() && name_of(*found) == name_of(member);
    return equal ? static_cast<size_t>(found - sorted.begin()) : sorted.size();
  };
  const auto append = [&](std::optional<Value> old, Member change) {
    if (change.value().kind() == Kind::kNull) return;
    out->append(change.name.packed());
    AppendMerged(old, change.value(), meter, out);
  };
  Builder builder(out);
  const size_t opened = builder.Open(Kind::kObject);
  if (target && target->kind() == Kind::kObject) {
    for (const Member member : target->members()) {
      if (const size_t i = position_of(member); i < sorted.size()) {
        merged[i] = true;
        append(member.value(), sorted[i]);
      } else {
        out->append(member.packed());
      }
    }
  }
  for (const Member change : changes.members()) {
    if (!merged[position_of(change)]) append(std::nullopt, change);
  }
  builder.Close(opened);
}

}  // namespace

// --- collecting changes ---

std::string_view Patch::Keep(std::string bytes) {
  meter_.Spend(WorkOfCopy(bytes.size()));
  meter_.Hold(bytes.size());
  return kept_.emplace_front(std::move(bytes));
}

void Patch::Add(const char* begin, const char* end, int depth, Content content) {
  if (begin == end && content.bytes.empty()) return;
  if (!meter_.Spend(kSpliceWork) || !meter_.Hold(kSpliceBytes)) return;
  if (depth + content.depth > kDepthMax && error_.ok()) error_ = TooDeep();
  splices_.push_back({.offset = static_cast<uint32_t>(OffsetOf(begin)),
                      .removed = static_cast<uint32_t>(end - begin),
                      .depth = depth,
                      .inserted = content.bytes});
}

void Patch::Replace(const Match& match, Content content) {
  Add(match.value.begin(), match.value.end(), match.depth, content);
}

void Patch::Remove(const Match& match) {
  Add(match.value.begin() - match.name_bytes, match.value.end(), match.depth, {});
}

void Patch::ReplaceInside(const Match& container, const char* begin, const char* end,
                          Content content) {
  Add(begin, end, container.depth + 1, content);
}

void Patch::Merge(std::vector<Match> matches, Value changes) {
  if (changes.kind() != Kind::kObject) {
    const Content content = {changes.packed(), changes.Depth()};
    for (const Match& match : matches) Replace(match, content);
    return;
  }
  const auto position = [](const Match& match) { return match.value.begin(); };
  if (!meter_.Spend(kSpliceWork * matches.size())) return;
  std::ranges::sort(matches, {}, position);
  matches.erase(std::ranges::unique(matches, {}, position).begin(), matches.end());
  MergeInOrder(matches, changes);
}

void Patch::MergeInOrder(std::span<const Match> matches, Value changes) {
  while (!matches.empty() && meter_.Spend(2 * changes.packed().size())) {
    const Match outer = matches.front();
    size_t count = 1;
    while (count < matches.size() && matches[count].value.begin() < outer.value.end()) ++count;
    std::string with_inner;
    if (count > 1) {
      Patch inner(outer, meter_);
      inner.MergeInOrder(matches.subspan(1, count - 1), changes);
      if (Status planned = inner.Plan(); !planned.ok()) {
        error_ = std::move(planned);
        return;
      }
      with_inner = inner.Apply();
    }
    std::string merged;
    AppendMerged(count > 1 ? Value(with_inner.data()) : outer.value, changes, meter_, &merged);
    // The kept members of the target fitted before, and the others are as deep as `changes`.
    Replace(outer, {Keep(std::move(merged)), changes.Depth()});
    matches = matches.subspan(count);
  }
}

// --- planning ---

Status Patch::Plan() {
  KIWI_RETURN_IF_ERROR(meter_.status());
  KIWI_RETURN_IF_ERROR(error_);
  // At one offset, an insertion at the end of a container comes before a change that follows the
  // container, and a change comes before those that it covers.
  std::ranges::sort(splices_, [](const Splice& a, const Splice& b) {
    return std::tuple(a.offset, b.depth, b.removed, a.inserted.size()) <
           std::tuple(b.offset, a.depth, a.removed, b.inserted.size());
  });
  size_t count = 0;
  size_t inserted_bytes = 0;
  size_t removed_bytes = 0;
  for (const Splice& splice : splices_) {
    if (count > 0) {
      const Splice& last = splices_[count - 1];
      const bool covered =
          splice.offset < last.end() || (splice.offset == last.end() && splice.depth > last.depth);
      if (covered || (splice.offset == last.offset && splice.depth == last.depth)) continue;
    }
    inserted_bytes += splice.inserted.size();
    removed_bytes += splice.removed;
    splices_[count++] = splice;
  }
  splices_.resize(count);
  old_size_ = root_.value.packed().size();
  if (old_size_ - removed_bytes + inserted_bytes > kDocumentBytesMax) return TooLarge();
  meter_.Spend(WorkOfCopy(inserted_bytes));
  meter_.Hold(inserted_bytes);

  new_size_ = old_size_;
  size_t next = 0;
  if (count > 0 && splices_[0].depth > root_.depth)
    PlanLengths(root_.value, root_.depth + 1, &next);
  new_size_ = old_size_ - removed_bytes + inserted_bytes;
  return meter_.status();
}

// Meanwhile new_size_ is the size after the splices before *next.
void Patch::PlanLengths(Value container, int depth, size_t* next) {
  const size_t size_before = new_size_;
  const size_t end = OffsetOf(container.end());
  Value child(container.payload().data());
  while (*next < splices_.size() && splices_[*next].depth >= depth &&
         splices_[*next].offset <= end) {
    const Splice& splice = splices_[*next];
    if (splice.depth == depth) {
      new_size_ = new_size_ - splice.removed + splice.inserted.size();
      ++*next;
      continue;
    }
    for (; OffsetOf(child.end()) < splice.offset; child = Value(child.end())) meter_.Spend(1);
    PlanLengths(child, depth + 1, next);
  }
  if (new_size_ == size_before) return;
  lengths_.push_back(
      {.offset = static_cast<uint32_t>(OffsetOf(container.begin()) + 1 + size_before - old_size_),
       .length = static_cast<uint32_t>(container.payload().size() + new_size_ - size_before)});
}

// --- applying ---

void Patch::WriteLengths(char* block) const {
  for (const auto& [offset, length] : lengths_)
    std::memcpy(block + offset, &length, sizeof(length));
}

std::string Patch::Apply() const {
  const std::string_view old = root_.value.packed();
  std::string block;
  block.reserve(new_size_);
  size_t copied = 0;
  for (const Splice& splice : splices_) {
    block.append(old.substr(copied, splice.offset - copied)).append(splice.inserted);
    copied = splice.end();
  }
  block.append(old.substr(copied));
  WriteLengths(block.data());
  return block;
}

void Patch::ApplyInPlace(char* block) const {
  KIWI_DCHECK(splices_.size() == 1, "only a single splice is applied in place");
  const Splice& splice = splices_.front();
  if (new_size_ != old_size_) {
    std::memmove(block + splice.offset + splice.inserted.size(), block + splice.end(),
                 old_size_ - splice.end());
  }
  std::ranges::copy(splice.inserted, block + splice.offset);
  WriteLengths(block);
}

void Patch::ForEachOverwritten(FunctionRef<void(size_t offset, size_t size)> visit) const {
  const Splice& splice = splices_.front();
  visit(splice.offset, new_size_ == old_size_ ? splice.removed : old_size_ - splice.offset);
  for (const NewLength& changed : lengths_) visit(changed.offset, sizeof(changed.length));
}

}  // namespace kiwi::json
