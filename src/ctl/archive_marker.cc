#include "ctl/archive_marker.h"

#include <algorithm>
#include <utility>

#include "base/thread.h"

namespace kiwi::ctl {
namespace {

constexpr int64_t kMarkTimeoutMs = 2000;
// A member that has restarted gets an unchanged mark again after this time.
constexpr int64_t kMarkRepeatNs = 10'000'000'000;

}  // namespace

ArchiveMarker::~ArchiveMarker() {
  {
    MutexLock lock(mu_);
    stopping_ = true;
    changed_.NotifyAll();
  }
  if (thread_.joinable()) thread_.join();
}

Status ArchiveMarker::Start() {
  return StartThread("kiwi-mark", &thread_, [this] { Run(); });
}

void ArchiveMarker::Set(Mark mark) {
  MutexLock lock(mu_);
  mark_ = std::move(mark);
  changed_.NotifyAll();
}

void ArchiveMarker::Run() {
  for (;;) {
    Mark mark;
    {
      MutexLock lock(mu_);
      while (mark_.nodes.empty() && !stopping_) changed_.Wait(mu_);
      mark = std::exchange(mark_, {});
    }
    if (mark.nodes.empty()) return;
    for (const Address& node : mark.nodes) Send(node, mark);
    std::erase_if(links_, [&mark](const auto& link) {
      return std::ranges::find(mark.nodes, link.first, &Address::ToString) == mark.nodes.end();
    });
  }
}

// A member that misses a mark shows a growing lag, so failures need no report of their own.
void ArchiveMarker::Send(const Address& node, const Mark& mark) {
  Link& link = links_[node.ToString()];
  const int64_t now_ns = clock_->MonotonicNs();
  if (link.sent_index == mark.index && now_ns - link.sent_ns < kMarkRepeatNs) return;
  if (link.client == nullptr) {
    Result<std::unique_ptr<Client>> client = Client::Connect(node, connect_, kMarkTimeoutMs);
    if (!client.ok()) return;
    link.client = *std::move(client);
  }
  const Result<Value> reply = link.client->Command(
      {"RAFT.ARCHIVE", "MARK", std::to_string(mark.cluster_id), std::to_string(mark.index)});
  if (!reply.ok()) link.client.reset();
  if (!reply.ok() || reply->error) return;
  link.sent_index = mark.index;
  link.sent_ns = now_ns;
}

}  // namespace kiwi::ctl
