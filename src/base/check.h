// Assertions for programmer errors, and for states in which continuing could lose data.
#pragma once

namespace kiwi {

// Prints "file:line: check failed: <expr>: <message>" to standard error and aborts.
[[noreturn]] void CheckFailed(const char* file, int line, const char* expr, const char* message);

// A handler for std::set_terminate. Unlike the default one, it reports the exception with a single
// write, so that the log lines of other threads cannot split the report.
[[noreturn]] void ReportUncaughtException();

}  // namespace kiwi

// Active in all builds. Use it where continuing could lose or corrupt data.
#define KIWI_CHECK(cond, message)                              \
  do {                                                         \
    if (!(cond)) [[unlikely]]                                  \
      ::kiwi::CheckFailed(__FILE__, __LINE__, #cond, message); \
  } while (false)

// Debug builds only: use on hot paths.
#ifdef NDEBUG
#define KIWI_DCHECK(cond, message) \
  do {                             \
    if (false) (void)(cond);       \
  } while (false)
#else
#define KIWI_DCHECK(cond, message) KIWI_CHECK(cond, message)
#endif
