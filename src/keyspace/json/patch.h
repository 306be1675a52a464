// A Patch collects the changes of one write without touching the document, so a write that is
// refused leaves no trace. Each change is a splice: bytes to remove, and bytes to put in their
// place.
//
// All changes refer to the document as it was. A change that is repeated counts once, and one
// inside a value that is replaced or removed is dropped.
#pragma once

#include <cstddef>
#include <cstdint>
#include <forward_list>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "keyspace/json/meter.h"
#include "keyspace/json/path.h"
#include "keyspace/json/value.h"

namespace kiwi::json {

// Packed values or members to put into a document.
struct Content {
  std::string_view bytes;
  int depth = 0;  // The highest Value::Depth among the values.
};

// Add the changes, call Plan, and then Apply or ApplyInPlace. The document, the meter and all
// contents must stay unchanged until then.
class Patch {
 public:
  // `root` may also be a match inside a document; all changes must then be inside it.
  Patch(const Match& root, Meter& meter) : root_(root), meter_(meter) {}

  // Stores `bytes` for the lifetime of the patch.
  std::string_view Keep(std::string bytes);

  void Replace(const Match& match, Content content);
  // Removes an element, or a member with its name. `match` must not be the root.
  void Remove(const Match& match);
  // Replaces the bytes [begin, end) of a container's payload, which must be whole elements or
  // members. The caller must keep an object's names distinct.
  void ReplaceInside(const Match& container, const char* begin, const char* end, Content content);
  // Merges `changes` into each match as in RFC 7396. Inner matches are merged before outer ones.
  void Merge(std::vector<Match> matches, Value changes);

  // Fails if the result would exceed the limits of a document, or if the meter has run out.
  Status Plan();

  // --- after Plan ---

  size_t change_count() const { return splices_.size(); }
  size_t old_size() const { return old_size_; }
  size_t new_size() const { return new_size_; }
  // Returns the changed document.
  std::string Apply() const;
  // Requires a single change. `block` holds the document, possibly at a new address, and has room
  // for the larger of the two sizes.
  void ApplyInPlace(char* block) const;
  // Visits the ranges of the old document that ApplyInPlace overwrites.
  void ForEachOverwritten(FunctionRef<void(size_t offset, size_t size)> visit) const;

 private:
  struct Splice {
    size_t end() const { return size_t{offset} + removed; }

    uint32_t offset;
    uint32_t removed;
    int depth;  // The number of containers around the splice.
    std::string_view inserted;
  };
  struct NewLength {
    uint32_t offset;  // In the new document.
    uint32_t length;
  };

  size_t OffsetOf(const char* at) const { return static_cast<size_t>(at - root_.value.begin()); }
  void Add(const char* begin, const char* end, int depth, Content content);
  // Takes matches that are distinct and in the order of the document.
  void MergeInOrder(std::span<const Match> matches, Value changes);
  // Notes the new lengths of a container and of those inside it, and advances *next past its
  // splices. `depth` includes the container.
  void PlanLengths(Value container, int depth, size_t* next);
  void WriteLengths(char* block) const;

  const Match root_;
  Meter& meter_;
  std::vector<Splice> splices_;
  std::vector<NewLength> lengths_;
  std::forward_list<std::string> kept_;
  Status error_;  // Found while the changes were added.
  size_t old_size_ = 0;
  size_t new_size_ = 0;
};

}  // namespace kiwi::json
