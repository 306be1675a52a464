// A running Redis, Valkey or Kiwi, from which all data and then every change come as they do to a replica (PSYNC).
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "client/client.h"
#include "ctl/import/replayer.h"
#include "ctl/member.h"
#include "ctl/queries.h"

namespace kiwi::ctl {

// The connections of an import have this name, which tells them from those of applications.
inline constexpr char kImportClientName[] = "kiwi-ctl-import";

// Returns true if nobody listens at the address to which a connection has failed.
inline bool IsConnectionRefused(const Status& status) {
  return status.message().ends_with("Connection refused");
}

// redis[s]://[[user]:password@]host[:port]
struct SourceAddress {
  Address address;
  client::ConnectOptions connect;
  ServerIdentity identity = {};  // Each connection verifies it.
};
// Returns true if the URL asks for TLS.
inline bool IsTlsUrl(std::string_view url) { return url.starts_with("rediss://"); }
// `connect` must have a TLS context exactly if IsTlsUrl(url). The URL or KIWI_IMPORT_AUTH adds the login.
Result<SourceAddress> ParseSource(const std::string& url, client::ConnectOptions connect);

// One thread.
class RedisSource final : public Queryable {
 public:
  explicit RedisSource(SourceAddress source) : source_(std::move(source)) {}

  // Uses a second connection once Synchronize has taken the first. kNetwork: the source cannot be
  // reached. kUnavailable: it has been loading, busy with a script or without a leader for long.
  Result<Replies> AskAll(uint64_t db, const std::vector<Command>& commands) override;
  const SourceAddress& address() const { return source_; }

  // Call this first if the source is a node of Kiwi. Returns its ClusterFingerprint. Later
  // connections must reach the same node.
  Result<std::string> RecognizeKiwi();
  Result<client::Value> RaftStatus();
  bool is_kiwi() const { return members_ > 0; }
  // Returns true if other nodes can take writes while the source is down.
  bool has_peers() const { return members_ > 1 || assumes_peers_; }
  void AssumePeers() { assumes_peers_ = true; }
  // Sets a function that runs about once a second while the source prepares its data.
  void SetOnWait(std::function<void()> on_wait) { on_wait_ = std::move(on_wait); }

  // Asks for all data, which Read then returns as an RDB file. only_data: nothing will follow.
  Status Synchronize(bool only_data);
  // Reads what has arrived, and waits for it: the bytes of the file, and maybe some behind it.
  Result<size_t> Read(char* out, size_t size);
  // Ends the transfer of the file. rest: what Read returned beyond its end.
  Status EndFile(uint64_t file_bytes, std::string_view rest);

  // Takes the next change. False: none has arrived; wait for fd(). kNetwork: the connection broke.
  Result<bool> NextCommand(std::vector<std::string>* args);
  // Connects again and goes on behind the last command. kAborted: Redis no longer has what follows it.
  Status Resume();
  int fd() const { return client_->fd(); }
  // Where the commands end that were taken, as the master counts.
  uint64_t offset() const { return begin_ + commands_.bytes(); }
  // Returns true if the stream so far ends within a command.
  bool within_command() const { return commands_.within_command(); }
  // Tells the master that the changes up to here are safe.
  void Acknowledge(uint64_t offset);
  // Shows that we live, while the file comes.
  void SendNewline();
  // How far the master is; AskAll's errors, or kInvalidArgument if it does not say.
  Result<uint64_t> MasterOffset();

 private:
  Status Connect(std::unique_ptr<client::Client>* client) const;
  Status ConnectAsReplica();
  // Makes a node of Kiwi apply all that its cluster has acknowledged. kUnavailable: it cannot.
  Status AwaitCluster();
  Result<Replies> AskOnce(uint64_t db, const std::vector<Command>& commands);
  Status Write(std::string_view bytes);
  Result<std::string> ReadLine();
  Result<std::string> AskToSynchronize(const std::string& id, const std::string& offset);

  SourceAddress source_;
  std::unique_ptr<client::Client> client_;
  std::unique_ptr<client::Client> asking_;  // for AskAll
  uint64_t asking_db_ = 0;
  size_t members_ = 0;  // A cluster of Kiwi had this many at the start.
  bool assumes_peers_ = false;
  std::function<void()> on_wait_;
  std::string received_;  // and not yet returned by Read
  std::string end_mark_;  // of the file; empty: its size is known
  uint64_t file_bytes_ = 0;
  bool only_data_ = false;
  bool acknowledges_ = true;  // Redis 2.6 takes no acknowledgements
  std::string replication_id_;
  uint64_t begin_ = 0;  // the offset where commands_ began
  CommandReader commands_;
};

}  // namespace kiwi::ctl
