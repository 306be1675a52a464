// Tests who can call whom, and which callee gets a call.
#include "raft/transport/calls.h"

#include <future>
#include <vector>

#include "unit/raft/transport/transport_test_util.h"

namespace kiwi::raft {
namespace {

class Echo final : public Callee {
 public:
  explicit Echo(std::string name) : name_(std::move(name)) {}
  void OnCall(std::string_view head, std::string body, Reply reply) override {
    reply({std::string(head) + body, name_});
  }

 private:
  const std::string name_;
};

CallReply Call(Transport& from, const TestNode& to, CallService service, NodeId peer = kNoNode) {
  const auto done = std::make_shared<std::promise<CallReply>>();
  from.calls().Call({.host = "127.0.0.1",
                     .port = to.options.port,
                     .head = "head ",
                     .body = std::make_shared<const std::string>("body"),
                     .timeout = std::chrono::seconds(30),
                     .service = service,
                     .peer = peer},
                    [done](CallReply reply) { done->set_value(std::move(reply)); });
  return done->get_future().get();
}

class CallsTest : public ::testing::Test {
 protected:
  CallsTest() {
    node_.transport->calls().SetCallee(CallService::kIdentity, &identity_);
    EXPECT_TRUE(tool_.Start().ok());
  }
  static TransportOptions Unbound() {
    TransportOptions options;
    options.bind.clear();
    AllowSlowLink(options);
    return options;
  }
  // A busy machine needs seconds to build a large reply.
  static void AllowSlowLink(TransportOptions& options) { options.link_timeout_ms = 600'000; }

  Echo identity_{"identity"};
  Echo shards_{"shards"};
  TestNode node_{1};
  Transport tool_{Unbound(), nullptr};
};

TEST_F(CallsTest, ToolReachesEachServiceOfAnUninitializedNode) {
  node_.transport->calls().SetCallee(CallService::kShards, &shards_);
  node_.Start(/*cluster=*/0);
  const CallReply outcome = Call(tool_, node_, CallService::kIdentity);
  ASSERT_TRUE(outcome.body.ok());
  EXPECT_EQ(outcome.head, "identity");
  EXPECT_EQ(*outcome.body, "head body");
  EXPECT_EQ(Call(tool_, node_, CallService::kShards).head, "shards");
}

TEST_F(CallsTest, ServiceWithoutCalleeIsRefused) {
  node_.Start();
  const CallReply outcome = Call(tool_, node_, CallService::kShards);
  EXPECT_EQ(outcome.body.status().code(), StatusCode::kConfig);
  EXPECT_TRUE(Call(tool_, node_, CallService::kIdentity).body.ok());
}

TEST_F(CallsTest, FullBulkLaneDropsOnlyLargeReplies) {
  static constexpr size_t kSizes[] = {96 << 20, 1 << 20, 10};
  // Answers all calls at once, so that the first reply is still unsent when the others follow.
  struct Burst final : Callee {
    void OnCall(std::string_view, std::string, Reply reply) override {
      replies.push_back(std::move(reply));
      if (replies.size() < std::size(kSizes)) return;
      for (size_t i = 0; i < replies.size(); ++i) replies[i]({std::string(kSizes[i], 'x')});
    }
    std::vector<Reply> replies;
  };
  Burst burst;
  TestNode node(2, AllowSlowLink);
  node.transport->calls().SetCallee(CallService::kShards, &burst);
  node.Start();
  std::vector<std::future<StatusCode>> codes;
  while (codes.size() < std::size(kSizes)) {
    const auto done = std::make_shared<std::promise<StatusCode>>();
    codes.push_back(done->get_future());
    tool_.calls().Call(
        {.host = "127.0.0.1",
         .port = node.options.port,
         .body = std::make_shared<const std::string>(),
         .bulk = true,
         .timeout = std::chrono::seconds(30)},
        [done](const CallReply& reply) { done->set_value(reply.body.status().code()); });
  }
  EXPECT_EQ(codes[0].get(), StatusCode::kOk);
  EXPECT_EQ(codes[1].get(), StatusCode::kUnknownOutcome);
  EXPECT_EQ(codes[2].get(), StatusCode::kOk);
}

TEST_F(CallsTest, CallerNeedsTheSecret) {
  node_.Start();
  TestNode outsider(9, [](TransportOptions& o) { o.secrets = {"wrong"}; });
  outsider.Start();
  const CallReply outcome = Call(*outsider.transport, node_, CallService::kIdentity);
  EXPECT_EQ(outcome.body.status().code(), StatusCode::kConfig);
}

TEST_F(CallsTest, PartitionOnEitherSideCutsCalls) {
  node_.Start();
  TestNode member(2);
  member.Start();
  for (TestNode* const told : {&node_, &member}) {
    const uint64_t rule =
        told->faults.Inject({.from = 1, .to = 2, .kind = fault::LinkFaultKind::kPartition});
    EXPECT_EQ(Call(*member.transport, node_, CallService::kIdentity, 1).body.status().code(),
              StatusCode::kNetwork);
    EXPECT_TRUE(Call(tool_, node_, CallService::kIdentity).body.ok());
    told->faults.Clear(rule);
    EXPECT_TRUE(Call(*member.transport, node_, CallService::kIdentity, 1).body.ok());
  }
}

}  // namespace
}  // namespace kiwi::raft
