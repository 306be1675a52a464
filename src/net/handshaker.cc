#include "net/handshaker.h"

#include <sys/socket.h>
#include <unistd.h>

#include <array>
#include <cerrno>
#include <iterator>
#include <tuple>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/unauthenticated.h"
#include "net/connection.h"
#include "net/loop_impl.h"
#include "net/proxy_protocol.h"

namespace kiwi::net {
namespace {

constexpr int64_t kDeadlineCheckMs = 100;
constexpr char kTlsHandshakeRecord = 22;  // Every TLS connection begins with this byte.
constexpr const char* kHandshakerStops = "the server is stopping";

Status HandshakeFailure(const char* reason) {
  return {StatusCode::kNetwork, std::string("TLS handshake failed: ") + reason};
}

}  // namespace

struct Handshaker::Attempt {
  Handshaker* owner = nullptr;
  Request request;
  Done done;
  int64_t deadline_ns = 0;
  PeerSource source = 0;
  Attempts::iterator place = {};
  Poller* poller = nullptr;
  std::shared_ptr<tls::Session> session = nullptr;  // null until the peer sends a byte
  std::optional<Endpoint> client = {};              // from the PROXY header
};

Handshaker::Handshaker(std::string thread_name, size_t accepted_max)
    : thread_name_(std::move(thread_name)), accepted_max_(accepted_max) {}

Handshaker::~Handshaker() { Stop(); }

Result<Loop*> Handshaker::RunningLoop() {
  MutexLock lock(mu_);
  if (stopped_) return HandshakeFailure(kHandshakerStops);
  if (loop_ != nullptr) return loop_.get();
  auto loop = std::make_unique<Loop>(LoopOptions{.name = thread_name_, .read_chunk_bytes = 0});
  loop->AddTimer(kDeadlineCheckMs, [this] {
    FailOverdue(SystemClock().MonotonicNs(), "the peer did not finish it in time");
  });
  KIWI_RETURN_IF_ERROR(loop->Start());
  loop_ = std::move(loop);
  return loop_.get();
}

void Handshaker::Begin(const Request& request, const Done& done) {
  if (request.host.empty()) accepted_count_.fetch_add(1);
  if (request.tls && request.context == nullptr)
    return Refuse(request, done, HandshakeFailure("TLS is off"));
  const Result<Loop*> running = RunningLoop();
  if (!running.ok()) return Refuse(request, done, running.status());
  Loop* const loop = *running;
  if (loop->PostFunction([this, loop, request, done] { Watch(*loop, request, done); })) return;
  Refuse(request, done, HandshakeFailure(kHandshakerStops));
}

void Handshaker::Refuse(const Request& request, const Done& done, const Status& reason) {
  ::close(request.fd);
  if (request.host.empty()) accepted_count_.fetch_sub(1);
  done(reason);
}

void Handshaker::Stop() {
  Loop* loop = nullptr;
  {
    MutexLock lock(mu_);
    if (std::exchange(stopped_, true)) return;
    loop = loop_.get();
  }
  if (loop == nullptr) return;
  loop->PostFunction([this] { FailOverdue(INT64_MAX, kHandshakerStops); });
  loop->Stop();
}

void Handshaker::Watch(Loop& loop, Request request, Done done) {
  if (const Result<Loop*> running = RunningLoop(); !running.ok()) {
    return Refuse(request, done, running.status());
  }
  const bool dialed = !request.host.empty();
  if (!dialed && accepted_.size() >= accepted_max_) EvictOne();
  const int64_t deadline_ns = SystemClock().MonotonicNs() + request.timeout_ms * 1'000'000;
  Attempts& attempts = dialed ? dialed_ : accepted_;
  const auto attempt = attempts.insert(
      attempts.end(), Attempt{this, std::move(request), std::move(done), deadline_ns});
  attempt->source = SourceOf(attempt->request.fd);
  attempt->place = attempt;
  attempt->poller =
      Poller::Open(loop.impl(), attempt->request.fd, &*attempt, [](void* self, int, int) {
        static_cast<Attempt*>(self)->owner->Continue(*static_cast<Attempt*>(self));
      });
  if (attempt->poller == nullptr) {
    return Finish(*attempt, HandshakeFailure("cannot watch the socket for events"));
  }
  attempt->poller->Watch(dialed ? UV_WRITABLE : UV_READABLE);
}

void Handshaker::EvictOne() {
  std::vector<Evictable> all;
  all.reserve(accepted_.size());
  for (const Attempt& attempt : accepted_) {
    all.push_back({attempt.source, Evictable::StageOf(attempt.request.fd)});
  }
  Finish(*std::next(accepted_.begin(), static_cast<std::ptrdiff_t>(ChooseEvicted(all))),
         HandshakeFailure("too many handshakes are unfinished"));
}

Result<bool> Handshaker::ReadProxyHeader(Attempt& attempt) {
  std::array<char, kProxyHeaderBytesMax> bytes;
  const ssize_t n = ::recv(attempt.request.fd, bytes.data(), bytes.size(), MSG_PEEK);
  if (n <= 0) return n == 0 || errno != EAGAIN;  // The next reader finds the end or the error.
  KIWI_ASSIGN_OR_RETURN(ProxyHeader header,
                        ParseProxyHeader({bytes.data(), static_cast<size_t>(n)}));
  if (header.bytes != 0) std::ignore = ::recv(attempt.request.fd, bytes.data(), header.bytes, 0);
  attempt.client = std::move(header.client);
  return true;
}

void Handshaker::Continue(Attempt& attempt) {
  Request& request = attempt.request;
  if (request.from_proxy) {
    const Result<bool> read = ReadProxyHeader(attempt);
    if (read.ok() && !*read) return attempt.poller->Watch(UV_READABLE);
    request.from_proxy = false;
    if (!read.ok() || !request.tls) return Finish(attempt, read.status());
  }
  if (attempt.session == nullptr) {
    if (request.plain_allowed) {
      char first = 0;
      const ssize_t n = ::recv(request.fd, &first, 1, MSG_PEEK);
      if (n < 0 && errno == EAGAIN) return attempt.poller->Watch(UV_READABLE);
      if (n == 1 && first != kTlsHandshakeRecord) return Finish(attempt, {});
    }
    Result<std::unique_ptr<tls::Session>> session =
        request.host.empty() ? tls::Session::Accept(*request.context, request.fd, request.auth)
                             : tls::Session::Connect(*request.context, request.fd, request.host);
    if (!session.ok()) return Finish(attempt, session.status());
    attempt.session = *std::move(session);
  }
  const Result<tls::Progress> progress = attempt.session->Handshake();
  if (!progress.ok() || *progress == tls::Progress::kDone)
    return Finish(attempt, progress.status());
  attempt.poller->Watch(*progress == tls::Progress::kWantRead ? UV_READABLE : UV_WRITABLE);
}

void Handshaker::Finish(Attempt& attempt, const Status& status) {
  Attempt ended = std::move(attempt);
  const bool accepted = ended.request.host.empty();
  (accepted ? accepted_ : dialed_).erase(ended.place);
  if (ended.poller != nullptr) ended.poller->Close();
  if (!status.ok()) {
    EndOutput(ended.request.fd);  // Lets the TLS alert reach the peer before the close.
    return Refuse(ended.request, ended.done, status);
  }
  if (accepted) accepted_count_.fetch_sub(1);
  ended.done(Socket{ended.request.fd, std::move(ended.session), std::move(ended.client)});
}

void Handshaker::FailOverdue(int64_t now_ns, const char* reason) {
  for (Attempts* attempts : {&accepted_, &dialed_}) {
    for (auto next = attempts->begin(); next != attempts->end();) {
      Attempt& attempt = *next++;
      if (attempt.deadline_ns > now_ns) continue;
      // A proxy sends its header at once, so a silent peer without TLS is an idle client.
      const bool idle = !attempt.request.tls && now_ns != INT64_MAX;
      Finish(attempt, idle ? Status() : HandshakeFailure(reason));
    }
  }
}

}  // namespace kiwi::net
