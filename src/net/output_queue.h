// Output of a connection. Replies of one iteration are collected in the loop's arena, which is in
// the cache and costs idle connections nothing. Output that the socket does not accept at the end
// of the iteration is copied to buffers of the connection.
#pragma once

#include <cstddef>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "tls/session.h"

namespace kiwi::net {

// Memory for the output of one iteration. Loop thread only.
class OutputArena {
 public:
  // Returns n bytes that stay valid until Reset().
  char* Allocate(size_t n);
  // True if the next Allocate(n) would start at p, so that a piece that ends there can grow in
  // place.
  bool IsNext(const char* p, size_t n) const { return p == next_ && n <= left_; }
  void Reset();

 private:
  static constexpr size_t kBlockBytes = 128 << 10;

  std::vector<std::unique_ptr<char[]>> blocks_;  // the first one is kept
  char* next_ = nullptr;
  size_t left_ = 0;
};

class OutputQueue {
 public:
  enum class FlushResult { kAll, kBlocked, kError };

  void Append(std::string_view bytes, OutputArena& arena);
  // Takes over the buffer of a large string and copies a small one.
  void Append(std::string&& bytes, OutputArena& arena);
  // The bytes must live as long as the owner does. They are not copied, unless they are few.
  void AppendShared(std::shared_ptr<const void> owner, std::string_view bytes, OutputArena& arena);
  // Writes as much as the socket accepts. After kBlocked the queue no longer uses the arena, until
  // everything is written. For kError, see errno. With `tls`, the bytes go through that session.
  FlushResult Flush(int fd, tls::Session* tls = nullptr);
  // Keeps the output beyond this iteration, as if Flush had returned kBlocked.
  void Block();
  void Clear();

  size_t size() const { return size_; }

 private:
  struct Piece {
    const char* data;
    size_t size;
    std::string owned;  // holds the data, or is empty if the arena or an owner does
    bool in_arena;
    std::shared_ptr<const void> owner;
  };
  void LeaveArena();
  void AppendOwned(std::string_view bytes);
  void Drop(size_t n);

  std::vector<Piece> pieces_;
  size_t first_ = 0;  // earlier pieces are written
  size_t size_ = 0;
  bool blocked_ = false;
};

}  // namespace kiwi::net
