// Holds the batches that wait for an event (request::Event), without a thread.
#pragma once

#include <cstdint>
#include <unordered_map>

#include "base/mutex.h"
#include "base/runtime/runtime.h"
#include "request/batch/batch.h"
#include "request/batch/dispatcher.h"

namespace kiwi::request {

// Resumes each batch exactly once. The class is thread-safe.
class ParkedBatches {
 public:
  // The arguments must outlive this object.
  ParkedBatches(runtime::Runtime* runtime, Dispatcher* dispatcher);

  // Takes ownership of the batch, and resumes it after `event`.
  void Add(Batch& batch, Event event) KIWI_EXCLUDES(mu_);
  // Ends the client's wait, if it is parked with a deadline. Call this after marking the client as
  // closed or unblocked, or repeatedly once its input has ended.
  void Interrupt(uint64_t client_id) { End(client_id, kAnyWait); }

 private:
  static constexpr uint64_t kAnyWait = 0;
  struct Entry {
    uint64_t number = kAnyWait;  // In order of arrival.
    Batch* batch = nullptr;
    runtime::Future<Status> event = {};
    runtime::Timer timeout = {};
  };

  void End(uint64_t client_id, uint64_t number) KIWI_EXCLUDES(mu_);
  void EndAll() KIWI_EXCLUDES(mu_);
  void Resume(Batch& batch);

  runtime::Runtime& runtime_;
  Dispatcher& dispatcher_;
  Mutex mu_;
  // The waits with a deadline, by client id. Only its event ends any other wait.
  std::unordered_map<uint64_t, Entry> entries_ KIWI_GUARDED_BY(mu_);
  uint64_t last_number_ KIWI_GUARDED_BY(mu_) = kAnyWait;
};

}  // namespace kiwi::request
