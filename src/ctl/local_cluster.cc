#include "ctl/local_cluster.h"

#include <fcntl.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <spdlog/fmt/fmt.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <cstdint>
#include <cstdio>
#include <cstring>
#include <fstream>
#include <initializer_list>
#include <map>
#include <memory>
#include <nlohmann/json.hpp>
#include <numeric>
#include <optional>
#include <span>
#include <string>
#include <utility>

#include "base/hash.h"
#include "base/random.h"
#include "base/runtime/runtime.h"
#include "base/status.h"
#include "cluster/shards/core/slots.h"
#include "config/command_line.h"
#include "config/config.h"
#include "ctl/cluster_client.h"
#include "ctl/output.h"
#include "ctl/shards/resharding.h"
#include "ctl/shards/topology.h"
#include "ctl/status.h"
#include "net/tls/context.h"
#include "net/tls/openssl.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {
namespace {

struct TestCertificates {
  std::string ca_cert_file;
  tls::KeyPair node;    // Valid for localhost, 127.0.0.1 and ::1.
  tls::KeyPair client;  // Contains no host name, so its holder cannot pose as a node.
};

constexpr long kDaySeconds = 86'400;
constexpr long kValidDays = 3650;

using Extensions = std::initializer_list<std::pair<int, const char*>>;

struct Issued {
  std::shared_ptr<EVP_PKEY> key;
  std::shared_ptr<X509> certificate;
};

Status CannotIssue() {
  return {StatusCode::kIo, "cannot create a certificate: " + tls::TakeError()};
}

bool AddExtensions(X509* certificate, X509* issuer, Extensions extensions) {
  X509V3_CTX context = {};
  X509V3_set_ctx(&context, issuer, certificate, nullptr, nullptr, 0);
  bool added = true;
  for (const auto& [nid, value] : extensions) {
    X509_EXTENSION* const extension = X509V3_EXT_conf_nid(nullptr, &context, nid, value);
    added &= extension != nullptr && X509_add_ext(certificate, extension, -1) == 1;
    X509_EXTENSION_free(extension);
  }
  return added;
}

// Creates a key and a certificate signed by `ca`, or a self-signed one if `ca` is null.
Result<Issued> Issue(const char* name, long serial, const Issued* ca, Extensions extensions) {
  Issued issued{.key = {EVP_PKEY_Q_keygen(nullptr, nullptr, "EC", "P-256"), EVP_PKEY_free},
                .certificate = {X509_new(), X509_free}};
  X509* const own = issued.certificate.get();
  if (issued.key == nullptr || own == nullptr) return CannotIssue();
  const Issued& signer = ca != nullptr ? *ca : issued;
  X509* const issuer = signer.certificate.get();
  const bool done =
      X509_set_version(own, X509_VERSION_3) == 1 &&
      ASN1_INTEGER_set(X509_get_serialNumber(own), serial) == 1 &&
      X509_gmtime_adj(X509_getm_notBefore(own), -kDaySeconds) != nullptr &&
      X509_gmtime_adj(X509_getm_notAfter(own), kValidDays * kDaySeconds) != nullptr &&
      X509_NAME_add_entry_by_txt(X509_get_subject_name(own), "CN", MBSTRING_ASC,
                                 reinterpret_cast<const unsigned char*>(name), -1, -1, 0) == 1 &&
      X509_set_issuer_name(own, X509_get_subject_name(issuer)) == 1 &&
      X509_set_pubkey(own, issued.key.get()) == 1 &&
      AddExtensions(own, issuer, {{NID_subject_key_identifier, "hash"}}) &&
      AddExtensions(own, issuer, extensions) && X509_sign(own, signer.key.get(), EVP_sha256()) > 0;
  if (!done) return CannotIssue();
  return issued;
}

// Replaces the file with the text that `print` writes into a BIO.
template <typename Print>
Status WritePem(const std::string& path, Print print) {
  const std::unique_ptr<BIO, decltype(&BIO_free)> text(BIO_new(BIO_s_mem()), BIO_free);
  if (text == nullptr || print(text.get()) != 1) return CannotIssue();
  char* bytes = nullptr;
  const long size = BIO_get_mem_data(text.get(), &bytes);
  return storage::ReplaceFile(path, {bytes, static_cast<size_t>(size)});
}

Status WriteCertificate(const Issued& issued, const std::string& path) {
  return WritePem(path,
                  [&](BIO* out) { return PEM_write_bio_X509(out, issued.certificate.get()); });
}

Status WritePair(const Result<Issued>& issued, const tls::KeyPair& files) {
  KIWI_RETURN_IF_ERROR(issued.status());
  KIWI_RETURN_IF_ERROR(WriteCertificate(*issued, files.cert_file));
  return WritePem(files.key_file, [&](BIO* out) {
    return PEM_write_bio_PrivateKey(out, issued->key.get(), nullptr, nullptr, 0, nullptr, nullptr);
  });
}

Status CreateAll(const TestCertificates& files) {
  const Result<Issued> ca =
      Issue("Kiwi test CA", 1, nullptr,
            {{NID_basic_constraints, "critical,CA:TRUE"}, {NID_key_usage, "critical,keyCertSign"}});
  KIWI_RETURN_IF_ERROR(ca.status());
  const Result<Issued> node = Issue("Kiwi test node", 2, &*ca,
                                    {{NID_authority_key_identifier, "keyid"},
                                     {NID_ext_key_usage, "serverAuth,clientAuth"},
                                     {NID_subject_alt_name, "DNS:localhost,IP:127.0.0.1,IP:::1"}});
  KIWI_RETURN_IF_ERROR(WritePair(node, files.node));
  const Result<Issued> client =
      Issue("Kiwi test client", 3, &*ca,
            {{NID_authority_key_identifier, "keyid"}, {NID_ext_key_usage, "clientAuth"}});
  KIWI_RETURN_IF_ERROR(WritePair(client, files.client));
  // Write the CA certificate last: its presence shows that the other files are complete.
  return WriteCertificate(*ca, files.ca_cert_file);
}

// Returns the paths of the test certificates in `folder`, and creates them on the first call. The
// CA's private key is not stored.
Result<TestCertificates> ProvideTestCertificates(const std::string& folder) {
  const TestCertificates files = {
      .ca_cert_file = folder + "/ca.crt",
      .node = {.cert_file = folder + "/node.crt", .key_file = folder + "/node.key"},
      .client = {.cert_file = folder + "/client.crt", .key_file = folder + "/client.key"}};
  if (storage::Exists(files.ca_cert_file)) return files;
  KIWI_RETURN_IF_ERROR(storage::CreateDirectories(folder));
  KIWI_RETURN_IF_ERROR(CreateAll(files));
  return files;
}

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

// Fills in the defaults for options->nodes and options->ports, so that each node has a port.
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

// Returns the value of raft.initial-members for the node at `index`.
std::string Members(const LocalClusterOptions& options, size_t index) {
  const size_t first = index - (index % options.nodes);
  std::string text;
  for (size_t i = first; i < first + options.nodes; ++i) {
    text += fmt::format("{}{}@{}", i == first ? "" : ",", i + 1, RaftAddress(options.ports[i]));
  }
  return text;
}

// Executes kiwi-server. Runs in the forked child process.
[[noreturn]] void ExecServer(std::vector<std::string> args, const std::string& log, pid_t parent) {
  prctl(PR_SET_PDEATHSIG, SIGTERM);
  if (getppid() != parent) _exit(1);
  // Leave the process group, so that Ctrl-C reaches only the parent, which then stops the nodes.
  setpgid(0, 0);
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
  pid_t pid = 0;  // 0 once the node has exited.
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
                                   "--metrics.port",
                                   std::to_string(port + kMetricsPortAbove)};
  if (!options.extra) args.insert(args.end(), {"--raft.initial-members", Members(options, index)});
  if (!options.extra && options.shards == 0) args.insert(args.end(), {"--raft.bootstrap", "yes"});
  args.insert(args.end(), options.server_args.begin(), options.server_args.end());
  const pid_t parent = getpid();
  const pid_t child = fork();
  if (child < 0) return Status(StatusCode::kIo, "cannot start a node process");
  if (child == 0) ExecServer(std::move(args), dir + ".log", parent);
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

std::string DescribeExit(int how) {
  return WIFSIGNALED(how) ? "killed by signal " + std::to_string(WTERMSIG(how))
                          : "exit code " + std::to_string(WEXITSTATUS(how));
}

// Reports the nodes that have exited since the last call, and returns their number.
size_t ReapEnded(const LocalClusterOptions& options, std::vector<Node>* nodes) {
  size_t ended = 0;
  for (Node& node : *nodes) {
    int how = 0;
    if (node.pid == 0 || waitpid(node.pid, &how, WNOHANG) != node.pid) continue;
    node.pid = 0;
    ++ended;
    const std::vector<std::string> shown = config::MaskSecrets(node.command);
    const std::string log = fmt::format("{}/node{}.log", options.dir, node.id);
    PrintEvent(
        fmt::format(
            "\nnode {} has exited ({}); its log: {}\nTo start it again, in another terminal: {}",
            node.id, DescribeExit(how), log, ShellCommand(shown)),
        {{"event", "exited"}, {"node", node.id}, {"log", log}});
    if (shown != node.command) std::puts("Replace the asterisks with your secrets.");
  }
  if (ended == 0) return 0;
  std::printf("%s keeps working while %zu of its %zu nodes run.\n",
              options.shards == 0 ? "The cluster" : "A shard", options.nodes / 2 + 1,
              options.nodes);
  std::fflush(stdout);
  return ended;
}

// Returns the node's requirepass, wherever it is configured. Returns an empty string if the node's
// options are invalid; the node reports that error itself.
std::string PasswordOf(const Node& node) {
  const auto line = config::ParseCommandLine(std::span(node.command).subspan(1));
  if (!line.ok()) return {};
  const auto loaded = config::Config::Load(*line);
  return loaded.ok() ? (*loaded)->GetText("requirepass") : std::string();
}

// Returns the client options for the shard with this index (0 in a cluster without shards).
ClusterClientOptions ClientOptions(const LocalClusterOptions& options, size_t index) {
  ClusterClientOptions cluster{.connect = options.connect};
  for (const int port : std::span(options.ports).subspan(index * options.nodes, options.nodes)) {
    cluster.nodes.push_back({.host = "127.0.0.1", .port = port});
  }
  return cluster;
}

// Waits until every member of `cluster` serves, or kStartMs have passed, and returns its leader's
// RAFT.STATUS. With `any`, returns the status of the first node that answers instead.
Result<Value> AwaitStatus(const LocalClusterOptions& options, ClusterClientOptions cluster,
                          bool any, const sigset_t& signals, std::vector<Node>* nodes,
                          Clock* clock) {
  cluster.timeout_ms = 500;
  const timespec at_once{};
  const int64_t deadline_ns = clock->MonotonicNs() + kStartMs * 1'000'000;
  std::map<std::string, int64_t> commits;
  while (true) {
    const int received = sigtimedwait(&signals, nullptr, &at_once);
    if (received == SIGCHLD && ReapEnded(options, nodes) > 0) {
      return Status(StatusCode::kUnavailable,
                    "a node has exited; its log in " + options.dir + " says why");
    }
    if (received > 0 && received != SIGCHLD) return Status(StatusCode::kAborted, "interrupted");
    const std::string unsettled = any ? "" : WhyUnsettled(cluster, &commits, clock);
    ClusterClient client(cluster, clock);
    Result<Value> status = any ? client.SendToAny({"RAFT.STATUS"}) : client.Status(false);
    const bool refused = status.status().code() == StatusCode::kInvalidArgument;
    if (refused || (status.ok() && unsettled.empty())) return status;
    if (clock->MonotonicNs() > deadline_ns) {
      if (status.ok()) PrintNote("no longer waiting for " + unsettled);
      return status;
    }
    runtime::Pause(20ms);
  }
}

bool StopIsPending() {
  sigset_t pending;
  sigpending(&pending);
  return std::ranges::any_of(std::initializer_list<int>{SIGINT, SIGTERM, SIGHUP},
                             [&pending](int number) { return sigismember(&pending, number) == 1; });
}

bool AllShardsUp(const Topology& topology) {
  return std::ranges::all_of(topology.shards, &Shard::ok);
}

shards::SlotSet EqualShare(size_t index, size_t count) {
  return shards::SlotSet({.first = static_cast<uint16_t>(kSlotCount * index / count),
                          .last = static_cast<uint16_t>((kSlotCount * (index + 1) / count) - 1)});
}

// The contents of the file "shards" in the cluster's directory. That file is written once all
// shards have been assigned their slots.
struct LocalLayout {
  size_t shards = 0;
  size_t nodes = 0;  // Per shard.

  bool operator==(const LocalLayout&) const = default;
};

// Returns nullopt if the directory has no shards, or if their setup was interrupted.
std::optional<LocalLayout> ReadLocalLayout(const std::string& dir) {
  std::ifstream file(dir + "/shards");
  LocalLayout layout;
  std::string word;
  if (file >> word >> layout.shards >> word >> layout.nodes) return layout;
  return std::nullopt;
}

Status WriteLocalLayout(const std::string& dir, const LocalLayout& layout) {
  return storage::CreateFile(dir + "/shards",
                             fmt::format("shards {}\nnodes {}\n", layout.shards, layout.nodes));
}

// Returns the path of the file that holds the raft.secret shared by all nodes in `dir`. Creates the
// file if it is missing and `create` is true.
Result<std::string> ProvideLocalSecret(const std::string& dir, bool create) {
  std::string path = dir + "/secret";
  if (storage::Exists(path)) return path;
  if (!create) {
    return Status(StatusCode::kNotFound,
                  dir + " has no cluster with shards; create one with --shards first");
  }
  KIWI_RETURN_IF_ERROR(storage::CreateDirectories(dir));
  KIWI_RETURN_IF_ERROR(storage::CreateFile(path, RandomId() + "\n"));
  return path;
}

// Adds a shard for each list of raft addresses in `others`, and divides the slots into equal
// ranges, in shard order. If interrupted, a second call resumes the work.
Status JoinLocalShards(DirectoryClient* directory,
                       const std::vector<std::vector<std::string>>& others) {
  // Turn the balancer off, or it would give the empty shards slots of its own choice.
  KIWI_RETURN_IF_ERROR(directory->Send({"SHARD", "BALANCER", "OFF"}).status());
  std::vector<shards::ShardId> ids;
  for (const std::vector<std::string>& nodes : others) {
    KIWI_ASSIGN_OR_RETURN(const shards::ShardId id, directory->AddShard(nodes));
    ids.push_back(id);
  }
  KIWI_RETURN_IF_ERROR(directory->Await(&AllShardsUp).status());
  for (size_t i = 0; i < ids.size(); ++i) {
    const SlotMove move = {.source = shards::kFirstShard,
                           .target = ids[i],
                           .slots = EqualShare(i + 1, ids.size() + 1)};
    KIWI_RETURN_IF_ERROR(MoveSlots(directory, move, [](const std::string&) {}));
  }
  return directory->Send({"SHARD", "BALANCER", "ON"}).status();
}

// Joins the shards into one cluster, on the first start only. Later starts leave the layout alone,
// because the operator may have moved slots or removed shards.
Status JoinShardsOnce(const LocalClusterOptions& options, Clock* clock) {
  if (ReadLocalLayout(options.dir)) return {};
  std::vector<std::vector<std::string>> others(options.shards);
  for (size_t i = 0; i < options.ports.size(); ++i)
    others[i / options.nodes].push_back(RaftAddress(options.ports[i]));
  std::vector<std::string> create = std::move(others.front());
  others.erase(others.begin());
  create.insert(create.begin(), {"RAFT.CLUSTER", "INIT"});
  ClusterClientOptions initial_member = ClientOptions(options, 0);
  initial_member.nodes.resize(1);
  // RAFT.CLUSTER INIT restarts the node, so a broken connection is not an error.
  const Result<Value> created = ClusterClient(initial_member, clock).SendToAny(create);
  if (created.ok() && created->error) return {StatusCode::kInvalidArgument, created->text};
  KIWI_RETURN_IF_ERROR(ClusterClient(initial_member, clock).Status(/*any=*/false).status());
  DirectoryClient directory(ClientOptions(options, 0), clock, StopIsPending);
  KIWI_RETURN_IF_ERROR(JoinLocalShards(&directory, others));
  return WriteLocalLayout(options.dir, {.shards = options.shards, .nodes = options.nodes});
}

// Waits until all nodes serve, and returns their status as text.
Result<std::string> WaitServing(const LocalClusterOptions& options, const sigset_t& signals,
                                std::vector<Node>* nodes, Clock* clock) {
  if (options.shards == 0 && !options.extra) {
    KIWI_ASSIGN_OR_RETURN(const Value status, AwaitStatus(options, ClientOptions(options, 0),
                                                          /*any=*/false, signals, nodes, clock));
    return DescribeCluster(status);
  }
  for (const int port : options.ports) {
    const ClusterClientOptions node = {.nodes = {{.host = "127.0.0.1", .port = port}},
                                       .connect = options.connect};
    KIWI_RETURN_IF_ERROR(AwaitStatus(options, node, /*any=*/true, signals, nodes, clock).status());
  }
  if (options.extra) return std::string();
  KIWI_RETURN_IF_ERROR(JoinShardsOnce(options, clock));
  const ClusterClientOptions first = ClientOptions(options, 0);
  KIWI_ASSIGN_OR_RETURN(Topology topology,
                        DirectoryClient(first, clock, StopIsPending).Await(&AllShardsUp));
  if (!topology.sharded()) {
    return Status(StatusCode::kCorruption,
                  "the nodes have lost their shards; delete " + options.dir);
  }
  return DescribeShards(std::move(topology), first, clock);
}

// Waits until a stop signal arrives or all nodes have exited.
Status Watch(const LocalClusterOptions& options, const sigset_t& signals,
             std::vector<Node>* nodes) {
  while (true) {
    int received = 0;
    if (sigwait(&signals, &received) != 0) continue;
    if (received != SIGCHLD) return {};
    ReapEnded(options, nodes);
    if (std::all_of(nodes->begin(), nodes->end(), [](const Node& n) { return n.pid == 0; })) {
      return {StatusCode::kUnavailable,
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
      {"--port", "0", "--tls-cluster", "yes", "--tls.node-names", "127.0.0.1", "--tls-ca-cert-file",
       files.ca_cert_file, "--tls-cert-file", files.node.cert_file, "--tls-key-file",
       files.node.key_file});
  const TlsFlags flags = {
      .cacert = files.ca_cert_file, .cert = files.client.cert_file, .key = files.client.key_file};
  KIWI_RETURN_IF_ERROR(EnableTls(flags, &options->connect));
  return std::vector<std::string>{"--tls",    "--cacert", flags.cacert, "--cert",
                                  flags.cert, "--key",    flags.key};
}

// Fails if the options contradict the shard layout stored in the cluster's directory.
Status CheckLayout(const LocalClusterOptions& options) {
  const std::optional<LocalLayout> stored = ReadLocalLayout(options.dir);
  const LocalLayout wanted = {.shards = options.shards, .nodes = options.nodes};
  if (!stored || options.extra || stored == wanted) return {};
  return {StatusCode::kInvalidArgument,
          fmt::format("{} was created with --shards {} --nodes {}; use these, or another directory",
                      options.dir, stored->shards, stored->nodes)};
}

// Adds the server arguments for a sharded cluster, including the shared raft secret. Extra nodes
// get a directory of their own.
Status SetUpShards(LocalClusterOptions* options) {
  KIWI_ASSIGN_OR_RETURN(const std::string secret,
                        ProvideLocalSecret(options->dir, /*create=*/!options->extra));
  std::vector<std::string> args = {"--cluster-enabled", "yes", "--raft.bootstrap", "no"};
  const auto is_secret = [](const std::string& arg) { return arg.starts_with("--raft.secret"); };
  if (std::ranges::none_of(options->server_args, is_secret)) {
    args.insert(args.end(), {"--raft.secret-file", secret});
  }
  if (options->extra) options->dir += "/extra" + std::to_string(options->ports.front());
  options->server_args.insert(options->server_args.begin(), args.begin(), args.end());
  return {};
}

// Gives a cluster without shards the raft.secret that its client password needs.
Status ProtectRaftPorts(LocalClusterOptions* options) {
  const auto line = config::ParseCommandLine(options->server_args);
  config::ErrorList ignored;  // The nodes report them.
  const auto loaded = line.ok()
                          ? config::Config::LoadDespiteErrors(line->file, line->overrides, &ignored)
                          : nullptr;
  const auto has = [&loaded](std::string_view name) { return !loaded->GetText(name).empty(); };
  if (loaded == nullptr || has("raft.secret") ||
      !(has("requirepass") || has("user") || has("aclfile")))
    return {};
  KIWI_ASSIGN_OR_RETURN(const std::string secret,
                        ProvideLocalSecret(options->dir, /*create=*/true));
  options->server_args.insert(options->server_args.begin(), {"--raft.secret-file", secret});
  return {};
}

// Returns a command to suggest as the next step.
std::string FirstCommand(const LocalClusterOptions& options,
                         const std::vector<std::string>& tls_flags) {
  const std::string port = std::to_string(options.ports.front());
  std::vector<std::string> words = {"redis-cli", "-p", port};
  if (!options.connect.password.empty()) words.insert(words.begin() + 1, "--askpass");
  if (!options.connect.user.empty()) words.insert(words.end(), {"--user", options.connect.user});
  if (options.shards != 0) words.insert(words.begin() + 1, "-c");
  if (options.extra) words = {"kiwi-ctl", "--node", "127.0.0.1:" + std::to_string(kFirstPort)};
  words.insert(words.end(), tls_flags.begin(), tls_flags.end());
  if (options.extra) {
    words.insert(words.end(), {"shard", "add"});
    for (const int each : options.ports) words.push_back(RaftAddress(each));
  }
  return ShellCommand(words);
}

}  // namespace

Status RunLocalCluster(LocalClusterOptions options, Clock* clock) {
  KIWI_RETURN_IF_ERROR(LayOut(&options));
  KIWI_RETURN_IF_ERROR(CheckLayout(options));
  std::vector<std::string> tls_flags;
  if (options.tls) {
    KIWI_ASSIGN_OR_RETURN(tls_flags, SetUpTls(&options));
  }
  const bool sharded = options.shards != 0 || options.extra;
  KIWI_RETURN_IF_ERROR(sharded ? SetUpShards(&options) : ProtectRaftPorts(&options));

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
    PrintEvent(
        fmt::format("\n{} nodes are running. Their data and logs are in {}. Try: {}\n"
                    "Each node serves metrics on its client port + {}.\n"
                    "Ctrl-C stops them; run the same command to start them again.",
                    nodes.size(), options.dir, FirstCommand(options, tls_flags), kMetricsPortAbove),
        {{"event", "running"}, {"dir", options.dir}, {"ports", options.ports}});
    status = Watch(options, signals, &nodes);
  }
  StopAll(nodes);
  return status;
}

Subcommand ClusterSubcommand() {
  const auto v = std::make_shared<LocalClusterOptions>();
  v->server = SiblingServer();
  const Subcommand create{
      .name = "create",
      .description = "Run three nodes, or several shards, until Ctrl-C",
      .flags =
          {
              Option("--dir", &v->dir, "", "Directory for data and logs").ShowDefault(),
              Option("--shards", &v->shards, "COUNT", "Number of shards").Range(1, 32),
              Option("--nodes", &v->nodes, "COUNT",
                     "Nodes in the cluster or in each shard (default 3)")
                  .Range(1, 9),
              Switch("--extra", &v->extra,
                     "Run uninitialized nodes (ports 7101 and up) to add as a shard")
                  .Excludes({"--shards"}),
              Option("--ports", &v->ports, "A,B,C",
                     "Client ports; only the first with --shards, --nodes or --extra (7001)")
                  .CommaSeparated()
                  .Range(1, 55'535),
              Switch("--tls", &v->tls, "Create a test CA, and use only TLS"),
              Option("--server", &v->server, "", "Path of kiwi-server"),
          },
      .footer =
          "Each node also uses its client port + 10000 for raft, and + 9000 for metrics.\n"
          "Arguments after -- are passed to every kiwi-server.",
      .run =
          [v](const Globals& globals) {
            v->server_args = globals.server_args;
            v->connect = globals.cluster.connect;
            v->tls |= v->connect.tls != nullptr;
            return ExitCode(RunLocalCluster(*v, &SystemClock()));
          },
  };
  return {.name = "cluster",
          .description = "Run a cluster on this machine",
          .server_args = ServerArgs::kAfterDashes,
          .subcommands = {create}};
}

}  // namespace kiwi::ctl
