#include "cluster/membership/remote_nodes.h"

#include <chrono>
#include <memory>
#include <utility>

#include "base/check.h"
#include "base/mutex.h"
#include "base/scheduler/worker_pool.h"

namespace kiwi::membership {
namespace {

int64_t TimeoutMsOf(const identity::Request& request) {
  constexpr int64_t kHelloMs = 2000;
  constexpr int64_t kRequestMs = 30'000;
  constexpr int64_t kWholeFileMs = 3'600'000;
  if (const auto* const hello = std::get_if<identity::Hello>(&request))
    return hello->whole_record ? kRequestMs : kHelloMs;
  const bool whole_file = std::holds_alternative<identity::StageOwn>(request) ||
                          std::holds_alternative<identity::ReadUsers>(request) ||
                          std::holds_alternative<identity::WriteStaged>(request);
  return whole_file ? kWholeFileMs : kRequestMs;
}

// Collects the replies for CallEach. Held by shared_ptr, because replies may arrive after CallEach
// has returned.
struct Replies {
  Mutex mu;
  CondVar changed;
  std::vector<Result<std::string>> all KIWI_GUARDED_BY(mu);
  size_t received KIWI_GUARDED_BY(mu) = 0;
};

}  // namespace

raft::CallMessage EncodeIdentityReply(Result<std::string> reply) {
  return {Encode(ToWireCode(reply.status().code())),
          reply.ok() ? *std::move(reply) : std::string(reply.status().message())};
}

void RemoteNodes::Send(const Address& to, raft::NodeId peer, const identity::Request& request,
                       std::function<void(Result<std::string>)> done) {
  raft::CallRequest call{.host = to.host,
                         .port = to.port,
                         .body = std::make_shared<const std::string>(Encode(request)),
                         .timeout_ms = TimeoutMsOf(request)};
  call.service = raft::CallService::kIdentity;
  call.peer = peer;
  calls_->Call(std::move(call), [done = std::move(done)](Result<raft::CallMessage> reply, bool) {
    if (!reply.ok()) return done(reply.status());
    const StatusCode code = Decode<StatusCode>(reply->head).value_or(StatusCode::kSerialization);
    if (code == StatusCode::kOk) return done(std::move(reply->body));
    done(Status(FromWireCode(code), std::move(reply->body)));
  });
}

std::vector<Result<std::string>> RemoteNodes::CallEach(std::span<const Address> addresses,
                                                       const identity::Request& request) {
  const scheduler::WorkerPool::LongWait wait;
  const auto replies = std::make_shared<Replies>();
  {
    MutexLock lock(replies->mu);
    replies->all.assign(addresses.size(), Status(StatusCode::kAborted, "this node is stopping"));
  }
  for (size_t i = 0; i < addresses.size(); ++i) {
    Send(addresses[i], raft::kNoNode, request, [replies, i](Result<std::string> reply) {
      MutexLock lock(replies->mu);
      KIWI_DCHECK(replies->received < replies->all.size(), "a call was answered twice");
      replies->all[i] = std::move(reply);
      ++replies->received;
      replies->changed.NotifyAll();
    });
  }
  MutexLock lock(replies->mu);
  while (replies->received < addresses.size() && (stopping_ == nullptr || !*stopping_))
    replies->changed.WaitFor(replies->mu, std::chrono::milliseconds(10));
  return replies->all;
}

}  // namespace kiwi::membership
