#include "clients/connection/push_queue.h"

#include <utility>

#include "base/memory_account.h"
#include "clients/connection/client_registry.h"
#include "clients/connection/client_settings.h"

namespace kiwi::connection {
namespace {

constexpr size_t kOverhead = 64;  // Bytes per queued message, besides its text.

// The queues that this thread has changed. Its next call to Wake notifies their net loops.
thread_local std::vector<std::shared_ptr<PushQueue>> t_pending;

}  // namespace

void PushQueue::Add(const PushMessage& message) {
  MutexLock lock(mu_);
  if (closed_ || overflow_) return;
  bytes_ += message->size() + kOverhead;
  const OutputLimit limit =
      replica_ ? settings_.replica_output_limit() : settings_.pubsub_output_limit();
  if ((limit.hard_bytes != 0 && bytes_ > limit.hard_bytes) ||
      !memory::Account::OfProcess().Tolerates(bytes_)) {
    Drop();
  } else {
    messages_.push_back(message);
  }
  Notify();
}

void PushQueue::End() {
  MutexLock lock(mu_);
  Drop();
  Notify();
}

void PushQueue::Alert() {
  MutexLock lock(mu_);
  alerted_ = true;
  Notify();
}

void PushQueue::ServeReplica() {
  MutexLock lock(mu_);
  replica_ = true;
}

void PushQueue::Drop() {
  overflow_ = true;
  messages_ = {};
}

void PushQueue::Notify() {
  if (!std::exchange(notified_, true)) t_pending.push_back(shared_from_this());
}

void PushQueue::Wake() {
  if (t_pending.empty()) [[likely]]
    return;
  for (const std::shared_ptr<PushQueue>& queue : t_pending) {
    MutexLock lock(queue->mu_);
    queue->Post();
  }
  t_pending.clear();
}

// Posts this queue as a task to the client's net loop. If the connection is moving between loops,
// does nothing; SetLoop posts the task once the move is complete.
void PushQueue::Post() {
  notified_ = false;
  if (loop_ == nullptr || closed_) return;
  self_ = shared_from_this();
  posted_to_ = loop_;
  notified_ = loop_->Post(this);
  if (!notified_) self_.reset();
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
  if (!notified_ && (overflow_ || alerted_ || !messages_.empty())) Post();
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
    notified_ = false;
    if (closed_) return;
    // If the connection has moved to another net loop meanwhile, post the task there.
    if (loop_ != posted_to_) return Post();
  }
  receiver_->OnPushes();
}

LazyPushQueue::~LazyPushQueue() {
  if (queue_ != nullptr) queue_->Close();
}

const std::shared_ptr<PushQueue>& LazyPushQueue::Open() {
  if (queue_ != nullptr) return queue_;
  queue_ = std::make_shared<PushQueue>(receiver_, settings_);
  queue_->SetLoop(&receiver_->loop());
  record_->SetPushQueue(queue_);
  return queue_;
}

}  // namespace kiwi::connection
