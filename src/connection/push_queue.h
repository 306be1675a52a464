// Messages from other threads to one client: those of its channels, and for MONITOR. Whoever sends them
// never waits for the client. They are sent behind the replies of the batch in progress.
#pragma once

#include <atomic>
#include <cstddef>
#include <memory>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "net/loop.h"

namespace kiwi::connection {

class ClientSettings;

// Encoded once for all clients that get it: as a RESP2 array, or as a line. For a RESP3 client its first
// byte becomes '>' if it is '*'.
using PushMessage = std::shared_ptr<const std::string>;

class PushQueue final : public std::enable_shared_from_this<PushQueue>, private net::LoopTask {
 public:
  // The client. Called on its loop.
  class Receiver {
   public:
    virtual ~Receiver() = default;
    virtual void OnPushes() = 0;
    // Its loop. Any thread that executes its batch.
    virtual net::Loop& loop() = 0;
    virtual bool uses_tls() const { return false; }
  };

  // Both outlive the queue's use, which Close() ends.
  PushQueue(Receiver* receiver, const ClientSettings* settings)
      : receiver_(receiver), settings_(*settings), uses_tls_(receiver->uses_tls()) {}

  // --- any thread ---
  bool uses_tls() const { return uses_tls_; }
  // Queues a message. The client is told when this thread calls Wake, which it must do soon: at the end
  // of the loop's iteration, of the batch, or of the entry that is applied.
  void Add(const PushMessage& message) KIWI_EXCLUDES(mu_);
  // Closes the client, as if it had exceeded its limit. Wake is to follow as well.
  void End() KIWI_EXCLUDES(mu_);
  // Calls the receiver although there may be no message. Wake is to follow as well.
  void Alert() KIWI_EXCLUDES(mu_);
  static void Wake();

  // The client replicates: the output limit of replicas applies from now on. Whoever executes its batch.
  void ServeReplica() KIWI_EXCLUDES(mu_);
  // Tells the client again of messages that it has left here while its batch was executed.
  void Remind() KIWI_EXCLUDES(mu_);

  // --- the client's loop ---
  void SetLoop(net::Loop* loop) KIWI_EXCLUDES(mu_);  // null: the connection moves
  void Close() KIWI_EXCLUDES(mu_);                   // the connection is gone

  // --- whoever executes the client's batch, else its loop ---
  // Moves all messages to `messages`, which is empty. False: there were more than
  // client-output-buffer-limit allows, and the client is to be closed.
  bool Take(std::vector<PushMessage>* messages) KIWI_EXCLUDES(mu_);
  // Returns true if Alert was called since the last call.
  bool TakeAlert() { return alerted_.load() && alerted_.exchange(false); }

 private:
  void Drop() KIWI_REQUIRES(mu_);
  void Tell() KIWI_REQUIRES(mu_);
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
  bool told_ KIWI_GUARDED_BY(mu_) = false;  // some thread is going to wake the client's loop
  net::Loop* loop_ KIWI_GUARDED_BY(mu_) = nullptr;
  net::Loop* posted_to_ KIWI_GUARDED_BY(mu_) = nullptr;
  std::shared_ptr<PushQueue> self_ KIWI_GUARDED_BY(mu_);  // while it is posted
};

}  // namespace kiwi::connection
