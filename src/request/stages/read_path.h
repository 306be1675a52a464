// Runs the commands that do not go through the log: reads, no-op writes, and commands without keys.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "clients/pubsub/keyspace_events.h"
#include "commands/core/server_view.h"
#include "keyspace/due_keys.h"
#include "keyspace/keyspace.h"
#include "keyspace/slot_states.h"
#include "keyspace/yielding_read.h"
#include "raft/node/node.h"
#include "request/batch/batch.h"
#include "request/batch/dispatcher.h"
#include "request/stages/admission.h"
#include "request/stages/command_recorder.h"

namespace kiwi::request {

// Returns true if a read may call YieldingRead::Allow, after it has had `conflicts`.
inline bool MayYield(MayBlock may_block, bool tracked, int conflicts) {
  return may_block == MayBlock::kYes && !tracked && conflicts < keyspace::kYieldingAttemptsMax;
}

// Thread-safe, but a batch may be passed in only by the thread that currently owns it.
class ReadPath {
 public:
  // The key hits and misses of one call. They are reported only if its reply is kept.
  struct Lookups {
    keyspace::LookupCounts counts;
    std::vector<keyspace::MissedKey> missed;
  };

  // The collaborators must outlive every call.
  ReadPath(keyspace::Keyspace* keyspace, raft::Node* node, commands::ServerView* server,
           const Dispatcher* dispatcher, const Admission* admission, pubsub::KeyspaceEvents* events,
           CommandRecorder* recorder)
      : keyspace_(keyspace),
        node_(node),
        server_(server),
        dispatcher_(dispatcher),
        admission_(admission),
        events_(events),
        recorder_(recorder) {}

  // Runs an admitted request. If the pass has pending writes, the request may instead be left to
  // the applier, which runs it right after those writes.
  Step Execute(Batch& batch, Request& request);
  // Leaves a read to the applier, unless the pass has too many such reads.
  static Step Attach(Batch& batch, Request& request);
  // Returns false if a pending write of the pass may create a large value, or change scripts or
  // functions.
  bool WritesStaySmall(Batch& batch) const;
  // Returns true if a net loop may run the transaction. Its commands that are not fast count toward
  // the pass's kSmallCallsMax.
  bool IsShort(Batch& batch, const engine::Transaction& transaction) const;
  // Answers a no-op write, such as SADD of an existing member, without logging it. Returns nullopt
  // if the write must be logged.
  std::optional<Step> AnswerNoOpWrite(Batch& batch, Request& request);
  // Prefetches the keys of the requests from `first` on. Returns the index of the request at which
  // to call this again.
  size_t Prefetch(const Batch& batch, size_t first);

  // Runs and reports a call. The caller must hold the call's stripe locks. Large parts of the reply
  // go to `deferred`, unless it is null.
  void Run(Batch& batch, const Call& call, const keyspace::AccessContext& access,
           commands::DeferredReply* deferred, resp::ReplyWriter& reply);
  // Attempt and Report are the two halves of Run. A caller that may discard the reply calls Attempt
  // first, and calls Report only if it keeps the reply.
  void Attempt(SessionState& session, const Call& call, keyspace::AccessContext access,
               Lookups* lookups, commands::DeferredReply* deferred, resp::ReplyWriter& reply,
               commands::ScriptRun* script = nullptr, commands::DetachedCall* detached = nullptr);
  void Report(const Lookups& lookups);
  // Appends deferred parts until `replies` holds `bytes_max` bytes. Returns false if the read must
  // be repeated.
  bool WriteDeferred(commands::DeferredReply& deferred, PassOutcome& outcome, size_t bytes_max);

  // Returns the access context for a read at the current time. The caller must already hold the
  // stripe locks, so that the timestamp is not older than the data. `due`, which may be null,
  // collects the expired keys that the read encounters.
  keyspace::AccessContext Now(keyspace::DueKeys* due) const;
  keyspace::DueKeys NewDueKeys() const {
    return keyspace::DueKeys(&node_->running_clock(), node_->ReceivedTimeMs());
  }
  // Sets the replicated time that reads record as a key's last access. The cron calls this several
  // times a second.
  void SetAccessSecond(int64_t second) {
    access_s_.store(static_cast<uint32_t>(second), std::memory_order_relaxed);
  }

  // Returns true if the hash slot states have changed since the pass began. The request must then
  // be admitted again in the next pass. The result stays valid while the caller holds any stripe
  // lock.
  bool SlotsChanged(const Batch& batch) const {
    return keyspace_->slots().version() != batch.pass.slots_version;
  }
  // Returns true if the expired keys in `due` must be deleted through the log before the request is
  // answered.
  bool MustExpireFirst(const Batch& batch, const Request& request, const keyspace::DueKeys& due);
  // Returns true if `due` has keys and the request may wait for their deletion.
  bool MayExpire(const Batch& batch, const Request& request, const keyspace::DueKeys& due) const;
  // Ends the pass with records that delete the expired keys in `due`. The request runs again in the
  // next pass.
  Step ExpireFirst(Batch& batch, Request& request, const keyspace::DueKeys& due);
  // Call this once all keys that expired during CLIENT PAUSE have been deleted, so that reads no
  // longer have to delete them.
  void NoneExpiredLeft() { expired_left_.store(false, std::memory_order_relaxed); }

  const commands::ServerView& server() const { return *server_; }

 private:
  Step AnswerRead(Batch& batch, Request& request);
  Step AnswerDetached(Batch& batch, Request& request);
  bool MayAttach(Batch& batch, const Call& call) const;
  bool IsShort(Batch& batch, const Request& request) const;

  keyspace::Keyspace* const keyspace_;
  raft::Node* const node_;
  commands::ServerView* const server_;
  const Dispatcher* const dispatcher_;
  const Admission* const admission_;
  pubsub::KeyspaceEvents* const events_;
  CommandRecorder* const recorder_;
  std::atomic<uint32_t> access_s_{0};
  std::atomic<bool> expired_left_{false};
};

// Lets commands read and write the keyspace outside the normal path of a request. The class is
// thread-safe.
class KeyspaceAccess final : public commands::KeyspaceView {
 public:
  // The collaborators must outlive every call.
  KeyspaceAccess(keyspace::Keyspace* keyspace, raft::Node* node, const ReadPath* reads)
      : keyspace_(*keyspace), node_(*node), reads_(*reads) {}

  void Read(int db, keyspace::StripeSet stripes, FunctionRef<void(keyspace::Db&)> read) override;
  std::string Write(int db, std::span<const std::string_view> args) override;
  Status CatchUp() override;
  uint64_t AppliedIndex() override { return node_.applied_index(); }
  bool SharesAccessTimes() override {
    return !node_.alone() && node_.feature_level() >= keyspace::kLevelOfVersion14;
  }

 private:
  keyspace::Keyspace& keyspace_;
  raft::Node& node_;
  const ReadPath& reads_;
};

}  // namespace kiwi::request
