// The main() of all unit tests. Unlike GoogleTest's own, it fails if a filter selects no test.
#include <gmock/gmock.h>

#include <cstdio>

int main(int argc, char** argv) {
  testing::InitGoogleMock(&argc, argv);
  const int result = RUN_ALL_TESTS();
  if (testing::UnitTest::GetInstance()->test_to_run_count() == 0) {
    std::fputs("No test was selected.\n", stderr);
    return 1;
  }
  return result;
}
