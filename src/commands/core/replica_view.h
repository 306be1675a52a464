// What clients that replicate get from the server: SYNC, PSYNC and REPLCONF.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>

#include "base/status.h"

namespace kiwi::commands {

// As REPLCONF has asked for it.
struct ReplicaOptions {
  bool only_data = false;  // no changes afterwards
  bool keys = true;
  bool functions = true;
  bool names_stream = false;  // it expects the stream's id behind CONTINUE ("capa psync2")
  // The client may be sent hash fields that expire. Older servers would ignore their commands.
  bool takes_field_expiry = false;
};

// A place in the stream of changes that replicas receive (replication/feed.h).
struct StreamPosition {
  std::string id;       // of the stream
  uint64_t offset = 0;  // bytes of it before this place
};

// The data of one moment as an RDB file. Copies share the file.
struct DataFile {
  uint64_t index = 0;  // of the last log entry that it covers
  uint64_t bytes = 0;
  bool has_expiring_fields = false;  // Only Valkey 9 and later can load such a file.
  // Returns the next bytes from `position` on; any thread that may wait for the disk.
  std::function<Result<std::string>(uint64_t position)> read;
};

// A client as a replica.
class ReplicaView {
 public:
  virtual ~ReplicaView() = default;

  virtual ReplicaOptions& options() = 0;
  virtual bool follows() const = 0;
  // From now on the client is a replica. Changes are kept for it until it has the data.
  virtual void Follow() = 0;
  // The client is being sent the data as of this log index: all later changes follow them, from the
  // returned position on. Nothing: too much has changed meanwhile.
  virtual std::optional<StreamPosition> Start(uint64_t index) = 0;
  // The client becomes a replica that has received all before this position. False: what comes
  // behind it is not kept.
  virtual bool Resume(const StreamPosition& position) = 0;
  // The client has told up to where it has received the stream.
  virtual void Acknowledge(uint64_t offset) = 0;
};

}  // namespace kiwi::commands
