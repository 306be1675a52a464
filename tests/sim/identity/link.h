// The connections over which kiwi-ctl and the servers send identity requests.
#pragma once

#include <string>

#include "raft/identity/protocol.h"
#include "sim/identity/state.h"

namespace kiwi::identity::sim {

// Sends the requests of one command, or of one step of a server. State::slip makes one of them
// fail.
class Link final : public Nodes {
 public:
  // Sends from the side of the cut that `cut` names. `sender` is kNobody for kiwi-ctl.
  Link(State& state, bool cut, int sender = kNobody) : state_(state), cut_(cut), sender_(sender) {}

  void Send(const Address& to, const rpc::Spec& method, std::string request,
            rpc::Done<std::string> done) override;
  bool Reaches(int machine) const;
  bool cut() const { return cut_; }
  void set_cut(bool cut) { cut_ = cut; }
  // Returns true once the sender has been killed. All further requests then fail.
  bool stopped() const { return stopped_; }

 private:
  Result<std::string> Deliver(int machine, const Request& request);
  void Stop();

  State& state_;
  bool cut_;
  const int sender_;
  bool stopped_ = false;
};

}  // namespace kiwi::identity::sim
