#include "base/cgroup.h"

#include <gtest/gtest.h>

#include <fstream>
#include <optional>
#include <string>

#include "testing/temp_dir.h"

namespace kiwi {
namespace {

class CgroupQuotaTest : public ::testing::Test {
 protected:
  void Write(const std::string& name, const std::string& text) {
    testing::Touch(root_.Child(name));
    std::ofstream(root_.Child(name)) << text;
  }
  std::optional<unsigned> Cores() const { return CgroupQuotaCores(root_.path()); }

 private:
  testing::TempDir root_;
};

TEST_F(CgroupQuotaTest, RoundsUpTheLowestQuotaOfAllAncestors) {
  Write("proc/self/cgroup", "0::/pod/kiwi\n");
  Write("sys/fs/cgroup/pod/kiwi/cpu.max", "max 100000\n");
  EXPECT_EQ(Cores(), std::nullopt);
  Write("sys/fs/cgroup/pod/kiwi/cpu.max", "400000 100000\n");
  EXPECT_EQ(Cores(), 4U);
  Write("sys/fs/cgroup/pod/cpu.max", "125000 50000\n");
  EXPECT_EQ(Cores(), 3U);
}

TEST_F(CgroupQuotaTest, ReadsVersionOneWithJoinedControllers) {
  Write("proc/self/cgroup", "3:cpuset:/other\n2:cpu,cpuacct:/docker/a\n");
  Write("sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000\n");
  Write("sys/fs/cgroup/cpu/cpu.cfs_quota_us", "-1\n");
  EXPECT_EQ(Cores(), std::nullopt);
  Write("sys/fs/cgroup/cpu/cpu.cfs_quota_us", "10000\n");
  EXPECT_EQ(Cores(), 1U);
}

}  // namespace
}  // namespace kiwi
