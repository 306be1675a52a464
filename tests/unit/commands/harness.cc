#include "unit/commands/harness.h"

#include <cstdlib>

#include "base/split_args.h"
#include "commands/core/blocking.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/handler_call.h"
#include "net/resp/reply_writer.h"
#include "net/resp/request_parser.h"

namespace kiwi::commands {
namespace {

std::string_view TakeLine(std::string_view* resp) {
  const size_t end = resp->find("\r\n");
  EXPECT_NE(end, std::string_view::npos) << "a reply that is cut short";
  const std::string_view line = resp->substr(0, end);
  resp->remove_prefix(std::min(resp->size(), line.size() + 2));
  return line;
}

std::string RenderMany(std::string_view* resp, long n, bool pairs) {
  std::string text = pairs ? "{" : "[";
  for (long i = 0; i < n; ++i) {
    if (i > 0) text += ", ";
    text += Render(resp);
    if (pairs) text += ": " + Render(resp);
  }
  return text + (pairs ? "}" : "]");
}

}  // namespace

std::string Render(std::string_view* resp) {
  const std::string_view line = TakeLine(resp);
  if (line.empty()) return "(nothing)";
  const std::string deferred(line.substr(1));
  const long n = std::strtol(deferred.c_str(), nullptr, 10);
  switch (line[0]) {
    case '+':
    case ':':
      return deferred;
    case '-':
      return "-" + deferred;
    case '_':
      return "nil";
    case '$': {
      if (n < 0) return "nil";
      const std::string bytes(resp->substr(0, static_cast<size_t>(n)));
      resp->remove_prefix(static_cast<size_t>(n) + 2);
      return "\"" + bytes + "\"";
    }
    case '*':
      return n < 0 ? "nil" : RenderMany(resp, n, false);
    case '%':
      return RenderMany(resp, n, true);
    default:
      ADD_FAILURE() << "unexpected reply " << line;
      return "?";
  }
}

std::string CommandTest::Raw(const std::vector<std::string>& words) {
  const std::vector<std::string_view> args(words.begin(), words.end());
  std::string out;
  resp::ReplyWriter reply(&out, resp_version_);
  const CommandTable& table = CommandTable::Get();
  const Command* command = table.Find(args);
  if (command == nullptr) {
    reply.Error(CommandTable::UnknownCommandError(args));
    return out;
  }
  if (!CommandTable::ArityOk(*command, args.size())) {
    reply.Error(CommandTable::ArityError(*command));
    return out;
  }
  const bool writes = command->Is(kWrite);
  DeferredReply deferred(MayBlock::kYes);
  {
    const keyspace::StripeLock lock(
        keyspace_, CommandTable::Stripes(*command, args),
        writes ? keyspace::LockMode::kExclusive : keyspace::LockMode::kShared);
    const keyspace::AccessContext access{.now_ms = now_ms_,
                                         .unix_offset_ms = unix_offset_ms_,
                                         .log_index = writes ? ++log_index_ : 0};
    std::string no_op_reply;
    const bool is_idle = AnswersNoOp(*command, args, access, &no_op_reply);
    const uint64_t changes = keyspace_.changes();
    CallHandler(keyspace_, *command,
                {.args = args,
                 .db = db_,
                 .access = access,
                 .seed = ++seed_,
                 .deferred = in_steps_ ? &deferred : nullptr},
                reply);
    if (is_idle) {
      EXPECT_EQ(out, no_op_reply) << args[0];
      EXPECT_EQ(keyspace_.changes(), changes) << args[0] << " was answered without the log";
    }
  }
  left_ += deferred.pending();
  // Produce the deferred parts in portions, as for a client that reads slowly.
  constexpr size_t kPortion = 1000;
  std::string sent;
  do {
    EXPECT_TRUE(deferred.Run(&out, kPortion));
    sent += std::exchange(out, {});
  } while (deferred.pending());
  return sent;
}

bool CommandTest::AnswersNoOp(const Command& command, Args args,
                              const keyspace::AccessContext& access, std::string* out) {
  const NoOp& no_op = command.spec->no_op;
  if (no_op.answer == nullptr || (no_op.possible != nullptr && !no_op.possible(args))) return false;
  resp::ReplyWriter reply(out, resp_version_);
  return AnswerNoOp(keyspace_, command, {.args = args, .db = db_, .access = access}, reply);
}

std::string CommandTest::RunArgs(const std::vector<std::string>& args) {
  const std::string out = Raw(args);
  std::string_view resp = out;
  std::string text = Render(&resp);
  EXPECT_TRUE(resp.empty()) << args[0] << " wrote more than one reply: " << out;
  return text;
}

std::string CommandTest::Run(std::string_view line) {
  std::vector<std::string> args;
  EXPECT_TRUE(SplitArgs(line, &args)) << line;
  return RunArgs(args);
}

std::string CommandTest::Bulk(std::string_view line) {
  const std::string text = Run(line);
  EXPECT_TRUE(text.size() >= 2 && text.front() == '"') << text;
  return text.substr(1, text.size() - 2);
}

bool CommandTest::Ready(const std::vector<std::string_view>& args) {
  const keyspace::Db db(keyspace_, db_, {.now_ms = now_ms_});
  return CommandTable::Get().Find(args)->spec->blocking->ready(args, db);
}

}  // namespace kiwi::commands
