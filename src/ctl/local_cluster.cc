#include "ctl/local_cluster.h"

#include <fcntl.h>
#include <spdlog/fmt/fmt.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <cstdio>
#include <cstring>
#include <numeric>
#include <optional>
#include <span>

#include "config/config.h"
#include "config/secrets.h"
#include "ctl/cluster_client.h"
#include "ctl/credentials.h"
#include "ctl/shards/deployment_client.h"
#include "ctl/shards/local_shards.h"
#include "ctl/shards/overview.h"
#include "ctl/shards/topology.h"
#include "ctl/status.h"
#include "ctl/test_authority.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {
namespace {

constexpr int kRaftPortAbove = 10'000;
constexpr int kMetricsPortAbove = 9'000;
constexpr int64_t kStartMs = 30'000;
constexpr int kFirstPort = 7001;
constexpr int kFirstExtraPort = 7101;
constexpr int kPortMax = 65'535 - kRaftPortAbove;
constexpr size_t kDefaultNodes = 3;

size_t ClusterCount(const LocalClusterOptions& options) {
  return std::max<size_t>(options.shards, 1);
}

// Completes `nodes` and `ports`, so that each node has a port.
Status LayOut(LocalClusterOptions* options) {
  std::vector<int>& ports = options->ports;
  const size_t clusters = ClusterCount(*options);
  const bool counted = options->shards != 0 || options->nodes != 0 || options->extra;
  if (ports.empty() || (ports.size() == 1 && counted)) {
    if (options->nodes == 0) options->nodes = kDefaultNodes;
    const int usual = options->extra ? kFirstExtraPort : kFirstPort;
    const int first = ports.empty() ? usual : ports.front();
    ports.resize(clusters * options->nodes);
    std::iota(ports.begin(), ports.end(), first);
  }
  if (options->nodes == 0) options->nodes = ports.size() / clusters;
  if (ports.size() != clusters * options->nodes || ports.back() > kPortMax) {
    return {StatusCode::kInvalidArgument,
            fmt::format("--ports takes the first port, or one for each node, up to {}", kPortMax)};
  }
  return {};
}

std::string RaftAddress(int port) { return "127.0.0.1:" + std::to_string(port + kRaftPortAbove); }

// Returns the members of the cluster that has the node at `index`. The ids continue from shard to shard, which
// gives each shard a cluster id of its own.
std::string Members(const LocalClusterOptions& options, size_t index) {
  const size_t first = index - (index % options.nodes);
  std::string text;
  for (size_t i = first; i < first + options.nodes; ++i) {
    text += fmt::format("{}{}@{}", i == first ? "" : ",", i + 1, RaftAddress(options.ports[i]));
  }
  return text;
}

// Of the child: becomes the server, or ends.
[[noreturn]] void Become(std::vector<std::string> args, const std::string& log, pid_t parent) {
  prctl(PR_SET_PDEATHSIG, SIGTERM);
  if (getppid() != parent) _exit(1);
  setpgid(0, 0);  // a Ctrl-C is the parent's to pass on
  sigset_t none;
  sigemptyset(&none);
  sigprocmask(SIG_SETMASK, &none, nullptr);
  const int fd = open(log.c_str(), O_WRONLY | O_CREAT | O_APPEND, 0644);
  if (fd >= 0) {
    dup2(fd, STDOUT_FILENO);
    dup2(fd, STDERR_FILENO);
  }
  std::vector<char*> argv;
  argv.reserve(args.size() + 1);
  for (std::string& arg : args) argv.push_back(arg.data());
  argv.push_back(nullptr);
  execv(argv[0], argv.data());
  std::fprintf(stderr, "cannot start %s: %s\n", argv[0], std::strerror(errno));
  _exit(127);
}

struct Node {
  size_t id = 0;
  pid_t pid = 0;  // 0: it has ended
  std::vector<std::string> command;
};

Result<Node> StartNode(const LocalClusterOptions& options, size_t index) {
  const std::string id = std::to_string(index + 1);
  const int port = options.ports[index];
  const std::string dir = options.dir + "/node" + id;
  KIWI_RETURN_IF_ERROR(storage::CreateDirectories(dir));
  std::vector<std::string> args = {options.server,
                                   options.tls ? "--tls-port" : "--port",
                                   std::to_string(port),
                                   "--dir",
                                   dir,
                                   "--raft.node-id",
                                   id,
                                   "--raft.port",
                                   std::to_string(port + kRaftPortAbove),
                                   "--raft.initial-members",
                                   Members(options, index),
                                   "--metrics.port",
                                   std::to_string(port + kMetricsPortAbove)};
  args.insert(args.end(), options.server_args.begin(), options.server_args.end());
  const pid_t parent = getpid();
  const pid_t child = fork();
  if (child < 0) return Status(StatusCode::kIo, "cannot start a node process");
  if (child == 0) Become(std::move(args), dir + ".log", parent);
  return Node{.id = index + 1, .pid = child, .command = std::move(args)};
}

void StopAll(const std::vector<Node>& nodes) {
  for (const Node& node : nodes) {
    if (node.pid != 0) kill(node.pid, SIGTERM);
  }
  for (const Node& node : nodes) {
    while (node.pid != 0 && waitpid(node.pid, nullptr, 0) < 0 && errno == EINTR) {
    }
  }
}

std::string HowItEnded(int how) {
  return WIFSIGNALED(how) ? "killed by signal " + std::to_string(WTERMSIG(how))
                          : "exit code " + std::to_string(WEXITSTATUS(how));
}

// As a shell takes it.
std::string Quoted(const std::vector<std::string>& command) {
  std::string line;
  for (const std::string& word : command) {
    const bool plain = !word.empty() && word.find_first_of(" \t\n'\"\\$`*?;&|<>()#~") == word.npos;
    std::string quoted = word;
    for (size_t at = 0; !plain && (at = quoted.find('\'', at)) != quoted.npos; at += 4) {
      quoted.replace(at, 1, "'\\''");
    }
    line += (line.empty() ? "" : " ") + (plain ? word : "'" + quoted + "'");
  }
  return line;
}

// Tells of the nodes that have ended since; a stopped one (SIGSTOP) has not. Returns how many there
// were.
size_t ReapEnded(const LocalClusterOptions& options, std::vector<Node>* nodes) {
  size_t ended = 0;
  for (Node& node : *nodes) {
    int how = 0;
    if (node.pid == 0 || waitpid(node.pid, &how, WNOHANG) != node.pid) continue;
    node.pid = 0;
    ++ended;
    const std::vector<std::string> shown = config::MaskSecrets(node.command);
    std::printf(
        "\nnode %zu has exited (%s); its log: %s/node%zu.log\n"
        "To start it again, in another terminal: %s\n",
        node.id, HowItEnded(how).c_str(), options.dir.c_str(), node.id, Quoted(shown).c_str());
    if (shown != node.command) std::puts("Write your secrets in place of the asterisks.");
  }
  if (ended == 0) return 0;
  std::printf("%s keeps working while %zu of its %zu nodes run.\n",
              options.shards == 0 ? "The cluster" : "A shard", options.nodes / 2 + 1,
              options.nodes);
  std::fflush(stdout);
  return ended;
}

// Returns the node's requirepass, wherever that comes from. A node with invalid options reports them
// itself.
std::string PasswordOf(const Node& node) {
  const auto line = config::ParseCommandLine(std::span(node.command).subspan(1));
  if (!line.ok()) return {};
  const auto loaded = config::Config::Load(*line);
  return loaded.ok() ? (*loaded)->Get<"requirepass">() : std::string();
}

// Returns the options of a client of the cluster with this index.
ClusterClientOptions ClientOptions(const LocalClusterOptions& options, size_t index) {
  ClusterClientOptions cluster{.connect = options.connect};
  for (const int port : std::span(options.ports).subspan(index * options.nodes, options.nodes)) {
    cluster.nodes.push_back({.host = "127.0.0.1", .port = port});
  }
  return cluster;
}

// Returns RAFT.STATUS of the leader of the cluster with this index, once it has one.
Result<Value> AwaitLeader(const LocalClusterOptions& options, size_t index, const sigset_t& signals,
                          std::vector<Node>* nodes, Clock* clock) {
  ClusterClientOptions cluster = ClientOptions(options, index);
  cluster.timeout_ms = 500;
  const timespec at_once{};
  const int64_t deadline_ns = clock->MonotonicNs() + kStartMs * 1'000'000;
  while (true) {
    const int received = sigtimedwait(&signals, nullptr, &at_once);
    if (received == SIGCHLD && ReapEnded(options, nodes) > 0) {
      return Status(StatusCode::kAborted,
                    "a node has exited; its log in " + options.dir + " says why");
    }
    if (received > 0 && received != SIGCHLD) return Status(StatusCode::kAborted, "interrupted");
    Result<Value> status = ClusterClient(cluster, clock).Status(false);
    const bool refused = status.status().code() == StatusCode::kInvalidArgument;
    if (status.ok() || refused || clock->MonotonicNs() > deadline_ns) return status;
  }
}

bool StopIsPending() {
  sigset_t pending;
  sigpending(&pending);
  return std::ranges::any_of(std::initializer_list<int>{SIGINT, SIGTERM, SIGHUP},
                             [&pending](int number) { return sigismember(&pending, number) == 1; });
}

// Joins the shards at the first start. Later starts leave them as they are, because users may have moved slots
// or removed shards.
Status JoinShardsOnce(const LocalClusterOptions& options, Clock* clock) {
  if (ReadLocalLayout(options.dir)) return {};
  std::vector<std::string> others;
  for (size_t i = 1; i < options.shards; ++i) {
    others.push_back(RaftAddress(options.ports[i * options.nodes]));
  }
  DeploymentClient deployment(ClientOptions(options, 0), clock, StopIsPending);
  KIWI_RETURN_IF_ERROR(JoinLocalShards(&deployment, others));
  return WriteLocalLayout(options.dir, {.shards = options.shards, .nodes = options.nodes});
}

// Waits until all nodes serve, and returns their status as text.
Result<std::string> WaitServing(const LocalClusterOptions& options, const sigset_t& signals,
                                std::vector<Node>* nodes, Clock* clock) {
  for (size_t i = 0; i < ClusterCount(options); ++i) {
    KIWI_ASSIGN_OR_RETURN(const Value status, AwaitLeader(options, i, signals, nodes, clock));
    if (options.shards == 0) return DescribeGroup(status);
  }
  KIWI_RETURN_IF_ERROR(JoinShardsOnce(options, clock));
  const ClusterClientOptions first = ClientOptions(options, 0);
  KIWI_ASSIGN_OR_RETURN(Topology topology, DeploymentClient(first, clock).Read());
  if (!topology.sharded()) {
    return Status(StatusCode::kCorruption,
                  "the nodes have lost their shards; delete " + options.dir);
  }
  return Overview::Collect(std::move(topology), first, clock).Text();
}

// Until a signal says to stop, or none of the nodes is left.
Status Watch(const LocalClusterOptions& options, const sigset_t& signals,
             std::vector<Node>* nodes) {
  while (true) {
    int received = 0;
    if (sigwait(&signals, &received) != 0) continue;
    if (received != SIGCHLD) return {};
    ReapEnded(options, nodes);
    if (std::all_of(nodes->begin(), nodes->end(), [](const Node& n) { return n.pid == 0; })) {
      return {StatusCode::kAborted,
              "all nodes have exited; their logs in " + options.dir + " say why"};
    }
  }
}

// Adds the test certificates to the options. Returns the flags that redis-cli and kiwi-ctl need.
Result<std::vector<std::string>> SetUpTls(LocalClusterOptions* options) {
  KIWI_ASSIGN_OR_RETURN(const TestCertificates files,
                        ProvideTestCertificates(options->dir + "/tls"));
  options->server_args.insert(
      options->server_args.begin(),
      {"--port", "0", "--tls-cluster", "yes", "--tls-ca-cert-file", files.ca_cert_file,
       "--tls-cert-file", files.node.cert_file, "--tls-key-file", files.node.key_file});
  const TlsFlags flags = {
      .cacert = files.ca_cert_file, .cert = files.client.cert_file, .key = files.client.key_file};
  KIWI_RETURN_IF_ERROR(EnableTls(flags, &options->connect));
  return std::vector<std::string>{"--tls",    "--cacert", flags.cacert, "--cert",
                                  flags.cert, "--key",    flags.key};
}

// Refuses options that contradict the shards in the directory.
Status CheckLayout(const LocalClusterOptions& options) {
  const std::optional<LocalLayout> stored = ReadLocalLayout(options.dir);
  const LocalLayout wanted = {.shards = options.shards, .nodes = options.nodes};
  if (!stored || options.extra || stored == wanted) return {};
  return {StatusCode::kInvalidArgument,
          fmt::format("{} was created with --shards {} --nodes {}; use these, or another directory",
                      options.dir, stored->shards, stored->nodes)};
}

// Adds what the nodes of shards need to the options. An extra cluster gets a directory and a name of its own.
Status SetUpShards(LocalClusterOptions* options) {
  KIWI_ASSIGN_OR_RETURN(const std::string secret,
                        ProvideLocalSecret(options->dir, /*create=*/!options->extra));
  std::vector<std::string> args = {"--cluster-enabled", "yes", "--shard.required", "yes"};
  const auto is_secret = [](const std::string& arg) { return arg.starts_with("--raft.secret"); };
  if (std::ranges::none_of(options->server_args, is_secret)) {
    args.insert(args.end(), {"--raft.secret-file", secret});
  }
  if (options->extra) {
    const std::string name = "extra" + std::to_string(options->ports.front());
    options->dir += "/" + name;
    args.insert(args.end(), {"--raft.cluster-name", name});
  }
  options->server_args.insert(options->server_args.begin(), args.begin(), args.end());
  return {};
}

// Returns the command that the user is to try first.
std::string FirstCommand(const LocalClusterOptions& options,
                         const std::vector<std::string>& tls_flags) {
  const std::string port = std::to_string(options.ports.front());
  std::vector<std::string> words = {"redis-cli", "-p", port};
  if (options.shards != 0) words.insert(words.begin() + 1, "-c");
  if (options.extra) words = {"kiwi-ctl", "--node", "127.0.0.1:" + std::to_string(kFirstPort)};
  words.insert(words.end(), tls_flags.begin(), tls_flags.end());
  if (options.extra) words.insert(words.end(), {"shard", "add", "127.0.0.1:" + port});
  return Quoted(words);
}

}  // namespace

Status RunLocalCluster(LocalClusterOptions options, Clock* clock) {
  KIWI_RETURN_IF_ERROR(LayOut(&options));
  KIWI_RETURN_IF_ERROR(CheckLayout(options));
  std::vector<std::string> tls_flags;
  if (options.tls) {
    KIWI_ASSIGN_OR_RETURN(tls_flags, SetUpTls(&options));
  }
  if (options.shards != 0 || options.extra) KIWI_RETURN_IF_ERROR(SetUpShards(&options));

  prctl(PR_SET_PDEATHSIG, SIGTERM);
  sigset_t signals;
  sigemptyset(&signals);
  for (const int signal : {SIGINT, SIGTERM, SIGHUP, SIGCHLD}) sigaddset(&signals, signal);
  sigprocmask(SIG_BLOCK, &signals, nullptr);

  std::vector<Node> nodes;
  Status status;
  for (size_t i = 0; i < options.ports.size() && status.ok(); ++i) {
    Result<Node> node = StartNode(options, i);
    status = node.status();
    if (node.ok()) nodes.push_back(std::move(*node));
  }
  if (status.ok()) {
    if (options.connect.user.empty()) options.connect.password = PasswordOf(nodes.front());
    const Result<std::string> table = WaitServing(options, signals, &nodes, clock);
    status = table.status();
    if (table.ok()) std::fputs(table->c_str(), stdout);
  }
  if (status.ok()) {
    std::printf(
        "\n%zu nodes are running. Their data and logs are in %s. Try: %s\n"
        "Each serves metrics on the port %d above its own.\n"
        "Ctrl-C stops them; run the same command to start them again.\n",
        nodes.size(), options.dir.c_str(), FirstCommand(options, tls_flags).c_str(),
        kMetricsPortAbove);
    std::fflush(stdout);
    status = Watch(options, signals, &nodes);
  }
  StopAll(nodes);
  return status;
}

}  // namespace kiwi::ctl
