#include <gtest/gtest.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sys/prctl.h>
#include <sys/syscall.h>

#include <cstddef>
#include <deque>
#include <iterator>
#include <string>
#include <thread>
#include <vector>

#include "net/connection.h"
#include "net/loop.h"
#include "net_test_util.h"

namespace kiwi::net {
namespace {

constexpr int kNoSystemCall = -1;

// Makes a system call fail on this thread and on the threads that it starts, as a container does.
void ForbidSystemCall(int number) {
  sock_filter code[] = {BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(seccomp_data, nr)),
                        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, static_cast<uint32_t>(number), 0, 1),
                        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EPERM),
                        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW)};
  const sock_fprog program{std::size(code), code};
  ASSERT_EQ(prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), 0);
  ASSERT_EQ(prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program), 0);
}

// The parameter is the system call that the kernel refuses.
class ManySockets : public ::testing::TestWithParam<int> {
 protected:
  static constexpr size_t kClients = 100;  // More than one batch.

  struct Handler : LineEcho {
    void OnInput(Connection& connection) override {
      order->push_back(this);
      if (victim != nullptr) victim->Close({StatusCode::kAborted, "killed"});
      LineEcho::OnInput(connection);
    }
    std::vector<const Handler*>* order = nullptr;
    Connection* own = nullptr;
    Connection* victim = nullptr;
  };

  void SetUp() override {
    std::thread([this] {
      if (GetParam() != kNoSystemCall) ForbidSystemCall(GetParam());
      ASSERT_TRUE(loop_.Start().ok());
    }).join();
    OnLoop(loop_, [this] {
      for (Handler& handler : handlers_) {
        auto [client, fd] = MakePair();
        clients_.push_back(std::move(client));
        handler.order = &order_;
        handler.own = AdoptDescriptor(loop_, fd);
        handler.own->SetHandler(&handler);
      }
    });
    // The sockets join the poll set at the next poll.
    ASSERT_TRUE(clients_[0].Send("\n"));
    ASSERT_EQ(clients_[0].Receive(1), "\n");
  }

  void TearDown() override {
    loop_.Stop();
    if (GetParam() == kNoSystemCall) {
      EXPECT_GE(loop_.stats().batched, kClients);
    } else {
      EXPECT_EQ(loop_.stats().batched, 0u);
    }
  }

  static std::string Line(size_t client, size_t padding = 0) {
    return std::to_string(client) + std::string(padding, static_cast<char>('a' + client % 26)) +
           "\n";
  }

  std::vector<const Handler*> order_;
  std::deque<Handler> handlers_{kClients};
  std::vector<Client> clients_;
  Loop loop_{{}};
};

TEST_P(ManySockets, InputOfAnySizeArrivesWholeAndInOrder) {
  OnLoop(loop_, [this] {
    order_.clear();
    for (size_t i = kClients; i-- > 0;) {
      handlers_[i].inputs = 0;
      ASSERT_TRUE(clients_[i].Send(Line(i, i % 2 == 0 ? 0 : 100 * i)));
    }
  });
  for (size_t i = 0; i < kClients; ++i) {
    const std::string line = Line(i, i % 2 == 0 ? 0 : 100 * i);
    ASSERT_EQ(clients_[i].Receive(line.size()), line);
    EXPECT_EQ(handlers_[i].inputs, 1) << i;
  }
  // The first client was polled last, and epoll keeps its place.
  OnLoop(loop_, [this] {
    std::erase(order_, &handlers_[0]);
    ASSERT_EQ(order_.size(), kClients - 1);
    for (size_t i = 0; i < order_.size(); ++i) EXPECT_EQ(order_[i], &handlers_[kClients - 1 - i]);
  });
}

TEST_P(ManySockets, FullSocketsLoseAndReorderNothing) {
  const auto text = [](size_t client) {
    std::string all;
    for (size_t n = 0; n < 10'000; ++n) all += std::to_string(client * n) + ",";
    return all;
  };
  OnLoop(loop_, [&] {
    for (size_t i = 0; i < kClients; ++i) {
      const int bytes = 4096;
      ASSERT_EQ(setsockopt(handlers_[i].own->fd(), SOL_SOCKET, SO_SNDBUF, &bytes, sizeof bytes), 0);
      handlers_[i].own->Write(text(i));
      ASSERT_TRUE(clients_[i].Send(Line(i)));
    }
  });
  for (size_t i = 0; i < kClients; ++i) {
    const std::string expected = text(i) + Line(i);
    ASSERT_EQ(clients_[i].Receive(expected.size()), expected) << i;
  }
}

TEST_P(ManySockets, ConnectionsThatCloseWithinATurnHarmNoOthers) {
  OnLoop(loop_, [this] {
    for (size_t i = 0; i < kClients; i += 4) {
      handlers_[i].victim = handlers_[i + 1].own;
      for (const size_t j : {i, i + 1, i + 2}) ASSERT_TRUE(clients_[j].Send(Line(j)));
      clients_[i + 2].Close();  // Its reply meets a broken pipe.
      clients_[i + 3].Close();
    }
  });
  for (size_t i = 0; i < kClients; i += 4) {
    ASSERT_EQ(clients_[i].Receive(Line(i).size()), Line(i));
    for (const size_t j : {i + 1, i + 2, i + 3})
      ASSERT_TRUE(Eventually([&] { return handlers_[j].closed == 1; })) << j;
    EXPECT_EQ(handlers_[i + 1].inputs, 0);
    EXPECT_EQ(handlers_[i + 2].inputs, 1);
  }
}

INSTANTIATE_TEST_SUITE_P(Refusing, ManySockets,
                         ::testing::Values(kNoSystemCall, SYS_io_setup, SYS_io_submit,
                                           SYS_io_getevents));

}  // namespace
}  // namespace kiwi::net
