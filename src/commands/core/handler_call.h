// The only place that calls command handlers. The applier, the batch runner and scripts all go
// through it.
#pragma once

#include <cstdint>

#include "commands/core/command.h"
#include "keyspace/keyspace.h"
#include "net/resp/reply_writer.h"

namespace kiwi::commands {

// Returns true if database `index` exists. A log entry may refer to a database that has since been
// dropped.
bool HasDatabase(const keyspace::Keyspace& keyspace, uint64_t index);

// Returns the stripes that a script or transaction must hold to call the command. A server command,
// such as INFO, needs all of them, because it may look at any key.
keyspace::StripeSet StripesInUnit(const Command& command, Args args);

// Locks the stripes of the next command of a script or transaction, if the caller has a GrowingLock
// or a YieldingRead. That invalidates all pointers into the keyspace.
void LockNextCall(const keyspace::AccessContext& access, const Command& command, Args args);

// The inputs of one call of a handler. Fields without a comment mean the same as in Context.
struct HandlerCall {
  Args args;
  int64_t db = 0;
  // Comes from the log entry when the applier makes the call.
  const keyspace::AccessContext& access;
  uint64_t seed = 0;
  uint64_t client_id = 0;  // The local client that caused the changes, or 0.
  // Null when the command is applied from the log. Only such a call may change keys.
  SessionView* session = nullptr;
  ServerView* server = nullptr;
  DeferredReply* deferred = nullptr;
  ScriptRun* script = nullptr;
  Budget* budget = nullptr;
  DetachedCall* detached = nullptr;
};

// Runs the command's handler. Replies with an error instead if the call exceeds its budget or uses
// a slot that this shard does not serve. The caller must hold the locks of the command's stripes,
// in exclusive mode for a write, unless the call is detached.
void CallHandler(keyspace::Keyspace& keyspace, const Command& command, const HandlerCall& call,
                 resp::ReplyWriter& reply);

// Tries to answer a write that would change nothing, by calling the command's NoOp::answer (which
// must not be null). Returns true if a reply was written, in which case the write need not be
// logged. The caller must hold the locks of the command's stripes, in shared or exclusive mode.
bool AnswerNoOp(keyspace::Keyspace& keyspace, const Command& command, const HandlerCall& call,
                resp::ReplyWriter& reply);

}  // namespace kiwi::commands
