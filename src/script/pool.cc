#include "script/pool.h"

#include <memory>

#include "base/check.h"

namespace kiwi::script {
namespace {

// Never destroyed, because threads may still use it while the process exits.
struct Shared {
  Mutex mu;
  Interpreter interpreter;
};
Shared& SharedOne() {
  static Shared& shared = *new Shared;
  return shared;
}

thread_local std::unique_ptr<Interpreter> t_reader;

}  // namespace

Status ReserveApplyInterpreter() {
  if (SharedOne().interpreter.valid()) return {};
  return {StatusCode::kConfig,
          "cannot reserve 256 MB of address space for scripts; raise `ulimit -v`, or check "
          "vm.overcommit_memory"};
}

InterpreterLease::InterpreterLease(For purpose) KIWI_NO_THREAD_SAFETY_ANALYSIS : purpose_(purpose) {
  if (purpose == For::kApply) {
    // A node that cannot run a replicated script must stop, or it would diverge.
    KIWI_CHECK(SharedOne().interpreter.valid(), "ReserveApplyInterpreter has not succeeded");
    SharedOne().mu.Lock();
    interpreter_ = &SharedOne().interpreter;
    return;
  }
  if (t_reader == nullptr) t_reader = std::make_unique<Interpreter>();
  interpreter_ = t_reader.get();
}

InterpreterLease::~InterpreterLease() KIWI_NO_THREAD_SAFETY_ANALYSIS {
  if (purpose_ == For::kApply) SharedOne().mu.Unlock();
}

size_t InterpreterBytes() { return Interpreter::kFreshBytes; }

}  // namespace kiwi::script
