#include "net/socket_batch.h"

#include <sys/syscall.h>
#include <unistd.h>

#include <cerrno>
#include <cstdint>
#include <cstring>
#include <ctime>
#include <utility>

#include "base/check.h"
#include "base/log.h"

namespace kiwi::net {
namespace {

// Kernels that only emulate Linux may support io_submit for files alone.
bool MeansUnsupported(int64_t error) {
  return error == ESPIPE || error == EINVAL || error == ENOSYS || error == EOPNOTSUPP;
}

}  // namespace

SocketBatch::~SocketBatch() {
  if (context_ != 0) (void)syscall(SYS_io_destroy, context_);
}

void SocketBatch::Read(int fd, std::span<char> buffer, Result* result) {
  Add(IOCB_CMD_PREAD, fd, buffer.data(), buffer.size(), result);
}

void SocketBatch::Write(int fd, std::string_view bytes, Result* result) {
  Add(IOCB_CMD_PWRITE, fd, bytes.data(), bytes.size(), result);
}

void SocketBatch::Add(int opcode, int fd, const char* bytes, size_t size, Result* result) {
  KIWI_DCHECK(count_ < kOperationsMax, "a batch is run before it overflows");
  iocb& operation = operations_[count_];
  operation.aio_data = count_;
  operation.aio_lio_opcode = static_cast<uint16_t>(opcode);
  operation.aio_fildes = static_cast<uint32_t>(fd);
  operation.aio_buf = reinterpret_cast<uintptr_t>(bytes);
  operation.aio_nbytes = size;
  results_[count_++] = result;
}

// A seccomp filter may forbid any of the calls. The results of a batch must not get lost, so this
// also tries the call that fetches them.
bool SocketBatch::SetUp() {
  timespec no_wait{};
  return syscall(SYS_io_setup, kOperationsMax, &context_) == 0 &&
         syscall(SYS_io_getevents, context_, 0, 0, nullptr, &no_wait) == 0;
}

size_t SocketBatch::Run() {
  const size_t count = std::exchange(count_, 0);
  if (!Pays(count)) return 0;
  if (context_ == 0 && !SetUp()) {
    Refuse(errno);
    return 0;
  }
  iocb* list[kOperationsMax];
  for (size_t i = 0; i < count; ++i) list[i] = &operations_[i];
  int64_t pending = syscall(SYS_io_submit, context_, count, list);
  if (pending < 0 && errno != EAGAIN) Refuse(errno);

  size_t done = 0;
  while (pending > 0) {
    io_event events[kOperationsMax];
    const int64_t reaped = syscall(SYS_io_getevents, context_, pending, pending, events, nullptr);
    if (reaped < 0 && errno == EINTR) continue;
    KIWI_CHECK(reaped >= 0, "a kernel that accepts io_submit must report the results");
    pending -= reaped;
    for (const io_event& event : std::span(events, static_cast<size_t>(reaped))) {
      if (MeansUnsupported(-event.res)) {
        Refuse(static_cast<int>(-event.res));
      } else {
        *results_[event.data] = event.res;
        ++done;
      }
    }
  }
  return done;
}

void SocketBatch::Refuse(int error) {
  if (std::exchange(refused_, true)) return;
  KIWI_LOG(kInfo,
           "the kernel refuses io_submit, so this loop makes a system call for each socket "
           "error=\"{}\"",
           std::strerror(error));
}

}  // namespace kiwi::net
