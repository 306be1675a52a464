#include "request/memory/pressure_control.h"

#include "request/engine.h"

namespace kiwi::memory {
namespace {

constexpr rpc::Notice<Pressure::Report> kPressureReport("memory.pressure");

}  // namespace

PressureControl::PressureControl(Pressure* pressure, request::Engine* engine,
                                 request::MemoryLimiter* limiter, const Defragmenter* defragmenter,
                                 peers::PeerCalls* peers)
    : pressure_(*pressure),
      engine_(*engine),
      limiter_(*limiter),
      defragmenter_(*defragmenter),
      peers_(*peers) {
  peers_.Serve(kPressureReport, [pressure](raft::NodeId from, const Pressure::Report& report) {
    pressure->OnReport(from, report);
  });
}

void PressureControl::Tick() {
  // Users of a durable node count on keeping everything that fits into maxmemory, unless the
  // container is too small for that.
  const bool oversized = limiter_.limit_bytes() > container_bytes_ / 4 * 3;
  const bool may_cut = (!engine_.disk().persistent() || oversized) && limiter_.evictor().enabled();
  const Pressure::Report report =
      pressure_.Tick({.defragmenting = defragmenter_.percent() != 0,
                      .data_bytes = engine_.keyspace().charged_bytes(),
                      .maxmemory = may_cut ? limiter_.limit_bytes() : 0});
  if (report != Pressure::Report() || report != sent_) peers_.NotifyAll(kPressureReport, report);
  sent_ = report;
}

}  // namespace kiwi::memory
