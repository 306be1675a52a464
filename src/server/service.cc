#include "server/service.h"

#include <fcntl.h>
#include <grp.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include <cerrno>
#include <chrono>
#include <csignal>
#include <cstddef>
#include <cstdlib>
#include <cstring>
#include <ctime>
#include <fstream>
#include <utility>

#include "base/log.h"
#include "base/memory_usage.h"
#include "config/file.h"

namespace kiwi::server {
namespace {

// An environment variable that is set after daemonizing, so that the server does not fork again
// when it restarts itself.
constexpr const char* kDetachedVariable = "_KIWI_DETACHED";

Status SystemError(const std::string& what) {
  return {StatusCode::kIo, what + ": " + std::strerror(errno)};
}

Result<gid_t> SocketGroup(const config::Config& config) {
  const group* const found = getgrnam(config.Read(ServiceRows).socket_group.c_str());
  if (found != nullptr) return found->gr_gid;
  return Status(StatusCode::kConfig, config.Where("unixsocketgroup") + ": there is no such group");
}

bool HasSocketGroup(const config::Config& config) {
  return !config.GetText("unixsocket").empty() && !config.Read(ServiceRows).socket_group.empty();
}

std::string NotifySocket() {
  const char* const socket = std::getenv("NOTIFY_SOCKET");
  return socket != nullptr ? socket : "";
}

}  // namespace

Service::Service(const config::Config& config)
    : config_(config), options_(config.Read(ServiceRows)) {
  if (IsSupervised(config)) notify_socket_ = NotifySocket();
}

bool Service::IsSupervised(const config::Config& config) {
  return !NotifySocket().empty() && config.Read(ServiceRows).supervised;
}

Service::~Service() {
  if (!pid_file_.empty()) unlink(pid_file_.c_str());
}

Status Service::Check(const config::Config& config) {
  return HasSocketGroup(config) ? SocketGroup(config).status() : Status();
}

Status Service::Detach() {
  if (!options_.daemonize || !notify_socket_.empty() || std::getenv(kDetachedVariable) != nullptr) {
    return {};
  }
  int ends[2] = {};
  if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) != 0)
    return SystemError("cannot daemonize");
  const pid_t child = fork();
  if (child < 0) return SystemError("cannot daemonize");
  if (child > 0) {
    close(ends[1]);
    sigset_t none;
    sigemptyset(&none);
    // Unblock signals, so that Ctrl-C ends the wait.
    pthread_sigmask(SIG_SETMASK, &none, nullptr);
    char ready = 0;
    _exit(read(ends[0], &ready, 1) == 1 ? 0 : 1);
  }
  close(ends[0]);
  parent_pipe_ = ends[1];
  setsid();
  setenv(kDetachedVariable, "yes", 1);
  memory::RestartAllocatorThreads();
  return {};
}

// Processor time stands for progress, because every phase of a start uses some, while a process
// that waits for a hung disk uses nearly none.
Status Service::AnnounceStarting() {
  if (notify_socket_.empty()) return {};
  return starting_.StartLoop([this] {
    constexpr std::clock_t kBusy = CLOCKS_PER_SEC / 50;
    for (std::clock_t before = std::clock(); starting_.Sleep(std::chrono::seconds(1));) {
      const std::clock_t now = std::clock();
      if (now - std::exchange(before, now) >= kBusy) NotifySystemd("EXTEND_TIMEOUT_USEC=30000000");
    }
  });
}

Status Service::AnnounceListening() {
  if (HasSocketGroup(config_)) {
    KIWI_ASSIGN_OR_RETURN(const gid_t group, SocketGroup(config_));
    if (chown(config_.GetText("unixsocket").c_str(), static_cast<uid_t>(-1), group) != 0) {
      return SystemError(config_.Where("unixsocketgroup"));
    }
  }
  WritePidFile();
  return {};
}

void Service::AnnounceReady() {
  starting_.Stop();
  NotifySystemd("READY=1");
  if (parent_pipe_ >= 0) ReleaseParent();
}

void Service::AnnounceStopping() const { NotifySystemd("STOPPING=1"); }

// As in Redis, failing to write the pid file is only a warning.
void Service::WritePidFile() {
  const std::string& path = options_.pid_file;
  if (path.empty()) return;
  if (std::ofstream(path) << getpid() << '\n' << std::flush) {
    pid_file_ = path;
    chmod(path.c_str(), 0644);
  } else {
    KIWI_LOG(kWarn, "cannot write the pid file path=\"{}\" error=\"{}\"", path,
             std::strerror(errno));
  }
}

// Detaches from the terminal, and lets the parent exit. Detaching is delayed until this point so
// that startup errors appear on the terminal.
void Service::ReleaseParent() {
  if (const int null = open("/dev/null", O_WRONLY | O_CLOEXEC); null >= 0) {
    dup2(null, STDOUT_FILENO);
    dup2(null, STDERR_FILENO);
    close(null);
  }
  send(parent_pipe_, "1", 1, MSG_NOSIGNAL);
  close(std::exchange(parent_pipe_, -1));
}

// Sends `message` to systemd as one datagram; see sd_notify(3).
void Service::NotifySystemd(const std::string& message) const {
  if (notify_socket_.empty()) return;
  sockaddr_un address{};
  address.sun_family = AF_UNIX;
  const size_t length = notify_socket_.copy(address.sun_path, sizeof address.sun_path);
  if (address.sun_path[0] == '@') address.sun_path[0] = '\0';  // '@' marks an abstract socket.
  const int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
  if (fd < 0 || sendto(fd, message.data(), message.size(), 0, reinterpret_cast<sockaddr*>(&address),
                       static_cast<socklen_t>(offsetof(sockaddr_un, sun_path) + length)) < 0) {
    KIWI_LOG(kWarn, "cannot notify systemd error=\"{}\"", std::strerror(errno));
  }
  if (fd >= 0) close(fd);
}

Result<std::string> ReadStandardInput() {
  std::string text;
  char chunk[4096];
  for (;;) {
    const ssize_t count = read(STDIN_FILENO, chunk, sizeof chunk);
    if (count == 0) break;
    if (count < 0) return SystemError("cannot read the standard input");
    text.append(chunk, static_cast<size_t>(count));
    if (text.size() > config::kMaxFileBytes) {
      return Status(StatusCode::kConfig, "the standard input is too long for a configuration");
    }
  }
  const int copy = memfd_create("kiwi-stdin", MFD_CLOEXEC);
  const bool kept =
      copy >= 0 && pwrite(copy, text.data(), text.size(), 0) == static_cast<ssize_t>(text.size()) &&
      dup2(copy, STDIN_FILENO) >= 0;
  if (!kept) return SystemError("cannot keep the standard input");
  close(copy);
  return text;
}

LogOptions ServiceOptions::log() const {
  return {.levels = *ParseLogLevels(log_level, module_log_levels),
          .format = log_format,
          .file = log_file};
}

config::Rows ServiceRows(ServiceOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Int("runtime.shutdown-timeout", &o.shutdown_timeout_s, "10", 0, kIntMax, kRedis | kMutable,
          "Maximum duration of a shutdown in seconds, at least 3. The server finishes running "
          "requests first, and keeps the last 3 seconds for closing the log. It then uses the time "
          "that is left for a checkpoint, if that is quicker than a replay of the log."),
      Bool("runtime.daemonize", &o.daemonize, "no", kRedis,
           "Continue in the background once the server is ready, unless systemd supervises it. "
           "Without a logfile, the log is then discarded."),
      Bool("runtime.container", &o.container, "no", 0,
           "Use the defaults of the images of Redis and Valkey: bind is all addresses, and dir is "
           "the working directory. A node without raft.port also has their save points, and "
           "protected-mode private. REDIS_ARGS and REDIS_PASSWORD apply. Kiwi's image sets this."),
      Enum("runtime.supervised", &o.supervised, "no", "no|upstart|systemd|auto", kRedis,
           "With any value but no, notify systemd when the server is ready and when it stops "
           "(Type=notify), if NOTIFY_SOCKET is set."),
      Text("runtime.pidfile", &o.pid_file, "", kRedis | kPath,
           "File that holds the process id while the server runs; empty: none."),
      Text("network.unixsocketgroup", &o.socket_group, "", kRedis,
           "Group that owns the unix socket; empty: the group of the process."),
      Enum("log.loglevel", &o.log_level, "notice",
           "trace|debug|verbose|info|notice|warn|warning|error|nothing", kRedis | kMutable | kBasic,
           "Minimum level of the messages to log."),
      Words("log.levels", &o.module_log_levels, "", kMutable,
            "Log levels of individual modules, as in \"raft=debug "
            "net=error\". Other modules use loglevel."),
      Enum("log.format", &o.log_format, "text", "text|json", kMutable,
           "Format of log lines. json: one object per line, with time, level, module, event and "
           "fields."),
      Text("log.logfile", &o.log_file, "", kRedis | kPath,
           "Log file, to which lines are appended; empty: standard error."),
  };
}

std::optional<config::Conflict> FindConflict(const ServiceOptions& options) {
  const Result<LogLevels> levels = ParseLogLevels(options.log_level, options.module_log_levels);
  if (levels.ok()) return std::nullopt;
  return config::Conflict{"log.levels", std::string(levels.status().message())};
}

}  // namespace kiwi::server
