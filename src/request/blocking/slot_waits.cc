#include "request/blocking/slot_waits.h"

#include <utility>

#include "request/batch.h"

namespace kiwi::request {

namespace {

// A handover takes milliseconds. This limit also outlasts an election in one of the two shards.
constexpr int64_t kSlotWaitNsMax = 5'000'000'000;

}  // namespace

SlotWaits::SlotWaits(keyspace::SlotStates* slots, Clock* clock, std::function<void(Batch&)> resume)
    : slots_(*slots), clock_(clock), resume_(std::move(resume)) {
  slots->Subscribe([this](const keyspace::SlotStates::Table&) { ResumeAll(); });
}

void SlotWaits::Add(Batch& batch) {
  {
    MutexLock lock(mu_);
    // The version rises before ResumeAll takes the lock, so no change is missed.
    if (!stopping_ && slots_.version() == batch.pass.slots_version) {
      waiting_.push_back({.batch = &batch, .deadline_ns = clock_->MonotonicNs() + kSlotWaitNsMax});
      return;
    }
  }
  GiveUp(batch);  // If the states have changed, the batch simply runs again.
}

void SlotWaits::ResumeAll() {
  std::vector<Waiting> all;
  {
    MutexLock lock(mu_);
    all.swap(waiting_);
  }
  for (const Waiting& each : all) resume_(*each.batch);
}

void SlotWaits::EndOverdue() {
  const int64_t now_ns = clock_->MonotonicNs();
  std::vector<Batch*> overdue;
  {
    MutexLock lock(mu_);
    const bool all = stopping_;
    std::erase_if(waiting_, [&](const Waiting& each) {
      const SessionState& session = each.batch->session();
      const bool ends = all || now_ns >= each.deadline_ns || session.closed() || session.killed();
      if (ends) overdue.push_back(each.batch);
      return ends;
    });
  }
  for (Batch* const batch : overdue) GiveUp(*batch);
}

void SlotWaits::Stop() {
  {
    MutexLock lock(mu_);
    stopping_ = true;
  }
  EndOverdue();
}

void SlotWaits::GiveUp(Batch& batch) {
  batch.pass.given_up_slots_version = batch.pass.slots_version;
  resume_(batch);
}

}  // namespace kiwi::request
