#include "base/memory_usage.h"

#include <gtest/gtest.h>

#include <fstream>
#include <string>

#include "testing/temp_dir.h"

namespace kiwi::memory {
namespace {

class CgroupLimitTest : public ::testing::Test {
 protected:
  void Write(const std::string& name, const std::string& text) {
    testing::Touch(root_.Child(name));
    std::ofstream(root_.Child(name)) << text;
  }
  std::optional<uint64_t> Limit() const { return CgroupLimitBytes(root_.path()); }
  uint64_t Used() const { return ReadCgroupUsage(root_.path()).value().unreclaimable_bytes; }

 private:
  testing::TempDir root_;
};

TEST_F(CgroupLimitTest, NoFilesOrMaxMeanNoLimit) {
  EXPECT_EQ(Limit(), std::nullopt);
  Write("proc/self/cgroup", "0::/\n");
  Write("sys/fs/cgroup/memory.max", "max\n");
  EXPECT_EQ(Limit(), std::nullopt);
}

TEST_F(CgroupLimitTest, TheLowestLimitOfAllAncestorsCounts) {
  Write("proc/self/cgroup", "0::/system.slice/kiwi.service\n");
  Write("sys/fs/cgroup/system.slice/kiwi.service/memory.max", "3000\n");
  Write("sys/fs/cgroup/system.slice/memory.max", "2000\n");
  EXPECT_EQ(Limit(), 2000);
}

TEST_F(CgroupLimitTest, AContainerOfVersionOneSeesItsGroupAtTheMountPoint) {
  Write("proc/self/cgroup", "5:pids:/docker/a\n4:memory:/docker/a\n");
  Write("sys/fs/cgroup/memory/memory.limit_in_bytes", "1000\n");
  EXPECT_EQ(Limit(), 1000);
}

TEST_F(CgroupLimitTest, TheThrottlingLimitCounts) {
  Write("proc/self/cgroup", "0::/system.slice/kiwi.service\n");
  Write("sys/fs/cgroup/system.slice/kiwi.service/memory.max", "3000\n");
  Write("sys/fs/cgroup/system.slice/kiwi.service/memory.high", "max\n");
  EXPECT_EQ(Limit(), 3000);
  Write("sys/fs/cgroup/system.slice/memory.high", "2000\n");
  EXPECT_EQ(Limit(), 2000);
}

TEST_F(CgroupLimitTest, VersionOneReportsTheLimitOfAHiddenAncestor) {
  Write("proc/self/cgroup", "4:memory:/task/container\n");
  Write("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n");
  Write("sys/fs/cgroup/memory/memory.stat", "hierarchical_memory_limit 1000\ntotal_rss 40\n");
  EXPECT_EQ(Limit(), 1000);
  EXPECT_EQ(Used(), 40);
}

TEST_F(CgroupLimitTest, UsageIsThatOfTheLimitingGroupWithoutItsPageCache) {
  Write("proc/self/cgroup", "0::/pod/kiwi\n");
  Write("sys/fs/cgroup/pod/kiwi/memory.stat", "anon 1\n");
  Write("sys/fs/cgroup/pod/memory.max", "2000\n");
  Write("sys/fs/cgroup/pod/memory.stat", "anon 100\nfile 900\nsock 20\nshmem 3\n");
  EXPECT_EQ(Used(), 123);
  Write("sys/fs/cgroup/pod/memory.stat", "shmem 1\ntotal_cache 900\ntotal_rss 40\ntotal_shmem 5\n");
  EXPECT_EQ(Used(), 45);
}

}  // namespace
}  // namespace kiwi::memory
