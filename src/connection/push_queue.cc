#include "connection/push_queue.h"

#include <utility>

#include "connection/client_settings.h"

namespace kiwi::connection {
namespace {

constexpr size_t kOverhead = 64;  // Bytes per queued message, besides its text.

// The queues whose loops this thread's next Wake must notify.
thread_local std::vector<std::shared_ptr<PushQueue>> t_unaware;

}  // namespace

void PushQueue::Add(const PushMessage& message) {
  MutexLock lock(mu_);
  if (closed_ || overflow_) return;
  bytes_ += message->size() + kOverhead;
  const OutputLimit limit =
      replica_ ? settings_.replica_output_limit() : settings_.pubsub_output_limit();
  if (limit.hard_bytes != 0 && bytes_ > limit.hard_bytes) {
    Drop();
  } else {
    messages_.push_back(message);
  }
  Tell();
}

void PushQueue::End() {
  MutexLock lock(mu_);
  Drop();
  Tell();
}

void PushQueue::Alert() {
  MutexLock lock(mu_);
  alerted_ = true;
  Tell();
}

void PushQueue::ServeReplica() {
  MutexLock lock(mu_);
  replica_ = true;
}

void PushQueue::Drop() {
  overflow_ = true;
  messages_ = {};
}

void PushQueue::Tell() {
  if (!std::exchange(told_, true)) t_unaware.push_back(shared_from_this());
}

void PushQueue::Wake() {
  if (t_unaware.empty()) [[likely]]
    return;
  for (const std::shared_ptr<PushQueue>& queue : t_unaware) {
    MutexLock lock(queue->mu_);
    queue->Post();
  }
  t_unaware.clear();
}

// While the connection moves it has no loop, and SetLoop posts instead.
void PushQueue::Post() {
  told_ = false;
  if (loop_ == nullptr || closed_) return;
  self_ = shared_from_this();
  posted_to_ = loop_;
  told_ = loop_->Post(this);
  if (!told_) self_.reset();
}

void PushQueue::SetLoop(net::Loop* loop) {
  MutexLock lock(mu_);
  loop_ = loop;
  PostIfAny();
}

void PushQueue::Remind() {
  MutexLock lock(mu_);
  PostIfAny();
}

void PushQueue::PostIfAny() {
  if (!told_ && (overflow_ || alerted_ || !messages_.empty())) Post();
}

void PushQueue::Close() {
  MutexLock lock(mu_);
  closed_ = true;
  messages_ = {};
}

bool PushQueue::Take(std::vector<PushMessage>* messages) {
  MutexLock lock(mu_);
  messages->swap(messages_);
  bytes_ = 0;
  return !overflow_;
}

void PushQueue::RunOnLoop() {
  std::shared_ptr<PushQueue> self;
  {
    MutexLock lock(mu_);
    self = std::move(self_);
    told_ = false;
    if (closed_) return;
    if (loop_ != posted_to_) return Post();  // The connection has moved.
  }
  receiver_->OnPushes();
}

}  // namespace kiwi::connection
