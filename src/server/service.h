// Runs the process as a service: forks into the background, notifies systemd, writes the pid file
// and sets up the log.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "base/log.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "config/config.h"

namespace kiwi::server {

struct ServiceOptions {
  int64_t shutdown_timeout_s = 0;
  bool daemonize = false;
  bool container = false;  // See derived_defaults.h and config/container.h.
  bool supervised = false;
  std::string pid_file;
  std::string socket_group;
  std::string log_level;
  std::vector<std::string> module_log_levels;
  LogFormat log_format = LogFormat::kText;
  std::string log_file;

  // Returns the logger's options. The options must already have passed FindConflict.
  LogOptions log() const;
};

config::Rows ServiceRows(ServiceOptions& o);
std::optional<config::Conflict> FindConflict(const ServiceOptions& options);

// Only the main thread may use this class.
class Service {
 public:
  explicit Service(const config::Config& config);
  ~Service();  // Removes the pid file.
  Service(const Service&) = delete;
  Service& operator=(const Service&) = delete;

  // Returns kConfig if the group named by unixsocketgroup does not exist.
  static Status Check(const config::Config& config);

  // Forks if the server is configured to run in the background. Only the child returns. The parent
  // exits with 0 once the child is ready, or with 1 if the child fails. Call this before any thread
  // starts.
  Status Detach();
  // Returns true if the server reports its state to systemd.
  static bool IsSupervised(const config::Config& config);
  // Extends systemd's start timeout while the process makes progress, until AnnounceReady.
  Status AnnounceStarting();
  // Writes the pid file, and gives the unix socket to its group. Call this once the ports are
  // bound.
  Status AnnounceListening();
  // Tells systemd or the waiting parent that the server has loaded its data.
  void AnnounceReady();
  void AnnounceStopping() const;

 private:
  void WritePidFile();
  void ReleaseParent();
  void NotifySystemd(const std::string& message) const;

  const config::Config& config_;
  const ServiceOptions options_;
  std::string notify_socket_;  // Empty unless systemd supervises the server.
  std::string pid_file_;       // Empty until the file is written.
  int parent_pipe_ = -1;
  runtime::Service starting_{
      "kiwi-starting"};  // Declared last, because the thread uses notify_socket_.
};

// Reads all of standard input and returns it. Also replaces the descriptor with an in-memory copy,
// so that the server can read the same text again after restarting itself.
Result<std::string> ReadStandardInput();

}  // namespace kiwi::server
