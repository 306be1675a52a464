// Runs a whole server in the test's process.
#pragma once

#include <arpa/inet.h>
#include <sys/socket.h>
#include <unistd.h>

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <filesystem>
#include <memory>
#include <string>
#include <vector>

#include "base/check.h"
#include "base/fault/link_faults.h"
#include "base/random.h"
#include "cluster/shards/sharding.h"
#include "config/config.h"
#include "datadir/identity.h"
#include "engine/engine.h"
#include "raft/identity/admission.h"
#include "server/options.h"
#include "server/server.h"
#include "storage/fs/process_files.h"
#include "testing/temp_dir.h"

namespace kiwi::testing {

// Reserves a port by binding a socket, which may listen but never accepts.
class Port {
 public:
  enum class Use : uint8_t { kReserve, kListen };

  explicit Port(Use use) {
    static Random random(EntropySeed());
    sockaddr_in address{};
    address.sin_family = AF_INET;
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    do {
      Close();
      // Without SOCK_CLOEXEC, the socket would count as inherited.
      fd_ = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
      number_ = static_cast<int>(31'000 + random.Below(1'000));  // Below the ephemeral ports.
      address.sin_port = htons(static_cast<uint16_t>(number_));
    } while (bind(fd_, reinterpret_cast<sockaddr*>(&address), sizeof address) != 0);
    KIWI_CHECK(use != Use::kListen || listen(fd_, 16) == 0, "cannot listen on a bound socket");
  }
  ~Port() { Close(); }
  Port(const Port&) = delete;
  Port& operator=(const Port&) = delete;

  int number() const { return number_; }
  void Close() {
    if (fd_ >= 0) close(fd_);
    fd_ = -1;
  }

 private:
  int fd_ = -1;
  int number_ = 0;
};

// Node 1 of a new cluster, created as main does. The other members never answer.
class Member {
 public:
  static constexpr uint64_t kClusterId = 5;

  struct Options {
    size_t voters = 3;
    std::string config = {};  // Continues the configuration file after its section [raft].
    fault::LinkFaults* faults = nullptr;
  };

  explicit Member(const Options& given) : raft_port_(Port(Port::Use::kReserve).number()) {
    const std::string text = "[network]\nport = 0\nunixsocket = " + dir_.Child("socket") +
                             "\n[storage]\nbackend = memory\ndir = " + dir_.Child("data") +
                             "\n[raft]\nbind = 127.0.0.1\nport = " + std::to_string(raft_port_) +
                             "\n" + given.config;
    config_ = config::Config::Parse(text, "k.conf", {}).value();
    server::ServerOptions options = server::MakeServerOptions(*config_);
    TakeBootstrapRecord(options.engine, given.voters);
    KIWI_CHECK(server::SetUpCluster(*config_, &options).ok(), "cannot set up the cluster");
    options.cluster->transport.faults = given.faults;
    server_ = std::make_unique<server::Server>(
        options, engine::Engine::Open(options.engine, &SystemClock()).value(), config_.get(),
        &SystemClock(),
        server::ProcessHooks{.request_shutdown = [](bool) {}, .request_restart = [] {}});
    server::BindSettings(config_.get(), server_.get());
    started_ = server_->Start();
  }
  ~Member() {
    server_->Stop();
    for (const char* const name : {datadir::kIdentityFileName, datadir::kJobFileName})
      storage::RemoveProcessFile(dir_.Child("data") + "/" + name);
  }

  // Returns a node that leads the only shard of its cluster. It serves every method of base/rpc.
  static std::unique_ptr<Member> StartShard(Options options) {
    options.voters = 1;
    options.config = "cluster-enabled = yes\n" + options.config;
    auto member = std::make_unique<Member>(options);
    KIWI_CHECK(member->started().ok(), "cannot start the server");
    const shards::CreateDirectory create = {shards::DescribeShard(member->node().membership())};
    KIWI_CHECK(member->shard().LogDurably(create).ok(), "cannot create the directory");
    const bool serves = runtime::System().After(60s).Poll([&] { return member->shard().serves(); });
    KIWI_CHECK(serves, "the shard does not serve");
    return member;
  }

  Status started() const { return started_; }
  int raft_port() const { return raft_port_; }
  raft::Node& node() { return server_->parts().engine->node(); }
  membership::Cluster& cluster() { return *server_->parts().cluster; }
  membership::IdentityService& identity() { return server_->parts().membership.identity; }
  // Needs cluster-enabled.
  shards::LocalShard shard() { return server_->parts().view.sharding->local(); }

 private:
  // The ids are the same in every run, so that the corpus of a fuzzer can name them.
  static void TakeBootstrapRecord(const datadir::DataDirOptions& options, size_t voters) {
    std::vector<identity::Surveyed> initial_members(voters);
    for (size_t i = 0; i < voters; ++i) {
      raft::Member& member = initial_members[i].view.emplace().self = options.self;
      member.id = member.disk_id = i + 1;
      if (i != 0) member.raft_port = static_cast<int>(i);
    }
    uint64_t count = 0;
    const auto entropy = [&count] { return count += 2; };
    const identity::JoinToken record =
        identity::PlanBootstrap(initial_members, kClusterId, 1, entropy).value();
    std::filesystem::create_directory(options.dir);
    const Status written = datadir::WriteProcessIdentity(
        options.dir, datadir::IdentityFor(*initial_members[0].view, 1, record));
    KIWI_CHECK(written.ok(), "cannot write the identity");
  }

  TempDir dir_;
  const int raft_port_;
  std::unique_ptr<config::Config> config_;
  std::unique_ptr<server::Server> server_;
  Status started_;
};

}  // namespace kiwi::testing
