// Decides whether a request may run now on this node. The same rules hold for a plain command, a
// transaction, a script, and the command of a blocked client that was woken.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "keyspace/slot_states.h"
#include "raft/node/node.h"
#include "request/admission/authorizer.h"
#include "request/admission/breaker.h"
#include "request/admission/client_gate.h"
#include "request/admission/memory_limiter.h"
#include "request/admission/redirect.h"
#include "request/batch.h"
#include "request/execute/command_recorder.h"

namespace kiwi::request {

// Each Admit method returns nullopt if the request may go on. Otherwise it returns the pass's next
// step: the request has been rejected, or must run again later.
//
// The class is thread-safe. Only the owner of a batch may pass it in.
class Admission {
 public:
  // Reasons to refuse the writes of clients. They do not stop the server's own writes.
  enum NoWrites : uint8_t { kReadOnly = 1, kFewReplicas = 2, kDisputed = 4 };

  // The collaborators must outlive every call. `redirect` is null unless cluster-enabled is set.
  Admission(raft::Node* node, Authorizer* authorizer, const ClientGate* gate,
            const keyspace::SlotStates* slots, const Redirect* redirect, Breaker* breaker,
            MemoryLimiter* memory, CommandRecorder* recorder)
      : node_(node),
        authorizer_(authorizer),
        gate_(gate),
        slots_(*slots),
        redirect_(redirect),
        breaker_(breaker),
        memory_(memory),
        recorder_(recorder) {}

  // Checks the queue deadline and the circuit breaker when a thread takes the batch from the
  // channel.
  void AdmitPass(Batch& batch);
  // Checks the request's form, its user, and the state of this node.
  std::optional<Step> Admit(Batch& batch, Request& request);
  // Checks that this node's data are as fresh as the connection demands.
  std::optional<Step> AdmitRead(Batch& batch, Request& request);
  // Checks that this node takes writes. Admit does so too, but cannot know whether a script writes.
  std::optional<Step> AdmitWrite(Batch& batch, Request& request);
  // Returns the error with which AdmitWrite would reject the request now, or an empty string.
  std::string_view WriteError(const Request& request, bool adds_data = true) const;
  // Returns false if Admit would refuse or redirect the batch's blocked command. Takes no lock.
  bool Serves(const Batch& batch) const;
  // Returns true if Serves holds for all batches. Takes no lock.
  bool ServesAll() const { return gate_->open() && (!cluster_enabled() || node_->is_leader()); }
  // Checks that the request fits into one log record after `used_bytes`, so that all nodes accept it.
  std::optional<Step> AdmitSize(Batch& batch, Request& request, size_t used_bytes);
  // Checks a request of a skipped pass against the present slot states.
  Placement RecheckSlots(const Batch& batch, const Request& request) const;

  uint64_t slots_version() const { return slots_.version(); }
  // Returns true if this node has the data of a shard, but lacks the options to serve them.
  bool lacks_shard_options() const {
    return slots_.sharded() && (redirect_ == nullptr || !redirect_->knows_shards());
  }
  void RefuseWrites(NoWrites why, bool on) {
    on ? no_writes_.fetch_or(why) : no_writes_.fetch_and(static_cast<uint8_t>(~why));
  }
  bool cluster_enabled() const { return redirect_ != nullptr; }

 private:
  // Returns the text of an error, or an empty string.
  std::string CheckSession(Batch& batch, const commands::Command& command, commands::Args args);
  std::optional<Step> Place(Batch& batch, Request& request);
  bool MayLackSlotMap() const;
  Step AwaitSlots(Batch& batch, Request& request);
  bool IsFreshEnough(Batch& batch) const;

  raft::Node* const node_;
  Authorizer* const authorizer_;
  const ClientGate* const gate_;
  const keyspace::SlotStates& slots_;
  const Redirect* const redirect_;
  Breaker* const breaker_;
  MemoryLimiter* const memory_;
  CommandRecorder* const recorder_;
  std::atomic<uint8_t> no_writes_{0};
};

}  // namespace kiwi::request
