#include "server/program.h"

#include <fcntl.h>
#include <pthread.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <exception>
#include <fstream>
#include <functional>
#include <memory>
#include <span>
#include <sstream>
#include <string>
#include <utility>
#include <vector>

#include "backup/adoption.h"
#include "backup/backup.h"
#include "backup/rdb_saver.h"
#include "base/build.h"
#include "base/check.h"
#include "base/fault/poison.h"
#include "base/host.h"
#include "base/log.h"
#include "base/process.h"
#include "base/runtime/service.h"
#include "commands/acl/file.h"
#include "commands/core/renames.h"
#include "commands/scripting/lua/interpreter.h"
#include "config/command_line.h"
#include "config/config.h"
#include "config/secret.h"
#include "datadir/data_dir.h"
#include "engine/engine.h"
#include "monitoring/metrics_service.h"
#include "search/import/aof_replay.h"
#include "server/descriptors.h"
#include "server/faults.h"
#include "server/options.h"
#include "server/server.h"
#include "server/service.h"
#include "server/tables.h"
#include "storage/fs/filesystem.h"

namespace kiwi::server {
namespace {

constexpr int kRestart = -1;  // Run returns this instead of an exit code to ask for a restart.

int Fail(const Status& status) {
  std::istringstream lines{std::string(status.message())};
  for (std::string line; std::getline(lines, line);)
    std::fprintf(stderr, "kiwi-server: %s\n", line.c_str());
  return 1;
}

// Forces the process to exit if the shutdown takes too long, for example because of an endless
// command or a hung disk. This is safe, because all acknowledged writes are in the log. Construct
// the ExitDeadline before any object whose destructor may hang, so that it outlives that object.
class ExitDeadline {
 public:
  // Only the first call counts.
  void Begin(int64_t ms) {
    if (begun_.exchange(true)) return;
    const Status started = thread_.StartLoop([this, ms] { Run(ms); });
    if (!started.ok()) {
      KIWI_LOG(kWarn, "cannot limit the duration of the shutdown error=\"{}\"", started.message());
    }
  }
  // Sets the exit code of a forced exit to 0. Call this once the Raft log has been closed cleanly,
  // because nothing is lost if the rest of the shutdown is cut short.
  void LogIsClosed() { exit_code_ = 0; }

 private:
  void Run(int64_t ms) {
    if (!thread_.Sleep(std::chrono::milliseconds(ms))) return;
    alarm(1);  // Kills the process if the log call below hangs too.
    KIWI_LOG(kWarn, "shutdown takes longer than {} ms, exiting with work unfinished", ms);
    FlushLog();
    _exit(exit_code_);
  }

  std::atomic<bool> begun_{false};
  std::atomic<int> exit_code_{1};
  runtime::Service thread_{"kiwi-exit"};  // Declared last, because the thread uses exit_code_.
};

// Returns true if a signal that stops the server is waiting for WaitForEnd. Any thread may call it.
bool StopSignalPending() {
  sigset_t pending;
  return sigpending(&pending) == 0 &&
         (sigismember(&pending, SIGTERM) == 1 || sigismember(&pending, SIGINT) == 1);
}

// Calls `act` on `thread` while a stop signal is pending, for steps that keep the main thread busy.
Status OnStopSignal(runtime::Service* thread, std::function<void()> act) {
  return thread->Start(100ms, [act = std::move(act)] {
    if (StopSignalPending()) act();
  });
}

// Starts the server. A sole voter may spend long in one record of its replay, so a stop signal
// calls `begin_shutdown` meanwhile.
Status StartServer(Server& server, const std::function<void()>& begin_shutdown) {
  runtime::Service watch("kiwi-signals");
  KIWI_RETURN_IF_ERROR(OnStopSignal(&watch, begin_shutdown));
  return server.Start();
}

// Restores a backup or adopts the data of Redis if asked to, and loads the data. A stop signal
// meanwhile ends the process at once. That is safe, because the node has served nobody yet, and
// every step is written to survive a crash. An orderly stop would only have to free the half-loaded
// data.
Result<std::unique_ptr<engine::Engine>> OpenEngine(const config::CommandLine& line,
                                                   backup::Adoption& adoption,
                                                   const ServerOptions& options, Clock* clock) {
  std::atomic<bool> restoring{!line.restore_from.empty()};
  runtime::Service watch("kiwi-signals");
  KIWI_RETURN_IF_ERROR(OnStopSignal(&watch, [&restoring] {
    const bool unfinished = restoring;
    KIWI_LOG(kInfo, "stopped {}",
             unfinished ? "before the restore was complete" : "while loading the data");
    FlushLog();
    _exit(unfinished ? 1 : 0);
  }));
  KIWI_RETURN_IF_ERROR(datadir::DiscardUnconfirmedAdoption(options.engine));
  if (restoring) {
    KIWI_ASSIGN_OR_RETURN(const backup::Target until,
                          backup::ParseTarget(line.until_index, line.until_time));
    KIWI_RETURN_IF_ERROR(
        backup::StageClone(options.engine, {line.restore_from, until, line.keep_ttl},
                           options.peers.sets_users ? &options.users : nullptr, clock));
    restoring = false;
  }
  return adoption.OpenEngine(options.engine);
}

// Opens /dev/null for each closed standard descriptor. Otherwise a server started with a closed
// standard error would write its log into whatever file was opened first.
void OpenStandardDescriptors() {
  int fd = 0;
  while (fd >= 0 && fd <= STDERR_FILENO) fd = open("/dev/null", O_RDWR);
  if (fd >= 0) close(fd);
}

// Waits for a signal that stops or restarts the server, and returns it. While waiting, reloads
// certificates that have changed.
//
// The server keeps running after SIGHUP, or after a SIGUSR1 sent by another process, because
// closing a terminal or rotating logs sends these signals. It only logs them, which also creates
// the new log file after a rotation.
//
// If `done` is not null, this also returns 0 as soon as `done` returns true.
int WaitForEnd(const sigset_t& signals, tls::Store* certificates,
               const std::function<bool()>& done = nullptr) {
  const timespec interval = done ? timespec{.tv_nsec = 10'000'000} : timespec{.tv_sec = 1};
  for (;;) {
    if (done && done()) return 0;
    siginfo_t info{};
    const int received = sigtimedwait(&signals, &info, &interval);
    if ((received < 0 && !done) || received == SIGHUP)
      certificates->Refresh(/*always=*/received == SIGHUP);
    if (received < 0) continue;
    const bool own = info.si_pid == getpid();
    if (received != SIGHUP && (received != SIGUSR1 || own)) return received;
    KIWI_LOG(kInfo, "ignored a signal that does not stop the server signal={} from_pid={}",
             received, info.si_pid);
  }
}

// Keeps serving after SIGTERM while the quorum needs this node, until SHUTDOWN sets `commanded` or
// SIGINT arrives. Further SIGTERMs are dropped, because a supervisor may repeat its signal.
void AwaitTurnToStop(membership::PlannedStop& stop, int64_t limit_s,
                     const std::atomic<bool>& commanded) {
  if (limit_s == 0 || commanded) return;
  sigset_t signals;
  sigemptyset(&signals);
  sigaddset(&signals, SIGTERM);
  sigaddset(&signals, SIGINT);
  stop.Await(limit_s * 1s, [&] {
    const timespec no_wait{};
    return sigtimedwait(&signals, nullptr, &no_wait) == SIGINT || commanded;
  });
}

// Returns true if the options make this signal act like SHUTDOWN NOW or SHUTDOWN NOSAVE.
bool IsHurried(int signal, const backup::SaveOptions& options) {
  return std::ranges::any_of(
      signal == SIGINT ? options.on_sigint : options.on_sigterm,
      [](const std::string& word) { return word == "now" || word == "nosave"; });
}

// Reads the configuration as a restart would. Returns an error if the restart would fail, or would
// not find the data that this process is using.
Result<membership::NextStart> ReadNextStart(const config::CommandLine& line,
                                            const config::Config& running,
                                            const raft::Membership& remembered) {
  KIWI_ASSIGN_OR_RETURN(const auto next, config::Config::Load(line));
  KIWI_RETURN_IF_ERROR(CheckWriteAccess(*next));
  for (const std::string_view option : {"dir", "raft.log-dir", "storage.backend", "raft.node-id"}) {
    if (next->Find(option) != running.Find(option))
      return Status(StatusCode::kConfig, next->Where(option) + " has changed since the start");
  }
  KIWI_ASSIGN_OR_RETURN(ServerOptions options, CheckedServerOptions(*next));
  KIWI_RETURN_IF_ERROR(LoadKeys(*next, &options));
  KeepHostName(remembered, &options);
  KIWI_RETURN_IF_ERROR(ConfigureTls(*next, options));
  return membership::NextStart{options.peers, options.engine.keys};
}

constexpr char kOnlyPrivateClients[] =
    "no password is set, so only clients with a private address are served; set requirepass to "
    "serve others";

void WarnIfOpenToAll(const AcceptorOptions& options, const acl::AclUsers& users) {
  const auto is_local = [](const std::string& address) {
    return address == "localhost" || IsLoopbackAddress(address.substr(address.starts_with('-')));
  };
  const acl::AclUserRef user = users.Default();
  if (options.protected_mode == ProtectedMode::kYes || !user->rules.nopass || !user->rules.on ||
      std::ranges::all_of(options.listener.bind, is_local))
    return;
  if (options.protected_mode == ProtectedMode::kPrivate) {
    KIWI_LOG(kWarn, "{}", kOnlyPrivateClients);
    return;
  }
  KIWI_LOG(kWarn,
           "no password is set, so whoever can reach this server can read and change all data; set "
           "requirepass, unless the network is private");
}

void LogCacheMode(const config::Config& config) {
  KIWI_LOG(kInfo, "running as a cache, nothing is stored on disk maxmemory={} policy={}",
           config.GetNumber("maxmemory"), config.GetText("maxmemory-policy"));
  if (!config.Configured("maxmemory"))
    KIWI_LOG(kWarn, "no container limits the memory of this cache, so set maxmemory");
  if (config.GetNumber("maxmemory-evict-databases") != 0) {
    KIWI_LOG(kWarn,
             "in the cache mode, a quorum loss also empties the databases that "
             "maxmemory-evict-databases protects");
  }
}

// Returns `errors`, followed by all other errors that can be found without starting. `config` is
// null if its file could not be read.
Status FindAllErrors(const config::Config* config, config::ErrorList errors) {
  if (config == nullptr) return errors.status();
  Result<ServerOptions> options = CheckedServerOptions(*config, errors);
  errors.Add(options.status());
  if (options.ok()) {
    // The host name under which the cluster knows this node is in the data, so do not check it.
    options->cluster.reset();
    errors.Add(ConfigureTls(*config, *options));
  }
  // A key command or a pipe may deliver its keys only once.
  if (const storage::KeySource keys = config->Read(datadir::KeySourceRows);
      storage::IsRegularFile(keys.file))
    errors.Add(storage::Keyring::Peek(keys, /*cancelled=*/nullptr).status());
  errors.Add(CheckWriteAccess(*config));
  return errors.status();
}

bool BeginsWithByteOrderMark(const std::string& path) {
  std::string line;
  std::getline(std::ifstream(path), line);
  return line.starts_with("\xef\xbb\xbf");
}

// Returns the warnings of a start, and what an operator may not expect of this configuration.
std::vector<std::string> NotesOn(const config::Config& config) {
  std::vector<std::string> notes = config.warnings();
  const acl::UserOptions users = config.Read(acl::UserRows);
  if (users.password.empty() && !users.lists_users()) {
    const ProtectedMode mode = config.Read(AcceptorRows).protected_mode;
    if (mode == ProtectedMode::kPrivate) notes.emplace_back(kOnlyPrivateClients);
    if (mode == ProtectedMode::kNo)
      notes.emplace_back("protected-mode is no, and the configuration sets no password");
  }
  for (const std::string_view option : {"network.requirepass-file", "raft.secret-file",
                                        "metrics.password-file", "metrics.token-file"}) {
    const std::string path = config.GetText(option);
    if (storage::IsRegularFile(path) && BeginsWithByteOrderMark(path))
      notes.push_back(
          "the byte order mark of this file is not part of the secret, but it was up to version "
          "0.13 file=" +
          path);
  }
  for (std::string& note : acl::DescribeConfiguredUsers(config)) notes.push_back(std::move(note));
  const backup::FileLedger files(config, config.GetText("dir"), /*cluster_id=*/0);
  if (const std::optional<backup::SourceFile> file = files.FileOfEveryStart())
    notes.push_back("the server will load this file, and stop if it cannot file=" + file->path);
  return notes;
}

// Returns null if the file cannot be read, and adds all errors to `errors`.
std::unique_ptr<config::Config> LoadConfig(const config::CommandLine& line,
                                           config::ErrorList* errors) {
  auto config = config::Config::LoadDespiteErrors(line.file, line.overrides, errors);
  // Only kiwi-ctl reads this variable, but whoever gives it to a server expects encryption.
  const char* const tool_keys = std::getenv("KIWI_KEY_FILE");
  if (config != nullptr && tool_keys != nullptr && *tool_keys != '\0' &&
      !config->Configured("storage.encryption-key-file") &&
      !config->Configured("storage.encryption-key-command")) {
    errors->Add({StatusCode::kConfig,
                 "environment variable KIWI_KEY_FILE: is only for kiwi-ctl, so it would encrypt "
                 "nothing; unset it, or use KIWI_STORAGE_ENCRYPTION_KEY_FILE"});
  }
  return config;
}

int CheckConfig(const config::CommandLine& line) {
  config::ErrorList errors;
  const auto config = LoadConfig(line, &errors);
  if (config != nullptr) {
    for (const std::string& note : NotesOn(*config)) std::printf("%s\n", note.c_str());
    std::fflush(stdout);
  }
  if (const Status s = FindAllErrors(config.get(), errors); !s.ok()) return Fail(s);
  const Result<ServerOptions> options = CheckedServerOptions(*config, errors);
  if (options.ok() && options->member.bootstrap == "auto" &&
      !options->member.initial_members.empty() && !options->peers.bootstrap) {
    std::puts("if none of the initial members has data, they wait for kiwi-ctl create");
  }
  const auto text_of = [&config](std::string_view name) { return config->GetText(name); };
  if (config::RaftPortAdmitsAnyone(text_of) && text_of("storage.backend") != "memory") {
    std::puts(
        "without a raft.secret, the start will fail if a command or a backup has given the user "
        "default a password; it has none if ACL GETUSER default shows the flags on and nopass");
  }
  std::puts("the configuration is valid");
  return 0;
}

// Re-executes this program. The new process image inherits the blocked signals. Returns only on
// failure.
int Restart(std::vector<std::string> args) {
  std::vector<char*> argv;
  argv.reserve(args.size() + 1);
  for (std::string& arg : args) argv.push_back(arg.data());
  argv.push_back(nullptr);
  KIWI_LOG(kInfo, "restarting");
  FlushLog();
  execv("/proc/self/exe", argv.data());
  std::perror("kiwi-server cannot restart itself");
  return 1;
}

int Run(const config::CommandLine& line, const std::vector<std::string>& restart_args) {
  // Block the signals before any thread starts, so that only WaitForEnd receives them.
  sigset_t signals;
  sigemptyset(&signals);
  sigaddset(&signals, SIGTERM);
  sigaddset(&signals, SIGINT);
  sigaddset(&signals, SIGHUP);
  sigaddset(&signals, SIGUSR1);  // The process sends itself SIGUSR1 to request a restart.
  pthread_sigmask(SIG_BLOCK, &signals, nullptr);
  std::signal(SIGPIPE, SIG_IGN);
  // Makes a write beyond `ulimit -f` return an error instead of killing the process.
  std::signal(SIGXFSZ, SIG_IGN);

  config::ErrorList errors;
  const auto loaded = LoadConfig(line, &errors);
  if (!errors.empty()) return Fail(FindAllErrors(loaded.get(), errors));
  config::Config& config = *loaded;
  Service service(config);
  if (const Status s = service.Detach(); !s.ok()) return Fail(s);
  if (const Status s = InitLog(config.Read(ServiceRows).log()); !s.ok()) return Fail(s);
  if (const Status s = service.AnnounceStarting(); !s.ok()) return Fail(s);
  KIWI_LOG(kInfo, "starting kiwi-server version={} build={} pid={} config=\"{}\"", kKiwiVersion,
           BuildId(), getpid(), config.file());
  for (const std::string& warning : config.warnings()) KIWI_LOG(kWarn, "{:s}", warning);

  Result<ServerOptions> checked = CheckedServerOptions(config);
  errors.Add(checked.status());
  if (!checked.ok()) return Fail(FindAllErrors(&config, errors));
  ServerOptions& options = *checked;
  if (options.engine.cache_mode()) LogCacheMode(config);
  commands::Renames::SetLocal(options.renames);
  if (const Status s = CheckFolders(config); !s.ok()) return Fail(s);
  if (const Status s = LoadKeys(config, &options); !s.ok()) return Fail(s);
  if (const Status s = ReserveDescriptors(&config, &options); !s.ok()) return Fail(s);
  if (const Status s = lua::ReserveApplyInterpreter(); !s.ok()) return Fail(s);
  // Give the metrics endpoint its own TLS setup while the data is loading. The server's setup
  // checks the certificates against the node's host name, which is known only after loading.
  const ServerOptions without_cluster;
  if (options.metrics.http.port != 0 && options.metrics.http.behind_gateway) {
    if (const Status s = ConfigureTls(config, without_cluster); !s.ok()) return Fail(s);
  }
  monitoring::LoadingEndpoint loading;
  if (const Status s = loading.Start(options.metrics, without_cluster.tls); !s.ok()) return Fail(s);
  std::unique_ptr<Faults> faults;
  FaultOptions fault_options = config.Read(FaultRows);
  fault_options.node = options.engine.node.core.id;
  fault_options.has_disk = !options.engine.cache_mode() || options.tier.memory_bytes != 0;
  if (fault_options.enabled) {
    faults = std::make_unique<Faults>(&SystemClock(), fault_options);
    options.engine.fault_fs = faults->fault_fs();
    if (options.cluster) options.cluster->transport.faults = &faults->links();
  }
  Clock& clock = faults ? faults->clock() : SystemClock();
  options.engine.restart_now = [&restart_args] { Restart(restart_args); };
  ExitDeadline deadline;
  const Result<keyspace::Tier::Handle> tier = engine::OpenTier(options.tier, options.engine);
  if (!tier.ok()) return Fail(tier.status());
  backup::Adoption adoption(&config, search::ReplayIndexCommand, &clock);
  Result<std::unique_ptr<engine::Engine>> engine = OpenEngine(line, adoption, options, &clock);
  if (!engine.ok()) return Fail(engine.status());
  (*engine)->StartWatch(restart_args);
  if (fault_options.poison) fault::EnablePoison();
  datadir::DataDir& disk = (*engine)->disk();
  KeepHostName(disk.remembered_membership(), &options);
  if (const Status s = ConfigureTls(config, options); !s.ok()) return Fail(s);
  net::Resolver resolver;
  if (options.cluster)
    membership::WarnIfNotListening(*options.cluster, options.acceptor.listener.bind, &resolver);

  std::atomic<bool> hurried{false};
  std::atomic<bool> commanded{false};
  Server server(options, std::move(*engine), &config, &clock,
                {.request_shutdown =
                     [&hurried, &commanded](bool now) {
                       commanded = true;
                       if (now) hurried = true;
                       kill(getpid(), SIGTERM);
                     },
                 .request_restart = [] { kill(getpid(), SIGUSR1); },
                 .stop_requested = StopSignalPending,
                 .before_clients = [&]() -> Status {
                   loading.Stop();
                   KIWI_RETURN_IF_ERROR(service.AnnounceListening());
                   return adoption.Confirm(disk);
                 },
                 .faults = faults.get()});
  Components& parts = server.parts();
  parts.membership.identity.SetNextStart(
      [&] { return ReadNextStart(line, config, parts.engine->disk().remembered_membership()); });
  BindSettings(&config, &server);
  const auto begin_shutdown = [&] {
    parts.engine->applier().watch().CancelRestart();
    deadline.Begin(std::max(server.shutdown_timeout_ms(), kClosingMs));
  };
  if (const Status s = StartServer(server, begin_shutdown); !s.ok()) return Fail(s);
  // Readiness waits for the replay, but not for a quorum, or the first node could never start.
  int received =
      WaitForEnd(signals, options.tls.get(), [&parts] { return !parts.client_gate.loading(); });
  if (received == 0) {
    WarnIfOpenToAll(options.acceptor, parts.users);
    service.AnnounceReady();
    for (const std::string& address : parts.acceptor.ports().addresses()) {
      KIWI_LOG(kInfo, "ready to accept connections address={}", address);
    }
    received = WaitForEnd(signals, options.tls.get());
  }
  if (received == SIGTERM) {
    AwaitTurnToStop(parts.membership.planned_stop, options.member.shutdown_wait_s, commanded);
  }
  KIWI_LOG(kInfo, "shutting down signal={}", received);
  // As in Redis, a node that is loading saves nothing.
  const bool half_loaded = parts.client_gate.loading();
  // Set the exit deadline only for a shutdown. During a restart, a forced exit would leave the
  // server down.
  if (received != SIGUSR1) {
    begin_shutdown();
    service.AnnounceStopping();
    server.StepDown();
    if (!half_loaded)
      parts.backups.saver.SaveAtSignal(received, server.shutdown_timeout_ms() - kClosingMs);
  }
  if (received == SIGUSR1) parts.acceptor.ports().KeepAcrossExec();
  server.Stop();
  if (received == SIGUSR1) return kRestart;
  if (parts.engine->node().stopped_clean()) deadline.LogIsClosed();
  if (half_loaded || IsHurried(received, config.Read(backup::SaveRows))) hurried = true;
  server.WriteLastCheckpoint([&hurried] { return hurried || StopSignalPending(); });
  parts.engine->LeaveMemory();
  KIWI_LOG(kInfo, "stopped");
  FlushLog();
  return 0;
}

}  // namespace

int Main(std::span<char*> argv) {
  std::set_terminate(ReportUncaughtException);
  InstallTables();
  // After a restart through /proc/self/exe, top and pgrep would call the process "exe".
  pthread_setname_np(pthread_self(), "kiwi-server");
  const std::vector<std::string> args(argv.begin(), argv.end());
  OverwriteArguments(argv, config::MaskSecrets(args));
  // Make all new files accessible only to their owner. Use the umask, because nothing else also
  // covers the files that the storage engines create.
  umask(S_IRWXG | S_IRWXO);
  OpenStandardDescriptors();
  Result<config::CommandLine> line = config::ParseCommandLine(args);
  if (!line.ok()) return Fail(line.status());
  if (line->help) {
    std::fputs(config::UsageText().c_str(), stdout);
    return 0;
  }
  if (line->print_config) {
    std::fputs(config::AllOptionsAsFile().c_str(), stdout);
    return 0;
  }
  if (line->version) {
    std::printf("kiwi-server %s build=%s\n", std::string(kKiwiVersion).c_str(), BuildId().c_str());
    return 0;
  }
  if (line->reads_stdin) {
    const Result<std::string> text = ReadStandardInput();
    if (!text.ok()) return Fail(text.status());
    line->overrides.insert(line->overrides.begin(),
                           config::Override{std::string(config::kStandardInput), {*text}});
  }
  if (line->check_config) return CheckConfig(*line);
  std::vector<std::string> restart_args = args;
  config::RemoveRestoreArgs(&restart_args);  // A restart must not restore the backup again.
  restart_args.insert(restart_args.begin(), "kiwi-server");
  const int code = Run(*line, restart_args);
  return code == kRestart ? Restart(restart_args) : code;
}

}  // namespace kiwi::server
