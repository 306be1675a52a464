// Tells all members how far the archive reaches. Each of them then keeps the later entries, in case it becomes the
// leader, and exports the lag. A thread does this, so that a dead member does not delay the archiver.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <thread>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "ctl/cluster_client.h"

namespace kiwi::ctl {

// The class is thread-safe.
class ArchiveMarker {
 public:
  struct Mark {
    std::vector<Address> nodes;
    uint64_t cluster_id = 0;
    uint64_t index = 0;
  };

  // `clock` must outlive the marker.
  ArchiveMarker(client::ConnectOptions connect, Clock* clock)
      : connect_(std::move(connect)), clock_(clock) {}
  // Makes one last attempt to send the newest mark.
  ~ArchiveMarker();

  Status Start();
  // Makes the thread send this mark, in place of any earlier one. It never waits for a member.
  void Set(Mark mark) KIWI_EXCLUDES(mu_);

 private:
  struct Link {
    std::unique_ptr<Client> client;
    uint64_t sent_index = 0;
    int64_t sent_ns = 0;
  };

  void Run() KIWI_EXCLUDES(mu_);
  void Send(const Address& node, const Mark& mark);

  const client::ConnectOptions connect_;
  Clock* const clock_;
  std::thread thread_;
  std::map<std::string, Link> links_;  // Only the thread uses them. The key is the address.

  Mutex mu_;
  CondVar changed_;
  Mark mark_ KIWI_GUARDED_BY(mu_);  // It has no nodes once the thread has taken it.
  bool stopping_ KIWI_GUARDED_BY(mu_) = false;
};

}  // namespace kiwi::ctl
