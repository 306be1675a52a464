// Polls descriptors for a loop. Private to this directory, and used only on the loop's thread.
#pragma once

#include <uv.h>

#include "net/loop.h"

namespace kiwi::net {

// Polls one descriptor on one loop. libuv releases a handle only at the end of an iteration, so the
// poller is allocated separately and can outlive its owner.
class Poller {
 public:
  using OnEvent = void (*)(void* owner, int status, int events);

  // Returns null if the descriptor cannot be polled. The caller still owns the descriptor.
  static Poller* Open(Loop::Impl& loop, int fd, void* owner, OnEvent on_event);
  // `events` is a combination of UV_READABLE, UV_WRITABLE and UV_DISCONNECT, or 0. Polling is
  // level-triggered after each change.
  void Watch(int events);
  int watched() const { return watched_; }
  // Reports input only when it arrives, so that it can stay unread at no cost. An error ends that.
  // Returns false unless exactly UV_READABLE is watched, or if the kernel refuses.
  bool UseEdgeTrigger();
  void UseLevelTrigger();
  // Call after each read, so that no input is forgotten. `emptied` says that the socket gave fewer
  // bytes than were asked for. Keeps errno.
  void OnRead(bool emptied);
  // Stops polling; the poller is freed later. No further events are delivered, so the caller may
  // close the descriptor or move it to another loop right away.
  void Close();

 private:
  friend class EdgeSet;

  Poller(Loop::Impl& loop, int fd, void* owner, OnEvent on_event)
      : loop_(loop), owner_(owner), on_event_(on_event), fd_(fd) {}
  static void Dispatch(uv_poll_t* handle, int status, int events);
  void Restart();  // Polls for `watched_` through libuv.

  Loop::Impl& loop_;
  void* owner_;
  OnEvent on_event_;
  const int fd_;
  int watched_ = 0;
  bool edge_triggered_ = false;
  // A read stops before the end of the input, and at urgent data. Neither is reported twice.
  bool short_reads_leave_input_ = false;
  uv_poll_t handle_;
};

// The edge-triggered pollers of a loop. libuv has no such mode, so they share an epoll descriptor,
// which is opened at the first use, and which libuv polls.
class EdgeSet {
 public:
  // Calls epoll_ctl with `operation`, and returns true if that succeeds.
  bool Control(int operation, Poller& poller);
  void Close();  // Call after all pollers have closed.

 private:
  bool Open(Loop::Impl& loop);
  void Dispatch() const;

  int fd_ = -1;
  Poller* poller_ = nullptr;
};

}  // namespace kiwi::net
