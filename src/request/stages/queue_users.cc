#include "request/stages/queue_users.h"

#include <vector>

#include "base/rpc/rpc.h"

namespace kiwi::request {
namespace {

// A worker sends no blocking command while it runs a long job.
constexpr runtime::Duration kQueueUserMemory = 3600s;
constexpr runtime::Duration kQueueUserRetell = 60s;

// Carries the name of a user. It is a call and not a notice, because a member that lacks the method
// then answers with an error instead of logging a warning.
constexpr rpc::Method<std::string> kQueueUser{"clients.queue-user", 1s};

}  // namespace

QueueUsers::QueueUsers(peers::PeerCalls* peers, const runtime::Runtime* runtime)
    : peers_(*peers), runtime_(*runtime) {
  peers_.Serve(kQueueUser, [this](const std::string& user) {
    MutexLock lock(mu_);
    Renew(user, runtime_.NowNs());
  });
  peers_.Watch({.on_up = [this](raft::NodeId peer) { TellAll(peer); }});
}

void QueueUsers::Note(std::string_view user) {
  const int64_t now_ns = runtime_.NowNs();
  {
    MutexLock lock(mu_);
    std::optional<int64_t>& told_ns = Renew(user, now_ns).told_ns;
    if (told_ns && now_ns - *told_ns < kQueueUserRetell.count()) return;
    told_ns = now_ns;
  }
  for (const raft::NodeId peer : peers_.connected()) Tell(peer, user);
}

bool QueueUsers::Contains(std::string_view user) const {
  MutexLock lock(mu_);
  const auto found = users_.find(user);
  return found != users_.end() && runtime_.NowNs() < found->second.until_ns;
}

QueueUsers::Entry& QueueUsers::Renew(std::string_view user, int64_t now_ns) {
  auto found = users_.find(user);
  if (found == users_.end()) {
    std::erase_if(users_, [now_ns](const auto& known) { return known.second.until_ns <= now_ns; });
    found = users_.emplace(user, Entry()).first;
  }
  found->second.until_ns = now_ns + kQueueUserMemory.count();
  return found->second;
}

void QueueUsers::TellAll(raft::NodeId peer) {
  std::vector<std::string> own;
  {
    MutexLock lock(mu_);
    for (const auto& [user, entry] : users_) {
      if (entry.told_ns && runtime_.NowNs() - *entry.told_ns < kQueueUserMemory.count())
        own.push_back(user);
    }
  }
  for (const std::string& user : own) Tell(peer, user);
}

// A call is lost only with its stream, and the next stream begins with TellAll.
void QueueUsers::Tell(raft::NodeId peer, std::string_view user) {
  peers_.Call(peer, kQueueUser, std::string(user), [](const Result<rpc::Nothing>&) {});
}

}  // namespace kiwi::request
