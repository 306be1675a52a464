// The only place that calls handlers. The applier, the batch runner and scripts all go through it.
#pragma once

#include <cstdint>

#include "commands/core/command.h"
#include "keyspace/keyspace.h"
#include "net/resp/reply_writer.h"

namespace kiwi::commands {

// Returns true if the database exists. A log entry may name one that no longer does.
bool HasDatabase(const keyspace::Keyspace& keyspace, uint64_t index);

// The inputs of one call of a handler. Fields without a comment mean the same as in Context.
struct HandlerCall {
  Args args;
  int64_t db = 0;
  const keyspace::AccessContext& access;  // From the log entry, if the command is applied.
  uint64_t seed = 0;
  uint64_t client_id = 0;          // The local client that caused the changes, or 0.
  SessionView* session = nullptr;  // Null for a command from the log, which may change keys.
  ServerView* server = nullptr;
  DeferredReply* deferred = nullptr;
  ScriptRun* script = nullptr;
  Budget* budget = nullptr;
};

// Runs the command's handler. Replies with an error instead if the call exceeds its budget or uses
// a slot that this shard does not serve. The caller holds the command's stripes, exclusively if it
// writes.
void CallHandler(keyspace::Keyspace& keyspace, const Command& command, const HandlerCall& call,
                 resp::ReplyWriter& reply);

// Calls the command's NoOp::answer, which must not be null. Returns true if that has replied, so
// that the write need not be logged. The caller holds the command's stripes, at least in shared
// mode.
bool AnswerNoOp(keyspace::Keyspace& keyspace, const Command& command, const HandlerCall& call,
                resp::ReplyWriter& reply);

}  // namespace kiwi::commands
