#include "server/cron/isolation_watch.h"

#include "base/log.h"

namespace kiwi::server {

void IsolationWatch::Tick() {
  const int64_t now_ns = clock_->MonotonicNs();
  if (node_->leader() != raft::kNoNode) {
    connected_ns_ = now_ns;
    return;
  }
  breaker_->NoteLeaderless(now_ns);
  if (now_ns - connected_ns_ < node_->options().isolated_after_ns()) return;
  connected_ns_ = now_ns;
  const size_t closed = clients_->CloseIf([](const connection::ClientRecord& client) {
    return client.listens() || client.Has(connection::ClientRecord::kBlocked);
  });
  if (closed != 0)
    KIWI_LOG(kWarn,
             "closed subscribers, replicas, and tracking or blocked clients, because this node "
             "knows no leader "
             "clients={}",
             closed);
}

}  // namespace kiwi::server
