#include "upkeep/access_reporter.h"

#include <algorithm>
#include <functional>
#include <set>
#include <span>

#include "keyspace/prefetch.h"

namespace kiwi::upkeep {
namespace {

constexpr rpc::Notice<std::vector<keyspace::FirstReads::Key>> kReadKeys("memory.read-keys");
constexpr int64_t kReportBytes = 25 << 10;  // About 256 KB a second.
// A peer that receives too slowly gets no reports.
constexpr size_t kUnsentReportsMax = 1 << 20;

}  // namespace

AccessReporter::AccessReporter(keyspace::Keyspace* keyspace, const request::ReadPath* reads,
                               const request::Evictor* evictor, peers::PeerCalls* peers)
    : keyspace_(*keyspace), reads_(*reads), evictor_(*evictor), peers_(*peers) {
  peers_.Serve(kReadKeys, std::bind_front(&AccessReporter::OnReport, this), peers_.service());
}

void AccessReporter::Tick() {
  std::set<raft::NodeId> receivers;
  if (evictor_.HalfFull()) receivers = peers_.connected();
  const auto keys = keyspace_.first_reads().Take(receivers.empty() ? 0 : kReportBytes);
  if (keys.empty()) return;
  for (const raft::NodeId peer : receivers) {
    if (peers_.unsent(peer) <= kUnsentReportsMax) peers_.Notify(peer, kReadKeys, keys);
  }
}

// The recorded access also keeps this node from reporting the key in the same period.
void AccessReporter::OnReport(const std::vector<keyspace::FirstReads::Key>& keys) {
  const keyspace::AccessContext access = reads_.Now(/*due=*/nullptr);
  for (std::span rest(keys); !rest.empty();) {
    const std::span group = rest.first(std::min(rest.size(), keyspace::Prefetch::kKeysMax));
    rest = rest.subspan(group.size());
    keyspace::StripeSet stripes;
    for (const auto& [db, name] : group) {
      if (db >= static_cast<uint32_t>(keyspace_.databases())) return;
      stripes.AddKey(name);
    }
    const keyspace::StripeLock lock(keyspace_, stripes, keyspace::LockMode::kSharedBriefly,
                                    MayBlock::kNo);
    if (!lock.held()) continue;
    keyspace::Prefetch prefetch(keyspace_);
    for (const auto& [db, name] : group) prefetch.Add(static_cast<int>(db), name);
    prefetch.Run();
    for (const auto& [db, name] : group)
      (void)keyspace::Db(keyspace_, static_cast<int>(db), access).Find(name);
  }
}

}  // namespace kiwi::upkeep
