// Lets a buffer refer to large byte strings instead of copying them. The buffer holds the small
// pieces, and a Splices object beside it says which bytes belong between them.
#pragma once

#include <cstddef>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace kiwi {

// Bytes that stay valid and unchanged while `owner` exists. Any thread may release the owner.
struct SharedBytes {
  std::shared_ptr<const void> owner;  // Null if the user knows that the bytes live long enough.
  std::string_view bytes;
};

// Not thread-safe.
class Splices {
 public:
  // Inserts `shared` at offset `at` of the buffer. Offsets must not decrease.
  void Add(size_t at, SharedBytes shared) {
    bytes_ += shared.bytes.size();
    splices_.push_back({at, std::move(shared)});
  }
  void Clear() {
    splices_.clear();
    bytes_ = 0;
  }
  bool empty() const { return splices_.empty(); }
  size_t bytes() const { return bytes_; }  // Excludes the buffer.

  // Calls visit(owner, bytes) for the pieces of `buffer` and the splices, in order.
  template <typename Visit>
  void ForEachPiece(const SharedBytes& buffer, Visit visit) const {
    size_t done = 0;
    for (const auto& [at, shared] : splices_) {
      visit(buffer.owner, buffer.bytes.substr(done, at - done));
      visit(shared.owner, shared.bytes);
      done = at;
    }
    visit(buffer.owner, buffer.bytes.substr(done));
  }
  // Appends `buffer` to *out, with the splices in their places.
  void Join(std::string_view buffer, std::string* out) const {
    ForEachPiece({.bytes = buffer},
                 [out](const auto& /*owner*/, std::string_view bytes) { out->append(bytes); });
  }

 private:
  struct Splice {
    size_t at;
    SharedBytes shared;
  };

  std::vector<Splice> splices_;
  size_t bytes_ = 0;
};

}  // namespace kiwi
