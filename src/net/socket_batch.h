// Reads or writes many sockets with one system call. A request without a pipeline spends most of
// its time in two calls, and entering the kernel is a good part of each.
//
// This uses io_submit, which the default seccomp profiles of container runtimes allow, unlike
// io_uring. On a non-blocking socket, an operation finishes within the call, so the kernel keeps no
// buffer.
#pragma once

#include <linux/aio_abi.h>
#include <sys/types.h>

#include <array>
#include <cstddef>
#include <optional>
#include <span>
#include <string_view>

namespace kiwi::net {

// Not thread-safe. A write raises SIGPIPE like write(2), so the thread must block or ignore that.
class SocketBatch {
 public:
  static constexpr size_t kOperationsMax = 64;
  // The result of read(2) or write(2), with an error as its negated errno. Empty if the operation
  // was not attempted; the caller then makes that call itself.
  using Result = std::optional<ssize_t>;

  SocketBatch() = default;
  ~SocketBatch();
  SocketBatch(const SocketBatch&) = delete;
  SocketBatch& operator=(const SocketBatch&) = delete;

  // Returns true if it pays to batch that many operations. False for good once the kernel has
  // refused a batch.
  bool Pays(size_t operations) const { return operations >= kOperationsMin && !refused_; }
  // Each adds an operation on a non-blocking socket, up to kOperationsMax. The memory and `result`,
  // which must be empty, must stay valid until Run returns.
  void Read(int fd, std::span<char> buffer, Result* result);
  void Write(int fd, std::string_view bytes, Result* result);
  // Performs the operations in order, if that pays, and forgets them. Returns how many it has done.
  size_t Run();

 private:
  static constexpr size_t kOperationsMin = 4;  // A batch takes two system calls.

  void Add(int opcode, int fd, const char* bytes, size_t size, Result* result);
  bool SetUp();  // Sets errno if it fails.
  void Refuse(int error);

  aio_context_t context_ =
      0;  // Set up at the first batch, because its teardown takes milliseconds.
  bool refused_ = false;
  size_t count_ = 0;
  std::array<iocb, kOperationsMax> operations_{};
  std::array<Result*, kOperationsMax> results_{};
};

}  // namespace kiwi::net
