#include "commands/core/handler_call.h"

#include "commands/core/args.h"
#include "keyspace/change.h"

namespace kiwi::commands {

namespace {

Context ContextOf(keyspace::Keyspace& keyspace, keyspace::Db& db, const HandlerCall& call,
                  protocol::ReplyWriter& reply) {
  return {.args = call.args,
          .db = db,
          .keyspace = keyspace,
          .reply = reply,
          .seed = call.seed,
          .session = call.session,
          .server = call.server,
          .deferred = call.deferred,
          .script = call.script};
}

}  // namespace

bool HasDatabase(const keyspace::Keyspace& keyspace, uint64_t index) {
  return index < static_cast<uint64_t>(keyspace.databases());
}

void CallHandler(keyspace::Keyspace& keyspace, const Command& command, const HandlerCall& call,
                 protocol::ReplyWriter& reply) {
  if (!HasDatabase(keyspace, static_cast<uint64_t>(call.db))) [[unlikely]]
    return reply.Error(kDbOutOfRange);
  const int index = static_cast<int>(call.db);
  const auto run = [&](keyspace::Db& db) {
    Context context = ContextOf(keyspace, db, call, reply);
    command.spec->handler(context);
  };
  if (call.session != nullptr) {
    keyspace::Db db(keyspace, index, call.access);
    return run(db);
  }
  keyspace::CommandCall scope(
      keyspace, index, call.access,
      {.command = command.full_name, .client_id = call.client_id, .args = call.args});
  run(scope.db());
}

bool AnswerNoOp(keyspace::Keyspace& keyspace, const Command& command, const HandlerCall& call,
                protocol::ReplyWriter& reply) {
  if (!HasDatabase(keyspace, static_cast<uint64_t>(call.db))) return false;
  keyspace::Db db(keyspace, static_cast<int>(call.db), call.access);
  Context context = ContextOf(keyspace, db, call, reply);
  return command.spec->no_op.answer(context);
}

}  // namespace kiwi::commands
