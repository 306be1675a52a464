#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <vector>

#include "raft/node/entry_codec.h"
#include "raft/node/entry_trace.h"

namespace kiwi::raft {
namespace {

class EntrySpansTest : public ::testing::Test {
 protected:
  EntrySpansTest() { queue_.SetEnabled(true); }

  void Append(LogIndex index, Term term) {
    const std::string id = FormatTraceParent({.trace_low = 1, .span = 2});
    auto bytes = std::make_shared<std::string>();
    AppendEnvelope({.traces = {{.node = 1, .id = id}, {.node = 1, .id = "order-17"}}}, bytes.get());
    spans_.OnAppended({.term = term, .index = index, .data = bytes}, /*leads=*/true);
  }

  SpanQueue queue_;
  EntrySpans spans_{&queue_};
};

TEST_F(EntrySpansTest, ReplacedEntryEndsAsFailed) {
  Append(5, 1);
  Append(5, 2);
  Append(6, 2);
  spans_.OnApplied(5, 2);
  const std::vector<Span> ended = queue_.Take(10);
  ASSERT_EQ(ended.size(), 2U);
  EXPECT_EQ(ended[0].error_type, "entry_replaced");
  EXPECT_EQ(ended[1].error_type, "");
  EXPECT_NE(ended[0].context.span, ended[1].context.span);
}

TEST_F(EntrySpansTest, OpenSpansAreBounded) {
  for (LogIndex index = 1; index <= EntrySpans::kOpenMax + 2; ++index) Append(index, 1);
  EXPECT_EQ(queue_.dropped(), 2U);
}

}  // namespace
}  // namespace kiwi::raft
