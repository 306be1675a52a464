// A feed copies the keys of one source server to Kiwi, and then forwards its changes.
//
// There are two kinds. The replica feed reads the replication stream, and is used wherever the
// source allows PSYNC. The scan feed needs only ordinary reads. The rest of an import is the same
// for both.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "base/clock.h"
#include "base/function_ref.h"
#include "ctl/import/import.h"
#include "ctl/import/key_state.h"
#include "ctl/import/source.h"
#include "ctl/import/target.h"

namespace kiwi::ctl {

// Interval between a feed's progress lines.
inline constexpr int64_t kFeedReportNs = 10'000'000'000;

// The reason shown in the import report for a write that the source executed after the cutover.
inline constexpr char kLateWrite[] = "the source executed it after the cutover";
// Returns the kAborted error for a source server that may have taken writes which the import cannot
// list. The message is the server's address, followed by `what`.
inline Status WritesUnknown(const Address& server, const std::string& what) {
  return {StatusCode::kAborted,
          server.ToString() + " " + what +
              ", so it may have taken writes that Kiwi lacks; stop it, and move its clients"};
}

// The objects that a feed uses. They must outlive the feed.
struct FeedContext {
  const ImportOptions* options = nullptr;
  const std::atomic<bool>* stop = nullptr;
  SourceServer* server = nullptr;
  ImportTarget* target = nullptr;
  Replayer* replayer = nullptr;  // Not shared with other feeds.
  ImportReport* report = nullptr;
  Clock* clock = nullptr;
  bool lists_libraries = false;  // The source answered FUNCTION LIST at the start.
  // The slots that `server` serves. Used by the replica feed.
  shards::SlotSet slots = shards::SlotSet::All();
  // Prefix of progress lines. Empty unless several feeds share the target.
  std::string label = {};
  // Called while the feed waits for its server; runs KeepAlive on all feeds.
  std::function<void()> keep_alive = {};
};

// Repeats `attempt` after the connection to the server has broken, for the reason `why`, while it
// fails with kNetwork. Returns kAborted if the server refuses
// connections or stays away for a minute; with --until-stopped, only after a signal.
Status Reconnect(const FeedContext& context, const Status& why, FunctionRef<Status()> attempt);

// Transfers the data of one source server to Kiwi. Call Copy first. After an error, Kiwi may differ
// from the source. Not thread-safe.
class Feed {
 public:
  virtual ~Feed() = default;

  // Copies all keys and function libraries. Calls `begin` after the server has delivered data and
  // before the first write to Kiwi. `begin` may be called several times.
  virtual Status Copy(FunctionRef<Status()> begin) = 0;
  // Forwards some changes, and waits up to wait_ms for more.
  virtual Status Step(int64_t wait_ms) = 0;
  // Forwards the changes that the feed knows of, and waits until Kiwi has executed them.
  virtual Status CatchUp() = 0;
  // Like CatchUp, but also copies the keys that were put off, and searches for changes that the
  // server has not announced, which may require reading all keys. If the server takes no writes
  // during the call, Kiwi has all of the server's data afterwards.
  virtual Status CatchUpFully() = 0;
  // Adds the server's writes since the last CatchUpFully to the import report, instead of
  // forwarding them. Returns kNetwork or kUnavailable if some writes may have been missed that a
  // later call could still find. After this call, only ReportLateWrites and KeepAlive may be
  // called.
  virtual Status ReportLateWrites() = 0;
  // Keeps the server from dropping the feed's connection. Does not use the target.
  virtual void KeepAlive() = 0;

  // Returns true if Kiwi lags the source by less than a second, as far as the feed can tell.
  virtual bool close() const = 0;
  // Returns a counter that increases whenever the feed finds a write. Key expiry alone does not
  // change the counter between two calls of CatchUpFully.
  virtual uint64_t changes() const = 0;
};

// Sends PSYNC, and waits until the server begins to send its data. Returns null and sets *refusal
// if the server forbids PSYNC or does not know it.
Result<std::unique_ptr<Feed>> OpenReplicaFeed(const FeedContext& context, std::string* refusal);

std::unique_ptr<Feed> MakeScanFeed(const FeedContext& context, const KeyReadOptions& reads);

}  // namespace kiwi::ctl
