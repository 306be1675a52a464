// Makes the process a service of its machine: daemonize, supervised, pidfile and unixsocketgroup.
#pragma once

#include <string>

#include "base/status.h"
#include "config/config.h"

namespace kiwi::server {

// Only the main thread uses it.
class Service {
 public:
  explicit Service(const config::Config& config);
  ~Service();  // Removes the pid file.
  Service(const Service&) = delete;
  Service& operator=(const Service&) = delete;

  // Returns kConfig if unixsocketgroup names no group.
  static Status Check(const config::Config& config);

  // Forks if the server is to run in the background. Only the child returns; the parent exits with 0
  // once the child is ready, or with 1 if it fails. Call it before any thread starts.
  Status Detach();
  // Returns true if the server reports its state to systemd.
  static bool IsSupervised(const config::Config& config);
  // Tells whoever has started the server that it accepts clients.
  Status AnnounceReady();
  void AnnounceStopping() const;

 private:
  void WritePidFile();
  void ReleaseParent();
  void NotifySystemd(const std::string& message) const;

  const config::Config& config_;
  std::string notify_socket_;  // It is empty unless systemd supervises the server.
  std::string pid_file_;       // It is empty until the file is written.
  int parent_pipe_ = -1;
};

// Returns the text of the standard input, and leaves it there for a server that restarts itself.
Result<std::string> ReadStandardInput();

}  // namespace kiwi::server
