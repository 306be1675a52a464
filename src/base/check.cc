#include "base/check.h"

#include <cstdio>
#include <cstdlib>
#include <exception>

namespace kiwi {

void CheckFailed(const char* file, int line, const char* expr, const char* message) {
  std::fprintf(stderr, "%s:%d: check failed: %s: %s\n", file, line, expr, message);
  std::fflush(stderr);
  std::abort();
}

void ReportUncaughtException() {
  const char* what = "unknown";
  try {
    if (const std::exception_ptr current = std::current_exception())
      std::rethrow_exception(current);
  } catch (const std::exception& e) {
    what = e.what();
  } catch (...) {  // NOLINT(bugprone-empty-catch)
  }
  std::fprintf(stderr, "terminate called: %s\n", what);
  std::abort();
}

}  // namespace kiwi
