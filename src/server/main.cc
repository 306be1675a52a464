#include "server/program.h"

// Configures jemalloc. A background thread returns free pages to the system after a second, so that
// the process does not hold on to memory that a checkpoint needed only briefly. All threads share
// one arena, because they take turns running the applier; with separate arenas, one thread could
// not reuse the free memory in another thread's arena.
extern "C" {
extern const char* malloc_conf;
const char* malloc_conf = "narenas:1,background_thread:true,dirty_decay_ms:1000,muzzy_decay_ms:0";
}

int main(int argc, char** argv) { return kiwi::server::Main({argv + 1, argv + argc}); }
