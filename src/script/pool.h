#pragma once

#include "base/mutex.h"
#include "base/status.h"
#include "script/interpreter.h"

namespace kiwi::script {

// Creates the interpreter that all applied calls share. Call it before applying anything. Fails if
// there is no address space for it.
Status ReserveApplyInterpreter();

class InterpreterLease {
 public:
  enum class For : uint8_t { kRead, kApply };
  explicit InterpreterLease(For purpose);
  ~InterpreterLease();
  InterpreterLease(const InterpreterLease&) = delete;
  InterpreterLease& operator=(const InterpreterLease&) = delete;

  Interpreter& operator*() const { return *interpreter_; }
  Interpreter* operator->() const { return interpreter_; }

 private:
  const For purpose_;
  Interpreter* interpreter_ = nullptr;
};

// Returns the approximate memory of one interpreter (used_memory_lua).
size_t InterpreterBytes();

}  // namespace kiwi::script
