// Stores this node's recovery job, and carries out the node's part in it (raft/identity/job.h).
// Also starts the automatic recovery after a power cut, and runs the Healer of a cache.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <tuple>

#include "base/health/conditions.h"
#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "cluster/membership/identity_service.h"
#include "cluster/membership/local_node.h"
#include "cluster/recovery/healer.h"
#include "raft/identity/job.h"

namespace kiwi::recovery {

// Thread-safe. Every node has this service, even without a raft.port.
class JobService {
 public:
  // `identity` must outlive the service. `locate_archive` fills in JobStatus::archive.
  JobService(
      const membership::LocalNode& local, membership::IdentityService* identity,
      std::function<std::string()> locate_archive = [] { return std::string(); });

  // Reads the stored job. An unreadable one is dropped, because it must not keep the node from
  // starting, and kiwi-ctl can plan again. Call this before IdentityService::Start.
  void Load() KIWI_EXCLUDES(mu_);
  // Call this after the transport has started.
  Status Start();

  // Only for the setup of the healer, before Start.
  Healer& healer() { return healer_; }

  // Adds the rows of this service. Never blocks.
  void CheckConditions(health::ConditionList& out) const KIWI_EXCLUDES(mu_);

  // The contents of the job file.
  struct Stored {
    identity::Job job;
    std::optional<identity::JoinToken> record;  // Only on a runner.

    static auto Fields(auto& s) { return std::tie(s.job, s.record); }
  };

 private:
  Status Accept(identity::Job job) KIWI_EXCLUDES(file_mu_, mu_);
  identity::JobStatus Describe() const KIWI_EXCLUDES(mu_);
  std::shared_ptr<const Stored> held() const KIWI_EXCLUDES(mu_);
  // Writes `next`, or removes the file if it is null, and makes it the held job.
  Status Replace(std::shared_ptr<const Stored> next) KIWI_REQUIRES(file_mu_) KIWI_EXCLUDES(mu_);
  void SetActivity(const identity::Job& job, const Status& activity) KIWI_EXCLUDES(mu_);

  // These methods run on thread_.
  void Tick();
  bool Cancel(uint64_t generation);
  Status Run(const std::shared_ptr<const Stored>& stored, size_t index) KIWI_EXCLUDES(file_mu_);
  std::optional<Status> AskRunner(const Address& runner);
  void Drop(const std::shared_ptr<const Stored>& stored, const identity::NodeView& self)
      KIWI_EXCLUDES(file_mu_, mu_);
  bool GivesUp(const identity::Job& job, const Status& activity);
  void RecoverAfterPowerCut();

  const membership::LocalNode local_;
  membership::IdentityService& identity_;
  const std::function<std::string()> locate_archive_;
  Mutex file_mu_;  // Serializes changes of the job.
  mutable Mutex mu_;
  std::shared_ptr<const Stored> held_ KIWI_GUARDED_BY(mu_);
  // The result of the last step of held_, with the codes of identity::AdvancePart.
  Status activity_ KIWI_GUARDED_BY(mu_);
  // When an automatic recovery has ended on this node, on the monotonic clock.
  std::optional<int64_t> recovered_ns_ KIWI_GUARDED_BY(mu_);
  // The job that Load has read, until thread_ has checked that other nodes know of it.
  std::shared_ptr<const Stored> loaded_;
  int64_t plan_at_ns_ = 0;  // When thread_ next considers an automatic recovery.
  // When a healing job has ended on this node, on the monotonic clock.
  std::optional<int64_t> healed_ns_ KIWI_GUARDED_BY(mu_);
  // The first generation of the healing job that thread_ saw last, and when it gives that job up.
  uint64_t healing_generation_ = 0;
  int64_t healing_deadline_ns_ = 0;
  Healer healer_;
  runtime::Service thread_{"kiwi-recovery", local_.runtime(), runtime::Phase::kAfterDrain};
};

}  // namespace kiwi::recovery
