#include "server/settings/cluster_settings.h"

#include <gtest/gtest.h>

#include "config/config.h"
#include "server/settings/settings.h"

namespace kiwi::server {
namespace {

// Nodes with several initial members begin with the keyspace's defaults, others with the configuration's.
TEST(ClusterSettings, HaveOneDefault) {
  const keyspace::KeyspaceOptions configured = MakeServerOptions(config::Config()).settings;
  for (const keyspace::Setting& setting : keyspace::kSettings) {
    EXPECT_EQ(configured.*setting.value, keyspace::KeyspaceOptions().*setting.value)
        << setting.name;
  }
}

}  // namespace
}  // namespace kiwi::server
