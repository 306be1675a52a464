#include "net/poller.h"

#include <sys/epoll.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <memory>
#include <span>
#include <utility>

#include "base/check.h"
#include "net/loop_impl.h"

namespace kiwi::net {

Poller* Poller::Open(Loop::Impl& loop, int fd, void* owner, OnEvent on_event) {
  if (!loop.unusable.ok()) return nullptr;
  std::unique_ptr<Poller> poller(new Poller(loop, fd, owner, on_event));
  if (uv_poll_init(&loop.uv, &poller->handle_, fd) != 0) return nullptr;
  poller->handle_.data = poller.get();
  return poller.release();
}

void Poller::Watch(int events) {
  if (std::exchange(watched_, events) != events) Restart();
}

void Poller::Restart() {
  if (std::exchange(edge_triggered_, false)) loop_.edges.Control(EPOLL_CTL_DEL, *this);
  const int result =
      watched_ == 0 ? uv_poll_stop(&handle_) : uv_poll_start(&handle_, watched_, &Poller::Dispatch);
  KIWI_CHECK(result == 0, "a poll handle refused to start or stop");
}

bool Poller::UseEdgeTrigger() {
  if (edge_triggered_) return true;
  if (watched_ != UV_READABLE || !loop_.edges.Control(EPOLL_CTL_ADD, *this)) return false;
  uv_poll_stop(&handle_);
  return edge_triggered_ = true;
}

void Poller::UseLevelTrigger() {
  if (edge_triggered_) Restart();
}

void Poller::OnRead(bool emptied) {
  if (!edge_triggered_ || (emptied && !short_reads_leave_input_)) return;
  // This makes the kernel look at the socket again.
  KIWI_CHECK(loop_.edges.Control(EPOLL_CTL_MOD, *this), "an edge-triggered poller is in its set");
}

void Poller::Close() {
  if (edge_triggered_) Watch(0);
  owner_ = nullptr;
  uv_close(reinterpret_cast<uv_handle_t*>(&handle_), [](uv_handle_t* handle) {
    const std::unique_ptr<Poller> done(static_cast<Poller*>(handle->data));
  });
}

void Poller::Dispatch(uv_poll_t* handle, int status, int events) {
  auto* self = static_cast<Poller*>(handle->data);
  self->loop_.OnPollReturned();
  self->loop_.had_event = true;
  if (status < 0) self->watched_ = 0;  // libuv has stopped the handle
  if (self->owner_ != nullptr) self->on_event_(self->owner_, status, events);
}

bool EdgeSet::Control(int operation, Poller& poller) {
  if (fd_ < 0 && !Open(poller.loop_)) return false;
  epoll_event event{.events = EPOLLIN | EPOLLRDHUP | EPOLLPRI | EPOLLET, .data = {.ptr = &poller}};
  return epoll_ctl(fd_, operation, poller.fd_, &event) == 0;
}

bool EdgeSet::Open(Loop::Impl& loop) {
  fd_ = epoll_create1(EPOLL_CLOEXEC);
  if (fd_ < 0) return false;
  poller_ = Poller::Open(loop, fd_, this,
                         [](void* set, int, int) { static_cast<EdgeSet*>(set)->Dispatch(); });
  if (poller_ == nullptr) {
    ::close(std::exchange(fd_, -1));
    return false;
  }
  poller_->Watch(UV_READABLE);
  return true;
}

void EdgeSet::Close() {
  if (fd_ < 0) return;
  std::exchange(poller_, nullptr)->Close();
  ::close(std::exchange(fd_, -1));
}

// Further events wait for the next poll.
void EdgeSet::Dispatch() const {
  std::array<epoll_event, 1024> events;
  const int count = epoll_wait(fd_, events.data(), static_cast<int>(events.size()), 0);
  for (const epoll_event& event : std::span(events).first(std::max(count, 0))) {
    auto* const poller = static_cast<Poller*>(event.data.ptr);
    poller->short_reads_leave_input_ |= event.events != EPOLLIN;
    if ((event.events & EPOLLERR) != 0) poller->UseLevelTrigger();  // libuv then reports the error.
    if (poller->edge_triggered_) Poller::Dispatch(&poller->handle_, 0, UV_READABLE);
  }
}

}  // namespace kiwi::net
