// Carries messages from other threads to one client: Pub/Sub messages, invalidations, MONITOR lines
// and the replication stream.
//
// A sender never waits for the client. It appends to any number of queues, and then calls Wake once
// to notify the net loops that serve those queues. The client's loop sends the messages after the
// replies to the batch in flight. If a queue exceeds the client's output limit, its messages are
// dropped and the client is disconnected.
#pragma once

#include <atomic>
#include <cstddef>
#include <memory>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "net/loop.h"

namespace kiwi::connection {

class ClientRecord;
class ClientSettings;

// A message that is encoded only once for all receivers, as a RESP2 array or a single line. For
// RESP3 clients, a leading '*' is replaced with '>' to make it a push message.
using PushMessage = std::shared_ptr<const std::string>;

class PushQueue final : public std::enable_shared_from_this<PushQueue>, private net::LoopTask {
 public:
  // The client's side of the queue.
  class Receiver {
   public:
    virtual ~Receiver() = default;
    virtual void OnPushes() = 0;
    // Returns the client's loop. Called by the thread that runs the client's batch.
    virtual net::Loop& loop() = 0;
    virtual bool uses_tls() const { return false; }
  };

  // Both arguments must stay valid until Close.
  PushQueue(Receiver* receiver, const ClientSettings* settings)
      : receiver_(receiver), settings_(*settings), uses_tls_(receiver->uses_tls()) {}

  // --- any thread ---
  bool uses_tls() const { return uses_tls_; }
  // Queues a message. The caller must call Wake soon: at the end of its loop iteration, batch or
  // log entry.
  void Add(const PushMessage& message) KIWI_EXCLUDES(mu_);
  // Disconnects the client as if it had exceeded its output limit. Call Wake afterwards.
  void End() KIWI_EXCLUDES(mu_);
  // Notifies the receiver even if there is no message. Call Wake afterwards.
  void Alert() KIWI_EXCLUDES(mu_);
  // Notifies the net loops of all queues that the calling thread has changed since it last called
  // Wake.
  static void Wake();

  // Applies the replica output limit to this client from now on. Called by the thread that runs the
  // client's batch.
  void ServeReplica() KIWI_EXCLUDES(mu_);
  // Notifies the receiver again if messages are still queued. The receiver leaves messages in the
  // queue while its batch is running.
  void Remind() KIWI_EXCLUDES(mu_);

  // --- the client's loop ---
  // `loop` is null while the connection is moving between net loops.
  void SetLoop(net::Loop* loop) KIWI_EXCLUDES(mu_);
  void Close() KIWI_EXCLUDES(mu_);  // Drops all queued and future messages.

  // --- the thread that runs the client's batch, or else its loop ---
  // Moves all messages to `messages`, which must be empty. Returns false if the queue has exceeded
  // client-output-buffer-limit. The caller must then close the client.
  bool Take(std::vector<PushMessage>* messages) KIWI_EXCLUDES(mu_);
  // Returns true if Alert has been called since the last TakeAlert.
  bool TakeAlert() { return alerted_.load() && alerted_.exchange(false); }

 private:
  void Drop() KIWI_REQUIRES(mu_);
  void Notify() KIWI_REQUIRES(mu_);
  void Post() KIWI_REQUIRES(mu_);
  void PostIfAny() KIWI_REQUIRES(mu_);
  void RunOnLoop() override KIWI_EXCLUDES(mu_);

  Receiver* const receiver_;
  const ClientSettings& settings_;
  const bool uses_tls_;
  std::atomic<bool> alerted_{false};

  Mutex mu_;
  std::vector<PushMessage> messages_ KIWI_GUARDED_BY(mu_);
  size_t bytes_ KIWI_GUARDED_BY(mu_) = 0;
  bool overflow_ KIWI_GUARDED_BY(mu_) = false;
  bool closed_ KIWI_GUARDED_BY(mu_) = false;
  bool replica_ KIWI_GUARDED_BY(mu_) = false;
  bool notified_ KIWI_GUARDED_BY(mu_) = false;  // A notification of the client's loop is pending.
  net::Loop* loop_ KIWI_GUARDED_BY(mu_) = nullptr;
  net::Loop* posted_to_ KIWI_GUARDED_BY(mu_) = nullptr;
  // Keeps the queue alive while it is posted as a task to a net loop.
  std::shared_ptr<PushQueue> self_ KIWI_GUARDED_BY(mu_);
};

// A connection's push queue, created on first use because most connections never need one. While a
// batch is running, only the thread that runs it may use this object; otherwise only the client's
// net loop may.
class LazyPushQueue {
 public:
  // The arguments must outlive this object.
  LazyPushQueue(PushQueue::Receiver* receiver, const ClientSettings* settings, ClientRecord* record)
      : receiver_(receiver), settings_(settings), record_(record) {}
  ~LazyPushQueue();  // Closes the queue.
  LazyPushQueue(const LazyPushQueue&) = delete;
  LazyPushQueue& operator=(const LazyPushQueue&) = delete;

  // Returns the queue. The first call creates it, and publishes it in the client's record.
  const std::shared_ptr<PushQueue>& Open();
  PushQueue* get() const { return queue_.get(); }  // Null before the first Open.

 private:
  PushQueue::Receiver* const receiver_;
  const ClientSettings* const settings_;
  ClientRecord* const record_;
  std::shared_ptr<PushQueue> queue_;
};

}  // namespace kiwi::connection
