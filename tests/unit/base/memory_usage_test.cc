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

}  // namespace
}  // namespace kiwi::memory
