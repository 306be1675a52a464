#include "ctl/recovery/raft_access.h"

#include <algorithm>
#include <cstdlib>
#include <utility>

#include "base/process.h"
#include "base/runtime/runtime.h"
#include "cluster/membership/remote_nodes.h"
#include "config/secret.h"
#include "net/tls/store.h"
#include "raft/transport/transport.h"

namespace kiwi::ctl {
namespace {

// Returns the method with its timeout cut to --timeout. Methods that allow more than a minute wait
// for work that grows with the data, and keep their own.
rpc::Spec WithinTimeout(rpc::Spec method, int64_t timeout_ms) {
  if (method.timeout <= 60s)
    method.timeout = std::min<runtime::Duration>(method.timeout, timeout_ms * 1ms);
  return method;
}

// Sends requests through the client port, with RAFT.CALL, to a single node that has no raft port.
class ClientPortNode final : public identity::Nodes {
 public:
  explicit ClientPortNode(const ClusterClientOptions* options) : options_(*options) {}

  void Send(const Address& to, const rpc::Spec& method, std::string request,
            rpc::Done<std::string> done) override {
    done(Exchange(to, method, request));
  }

 private:
  Result<std::string> Exchange(const Address& to, const rpc::Spec& method,
                               const std::string& request) const {
    KIWI_ASSIGN_OR_RETURN(const auto client,
                          ctl::Client::Connect(to, options_.connect, options_.timeout_ms));
    client->SetTimeout(WithinTimeout(method, options_.timeout_ms).timeout / 1ms);
    Result<Value> reply = client->Command({"RAFT.CALL", std::string(method.name), request});
    if (!reply.ok())
      return Status(StatusCode::kUnknownOutcome, std::string(reply.status().message()));
    if (reply->error) return Status(StatusCode::kInvalidArgument, reply->text);
    return std::move(reply->text);
  }

  const ClusterClientOptions& options_;
};

class RaftPortNodes final : public identity::Nodes, raft::TransportHandler {
 public:
  Status Start(const RaftAccessOptions& options) {
    raft::TransportOptions transport = {.bind = "", .tls = &tls_};
    const char* const named = std::getenv("KIWI_RAFT_SECRET_FILE");
    const std::string file =
        options.secret_file.empty() && named != nullptr ? named : options.secret_file;
    const std::string text = ReadSecretVariable("KIWI_RAFT_SECRET");
    if (!file.empty()) {
      KIWI_ASSIGN_OR_RETURN(transport.secrets, config::ReadSecretList(file));
    } else if (!text.empty()) {
      Result<std::vector<std::string>> listed = config::ParseSecretList(text);
      KIWI_RETURN_IF_ERROR(listed.status().WithContext("KIWI_RAFT_SECRET"));
      transport.secrets = *std::move(listed);
    }
    timeout_ms_ = options.cluster.timeout_ms;
    if (transport.secrets.empty()) advice_ = "; if the node has a raft.secret, pass --secret-file";
    advice_ += "; with tls-cluster, pass a node's certificate and key with --cert and --key";
    if (!options.tls.cert.empty() && !options.plain) {
      tls::ContextOptions context = ContextOptionsOf(options.tls);
      context.server = context.client;
      KIWI_RETURN_IF_ERROR(tls_.Configure(context, {.between_nodes = true}));
    }
    transport_ = std::make_unique<raft::Transport>(transport, static_cast<TransportHandler*>(this));
    return transport_->Start();
  }

  void Send(const Address& to, const rpc::Spec& method, std::string request,
            rpc::Done<std::string> done) override {
    const auto explain = [this, done = std::move(done)](Result<std::string> reply) {
      // A failed handshake has the code kConfig.
      if (reply.status().code() != StatusCode::kConfig) return done(std::move(reply));
      done(Status(StatusCode::kConfig, std::string(reply.status().message()) + advice_));
    };
    membership::RemoteNodes(&transport_->calls())
        .Send(to, WithinTimeout(method, timeout_ms_), std::move(request), explain);
  }

 private:
  // These callbacks do nothing, because kiwi-ctl only makes calls and has no Raft peers.
  void OnMessage(raft::Message&&) override {}
  void OnUnreachable(raft::NodeId) override {}
  void OnService(raft::NodeId, raft::ServiceKind, std::string&&) override {}
  void OnServiceDown(raft::NodeId, raft::ServiceEnd) override {}

  int64_t timeout_ms_ = 0;
  std::string advice_;  // The suffix for the error of a failed handshake.
  tls::Store tls_;
  std::unique_ptr<raft::Transport> transport_;
};

// Returns the client address of the first node that answers, and its RAFT.STATUS.
Result<std::pair<Address, Value>> AskClientPorts(const ClusterClientOptions& options) {
  std::string why;
  for (const Address& node : options.nodes) {
    Result<Value> status = AskNode(node, options.connect, options.timeout_ms, {"RAFT.STATUS"});
    if (status.ok() && !status->error) return std::pair(node, *std::move(status));
    why = status.ok() ? status->text : std::string(status.status().message());
  }
  return Status(StatusCode::kUnavailable,
                why + "; name a running node with --node, or give raft addresses");
}

}  // namespace

Result<RaftAccess> OpenRaftAccess(const RaftAccessOptions& options) {
  std::vector<std::string> texts = options.addresses;
  if (texts.empty()) {
    KIWI_ASSIGN_OR_RETURN(const auto answer, AskClientPorts(options.cluster));
    const auto& [node, status] = answer;
    if (status["raft_address"].text.empty())
      return RaftAccess{std::make_unique<ClientPortNode>(&options.cluster), {node}};
    texts = {status["raft_address"].text};
  }
  auto nodes = std::make_unique<RaftPortNodes>();
  KIWI_RETURN_IF_ERROR(nodes->Start(options));
  RaftAccess access = {.nodes = std::move(nodes)};
  for (const std::string& text : texts) {
    KIWI_ASSIGN_OR_RETURN(access.addresses.emplace_back(), ParseAddress(text));
  }
  if (!options.addresses.empty()) return access;
  const auto asked = identity::Survey(*access.nodes, access.addresses).front().view;
  if (asked && asked->uninitialized())
    std::ranges::copy(asked->peers.listed, back_inserter(access.addresses));
  return access;
}

Status RetryWhileBusy(int64_t timeout_ms, FunctionRef<Status()> attempt) {
  const runtime::Deadline deadline = runtime::System().After(timeout_ms * 1ms);
  for (runtime::Backoff backoff(20ms, 200ms);;) {
    Status status = attempt();
    if (status.code() != StatusCode::kBusy || !deadline.Pause(backoff.Next())) return status;
  }
}

Subcommand OnRaftPorts(const char* name, const char* description,
                       std::function<int(const RaftAccessOptions&, const Globals&)> run) {
  const auto v = std::make_shared<RaftAccessOptions>();
  return {
      .name = name,
      .description = description,
      .flags =
          {
              Argument("address", &v->addresses, "The nodes (default: ask --node)",
                       "RAFT-HOST:PORT..."),
              Option("--secret-file", &v->secret_file, "FILE",
                     "The nodes' raft.secret (default: $KIWI_RAFT_SECRET[_FILE])"),
              Switch("--plain-raft", &v->plain, "Do not use TLS on Raft ports, even with --cert"),
          },
      .footer =
          "If tls-cluster is enabled, pass a node's certificate with --cert, --key and --cacert.\n"
          "It is safe to interrupt this command and run it again.",
      .prepare_tls = [](const TlsFlags&) -> Result<bool> { return true; },
      .run =
          [v, act = std::move(run)](const Globals& globals) {
            v->cluster = globals.cluster;
            v->tls = globals.tls;
            return act(*v, globals);
          },
  };
}

}  // namespace kiwi::ctl
