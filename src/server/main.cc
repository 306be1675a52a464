#include "server/program.h"

// Configures jemalloc. A background thread returns free pages to the system after a second, so that
// the process does not keep the memory that a checkpoint needed briefly. All threads share one
// arena: they take turns as the applier, and with separate arenas, one thread could not reuse
// memory that belongs to another's arena.
extern "C" {
extern const char* malloc_conf;
const char* malloc_conf = "narenas:1,background_thread:true,dirty_decay_ms:1000,muzzy_decay_ms:0";
}

int main(int argc, char** argv) { return kiwi::server::Main({argv + 1, argv + argc}); }
