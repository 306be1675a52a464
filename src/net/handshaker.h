// Runs TLS handshakes on a dedicated thread, so that their cryptography does not delay the net
// loops. The thread also reads the headers of the PROXY protocol, which come before any handshake.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <list>
#include <memory>
#include <string>

#include "base/mutex.h"
#include "base/status.h"
#include "net/loop.h"
#include "net/socket.h"
#include "net/tls/context.h"

namespace kiwi::net {

// Thread-safe. The thread starts with the first handshake.
class Handshaker {
 public:
  // The callback runs once, on the handshaker's thread or inside Begin. After an error, the
  // descriptor is already closed.
  using Done = std::function<void(Result<Socket>)>;

  struct Request {
    int fd = -1;  // Connected and non-blocking. The handshaker takes ownership.
    std::shared_ptr<const tls::Context> context;  // May be null only if `tls` is false.
    // If set, this side is the client, and the server's certificate must name this host.
    std::string host = {};
    tls::ClientAuth auth = tls::ClientAuth::kRequired;
    bool plain_allowed = false;  // A peer that does not begin with TLS gets a plain socket.
    int64_t timeout_ms = 0;
    // The peer is a trusted proxy, which may begin with a header. The header is optional, because
    // other programs on the proxy's machine connect from the same address.
    bool from_proxy = false;
    bool tls = true;  // If false, only the header is awaited.
  };

  // If more than `accepted_max` incoming handshakes are in progress, one of them is aborted (see
  // ChooseEvicted).
  Handshaker(std::string thread_name, size_t accepted_max);
  ~Handshaker();  // Calls Stop.

  // Returns false while too many incoming handshakes are queued or in progress. If the listener
  // stops accepting whenever this is false, their number stays within twice `accepted_max`.
  bool has_room() const { return accepted_count_.load() / 2 < accepted_max_; }
  void Begin(const Request& request, const Done& done) KIWI_EXCLUDES(mu_);
  // Fails all handshakes in progress, as well as any that are begun later. Idempotent.
  void Stop() KIWI_EXCLUDES(mu_);

 private:
  struct Attempt;
  using Attempts = std::list<Attempt>;

  // Returns the loop, and starts it if necessary.
  Result<Loop*> RunningLoop() KIWI_EXCLUDES(mu_);
  void Refuse(const Request& request, const Done& done, const Status& reason);

  // Only the loop's thread calls these methods.
  void Watch(Loop& loop, Request request, Done done);
  void EvictOne();
  void Continue(Attempt& attempt);
  // Consumes the header, if there is one. Returns false until the first bytes have arrived.
  static Result<bool> ReadProxyHeader(Attempt& attempt);
  void Finish(Attempt& attempt, const Status& status);
  void FailOverdue(int64_t now_ns, const char* reason);

  const std::string thread_name_;
  const size_t accepted_max_;
  // Number of incoming handshakes, including those still queued for the loop.
  std::atomic<size_t> accepted_count_{0};
  Attempts accepted_;  // oldest first
  Attempts dialed_;

  Mutex mu_;
  bool stopped_ KIWI_GUARDED_BY(mu_) = false;
  std::unique_ptr<Loop> loop_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::net
