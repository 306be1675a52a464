// Tests membership on a whole server that runs in this process.
#include <arpa/inet.h>
#include <gtest/gtest.h>
#include <sys/socket.h>
#include <unistd.h>

#include <filesystem>
#include <memory>
#include <string>
#include <vector>

#include "base/fields.h"
#include "base/random.h"
#include "cluster/membership/peer_router.h"
#include "config/config.h"
#include "datadir/identity.h"
#include "raft/identity/admission.h"
#include "request/engine.h"
#include "server/options.h"
#include "server/server.h"
#include "testing/temp_dir.h"

namespace kiwi::membership {
namespace {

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
    if (use == Use::kListen) {
      EXPECT_EQ(listen(fd_, 16), 0);
    }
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

int FreePort() { return Port(Port::Use::kReserve).number(); }

bool IsListening(int port) {
  const int fd = socket(AF_INET, SOCK_STREAM, 0);
  sockaddr_in address{};
  address.sin_family = AF_INET;
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  address.sin_port = htons(static_cast<uint16_t>(port));
  const bool connected = connect(fd, reinterpret_cast<sockaddr*>(&address), sizeof address) == 0;
  close(fd);
  return connected;
}

// Prepares `dir` for node 1 of a new cluster of three, whose other members never answer.
void TakeBootstrapRecord(const std::string& dir, int raft_port) {
  std::vector<identity::Surveyed> initial_members(3);
  for (size_t i = 0; i < initial_members.size(); ++i) {
    initial_members[i].view.emplace().self = {.id = i + 1,
                                              .raft_host = "127.0.0.1",
                                              .raft_port = i == 0 ? raft_port : static_cast<int>(i),
                                              .disk_id = i + 1,
                                              .feature_level = 1};
  }
  const identity::JoinToken record =
      identity::PlanBootstrap(initial_members, 0, 1, [] { return EntropySeed(); }).value();
  ASSERT_TRUE(
      datadir::WriteProcessIdentity(dir, datadir::IdentityFor(*initial_members[0].view, 1, record))
          .ok());
}

// A member of a cluster, created as main does.
class Member {
 public:
  explicit Member(const std::string& more = "") : raft_port_(FreePort()) {
    const std::string text = "[network]\nport = 0\nunixsocket = " + dir_.Child("socket") +
                             "\n[storage]\nbackend = memory\ndir = " + dir_.Child("data") +
                             "\n[raft]\nbind = 127.0.0.1\nport = " + std::to_string(raft_port_) +
                             "\n" + more;
    std::filesystem::create_directory(dir_.Child("data"));
    TakeBootstrapRecord(dir_.Child("data"), raft_port_);
    config_ = config::Config::Parse(text, "k.conf", {}).value();
    server::ServerOptions options = server::MakeServerOptions(*config_);
    EXPECT_TRUE(server::SetUpCluster(*config_, &options).ok());
    server_ = std::make_unique<server::Server>(
        options, request::Engine::Open(options.engine, &SystemClock()).value(), config_.get(),
        &SystemClock(),
        server::ProcessHooks{.request_shutdown = [](bool) {}, .request_restart = [] {}});
    server::BindSettings(config_.get(), server_.get());
    started_ = server_->Start();
  }
  ~Member() { server_->Stop(); }

  Status started() const { return started_; }
  int raft_port() const { return raft_port_; }
  raft::Node& node() { return server_->parts().engine->node(); }
  Cluster& cluster() { return *server_->parts().cluster; }

 private:
  testing::TempDir dir_;
  const int raft_port_;
  std::unique_ptr<config::Config> config_;
  std::unique_ptr<server::Server> server_;
  Status started_;
};

// The other member's data may be older than this node's membership.
TEST(Membership, OneMemberCannotRetireAnother) {
  Member member;
  ASSERT_TRUE(member.started().ok()) << member.started().ToString();
  Cluster& cluster = member.cluster();
  for (const raft::NodeId by : {2, 2, 99}) {
    cluster.router().OnToldRemoved(by);
    EXPECT_FALSE(cluster.removed()) << "told by " << by;
  }
  raft::Membership without = member.node().membership();
  without.voters = {2, 3};
  std::erase_if(without.members, [](const raft::Member& known) { return known.id == 1; });
  ++without.index;
  cluster.router().OnService(2, kRemovedKind, Encode(without));
  EXPECT_FALSE(cluster.removed()) << "node 2 does not lead";
  cluster.router().OnPeerIdentity({.id = 2, .knows = member.node().disk_id()});
  cluster.router().OnToldRemoved(3);
  EXPECT_FALSE(cluster.removed()) << "node 2 has accepted it since";
  cluster.router().OnToldRemoved(2);
  EXPECT_TRUE(cluster.removed());
}

// The services behind the raft port are destroyed before the transport.
TEST(Membership, AFailedStartClosesTheRaftPort) {
  const Port taken(Port::Use::kListen);
  const Member member("[metrics]\nport = " + std::to_string(taken.number()) + "\n");
  EXPECT_FALSE(member.started().ok());
  EXPECT_FALSE(IsListening(member.raft_port()));
}

}  // namespace
}  // namespace kiwi::membership
