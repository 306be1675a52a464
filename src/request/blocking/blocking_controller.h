// Lets commands wait without a thread. BLPOP, XREAD BLOCK and similar commands wait for a key, and
// WAIT and WAITAOF wait for other nodes. When its wait ends, a command runs like any other.
#pragma once

#include <optional>
#include <string_view>

#include "base/clock.h"
#include "keyspace/keyspace.h"
#include "request/batch.h"
#include "request/blocking/blocked_clients.h"
#include "request/blocking/replica_waits.h"
#include "request/execute/command_recorder.h"
#include "request/execute/read_path.h"

namespace kiwi::request {

// The class is thread-safe. Only the owner of a batch may pass it in.
class BlockingController {
 public:
  // How a write may wake a client. Scripts and SWAPDB can fill keys that they do not name.
  enum class Wakes : uint8_t { kNobody, kByUnnamedKey, kByNamedKey };

  // The collaborators must outlive every call.
  BlockingController(keyspace::Keyspace* keyspace, BlockedClients* blocked,
                     ReplicaWaits* replica_waits, const Dispatcher* dispatcher, ReadPath* reads,
                     CommandRecorder* recorder, Clock* clock)
      : keyspace_(keyspace),
        blocked_(blocked),
        replica_waits_(replica_waits),
        dispatcher_(dispatcher),
        reads_(reads),
        recorder_(recorder),
        clock_(clock) {}

  // Both return nullopt if the command can run now. kBlocked transfers ownership of `batch`.
  std::optional<Step> AwaitKeys(Batch& batch, Request& request);
  std::optional<Step> AwaitReplicas(Batch& batch, Request& request);

  // Ends the turn of a blocking command that was applied. Returns true if it must wait again.
  bool FinishAttempt(Batch& batch, std::string_view reply);
  // Blocks a command that found nothing again, at its old position. Transfers ownership of `batch`.
  void WaitAgain(Batch& batch);
  // Ends the wait of a request that has taken nothing, and passes its turn to the next client.
  void EndWait(Batch& batch);

  // Returns how the write that the request has added to the pass may wake a client.
  Wakes MayWake(const Batch& batch, const Request& request) const;
  // Returns true if the request could see an element that a woken client is about to take.
  // `wakes` is the highest result of MayWake in the pass.
  bool MaySeeElements(const Batch& batch, const Request& request, Wakes wakes) const;

 private:
  Wakes MayWake(const commands::Command& command, commands::Args args) const;
  Step AnswerEndedWait(Batch& batch, Request& request, WaitEnd end);
  Step AnswerUnserved(Batch& batch, Request& request, std::string_view error);
  bool NamesAwaitedKey(const commands::Command& command, commands::Args args) const;
  int64_t DeadlineNs(int64_t timeout_ms) const;

  keyspace::Keyspace* const keyspace_;
  BlockedClients* const blocked_;
  ReplicaWaits* const replica_waits_;
  const Dispatcher* const dispatcher_;
  ReadPath* const reads_;
  CommandRecorder* const recorder_;
  Clock* const clock_;
};

}  // namespace kiwi::request
