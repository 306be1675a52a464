#include <gtest/gtest.h>

#include <string>

#include "base/trace.h"

namespace kiwi {
namespace {

TEST(TraceParent, IsReadAndWritten) {
  const std::string text = "00-0af7651916cd43dd8448eb211c80319c-00f067aa0ba902b7-01";
  const SpanContext context = ParseTraceParent(text).value_or(SpanContext());
  EXPECT_EQ(context.trace_high, 0x0af7651916cd43ddU);
  EXPECT_EQ(context.trace_low, 0x8448eb211c80319cU);
  EXPECT_EQ(context.span, 0x00f067aa0ba902b7U);
  EXPECT_EQ(FormatTraceParent(context), text);
  EXPECT_FALSE(ParseTraceParent(text.substr(0, 53) + "02").value_or(SpanContext()).sampled);
  EXPECT_TRUE(ParseTraceParent("01" + text.substr(2) + "-more"));
}

TEST(TraceParent, RejectsInvalidHeaders) {
  for (const char* text : {"", "order-17", "00-0af7651916cd43dd8448eb211c80319c-00f067aa0ba902b7-0",
                           "00-0af7651916cd43dd8448eb211c80319c-00f067aa0ba902b7-01-more",
                           "01-0af7651916cd43dd8448eb211c80319c-00f067aa0ba902b7-011",
                           "ff-0af7651916cd43dd8448eb211c80319c-00f067aa0ba902b7-01",
                           "00-0AF7651916CD43DD8448EB211C80319C-00f067aa0ba902b7-01",
                           "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
                           "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01"}) {
    EXPECT_FALSE(ParseTraceParent(text)) << text;
  }
}

TEST(SpanQueue, DropsNewSpansWhenFull) {
  SpanQueue queue;
  for (size_t i = 0; i < SpanQueue::kSpansMax + 3; ++i) {
    queue.Add(Span::ChildOf({}, std::to_string(i), 0));
  }
  EXPECT_EQ(queue.dropped(), 3U);
  EXPECT_EQ(queue.Take(2).back().name, "1");
  EXPECT_EQ(queue.size(), SpanQueue::kSpansMax - 2);
}

}  // namespace
}  // namespace kiwi
