#include "ctl/output.h"

#include <gtest/gtest.h>

#include <nlohmann/json.hpp>

namespace kiwi::ctl {
namespace {

using client::Value;

TEST(JsonOfMap, KeepsOrderAndTypes) {
  const Value member{.list = true, .items = {{.text = "lag"}, {.integer = true, .text = "-1"}}};
  const Value members{.list = true, .items = {member}};
  const Value status{.list = true,
                     .items = {{.text = "snapshots"},
                               {.list = true},
                               {.text = "members"},
                               members,
                               {.text = "id"},
                               {.text = "17"}}};
  EXPECT_EQ(JsonText(JsonOfMap(status)), R"({"snapshots":[],"members":[{"lag":-1}],"id":"17"})");
}

TEST(JsonOfMap, ReplacesInvalidUtf8) {
  const Value map{.list = true, .items = {{.text = "\xff"}, {.text = "a\xe2\x82"}}};
  EXPECT_EQ(JsonText(JsonOfMap(map)), "{\"\ufffd\":\"a\ufffd\"}");
}

}  // namespace
}  // namespace kiwi::ctl
