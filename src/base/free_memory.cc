#include "base/free_memory.h"

#include <malloc.h>

#include <cstddef>

// Null unless jemalloc is linked in. Sanitizer builds bring their own allocator.
extern "C" [[gnu::weak]] int mallctl(const char* name, void* old, size_t* old_length, void* fresh,
                                     size_t fresh_length);

namespace kiwi {

void ReleaseFreeMemory() {
  if (mallctl == nullptr) {
    malloc_trim(0);
    return;
  }
  mallctl("arena.4096.purge", nullptr, nullptr, nullptr, 0);  // 4096 is MALLCTL_ARENAS_ALL.
}

}  // namespace kiwi
