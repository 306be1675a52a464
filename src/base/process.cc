#include "base/process.h"

#include <malloc.h>

#include <algorithm>
#include <cstddef>
#include <cstdlib>
#include <cstring>

// Null unless jemalloc is linked in. Sanitizer builds bring their own allocator.
extern "C" [[gnu::weak]] int mallctl(const char* name, void* old, size_t* old_length, void* fresh,
                                     size_t fresh_length);

namespace kiwi {

// --- memory ---

void ReleaseFreeMemory() {
  if (mallctl == nullptr) {
    malloc_trim(0);
    return;
  }
  mallctl("arena.4096.purge", nullptr, nullptr, nullptr, 0);  // 4096 is MALLCTL_ARENAS_ALL.
}

void ReleaseThreadCache() {
  if (mallctl != nullptr) mallctl("thread.tcache.flush", nullptr, nullptr, nullptr, 0);
}

// --- the process list ---

void OverwriteArguments(std::span<char*> argv, std::span<const std::string> shown) {
  for (size_t i = 0; i < std::min(argv.size(), shown.size()); ++i) {
    const size_t size = std::strlen(argv[i]);
    std::fill_n(argv[i], size, '\0');
    shown[i].copy(argv[i], size);
  }
}

std::string ReadSecretVariable(const std::string& name) {
  char* const original = std::getenv(name.c_str());
  if (original == nullptr) return {};
  std::string value = original;
  // Wipe the original value, because /proc shows the memory that held the environment at exec().
  // setenv() first copies the value elsewhere, so getenv() keeps working. On a repeated call for
  // the same variable, setenv() reuses that copy, which must not be wiped.
  if (setenv(name.c_str(), value.c_str(), 1) == 0 && std::getenv(name.c_str()) != original) {
    std::fill_n(original, value.size(), '\0');
  }
  return value;
}

}  // namespace kiwi
