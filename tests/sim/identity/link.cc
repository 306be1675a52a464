#include "sim/identity/link.h"

#include <memory>
#include <utility>

#include "sim/identity/action.h"
#include "sim/identity/servers.h"

namespace kiwi::identity::sim {

bool Link::Reaches(int machine) const {
  return state_.machines[machine].up && state_.machines[machine].cut == cut_;
}

void Link::Stop() {
  stopped_ = true;
  if (sender_ == kNobody) return;
  state_.machines[sender_].up = false;
  state_.machines[sender_].Restart();
  Servers(state_).Disconnect();
}

Result<std::string> Link::Deliver(int machine, const Request& request) {
  static const Status kSilent(StatusCode::kUnknownOutcome, "no reply");
  if (stopped_) return kSilent;
  Servers servers(state_);
  const bool counts = request.method != kHello.name;
  const Slip slip = counts && state_.requests_until_slip-- == 0 ? state_.slip : Slip::kNone;
  if (slip == Slip::kHeal) {
    for (Machine& m : state_.machines) m.cut = cut_ = false;
    servers.Run(kUntilRest);
  }
  if (slip == Slip::kLate) state_.late = std::make_shared<LateRequest>(machine, request);
  if (slip == Slip::kStop || slip == Slip::kLate) Stop();
  if (stopped_ || !Reaches(machine)) return kSilent;
  if (counts) servers.Serve();
  Result<std::string> reply = servers.Handle(machine, request);
  if (slip == Slip::kLose) return kSilent;
  return reply;
}

void Link::Send(const Address& to, const rpc::Spec& method, std::string request,
                rpc::Done<std::string> done) {
  done(Deliver(MachineAt(to), {method.name, std::move(request)}));
}

}  // namespace kiwi::identity::sim
