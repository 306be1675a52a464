#include "engine/upload_commands.h"

#include <vector>

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/handler_call.h"
#include "commands/core/spec.h"
#include "engine/command_kind.h"
#include "keyspace/change.h"
#include "keyspace/uploads.h"

namespace kiwi::commands {
namespace {

using keyspace::Uploads;

constexpr int kArgsPerPiece = 4;

// Replies with the number of bytes that the last piece's upload holds.
void AddPieces(Context& ctx) {
  if (ctx.args.size() % kArgsPerPiece != 1) return ctx.reply.Error(kSyntaxError);
  uint64_t held = 0;
  for (Args rest = ctx.args.subspan(1); !rest.empty(); rest = rest.subspan(kArgsPerPiece)) {
    Uploads::Piece piece{.id = rest[0], .bytes = rest[3]};
    if (!ParseUint64(rest[1], &piece.size) || !ParseUint64(rest[2], &piece.offset))
      return ctx.reply.Error(kNotInteger);
    held = ctx.keyspace.uploads().Append(piece, ctx.now_ms());
  }
  ctx.reply.Integer(static_cast<int64_t>(held));
}

void DropUpload(Context& ctx) { ctx.reply.Integer(ctx.keyspace.uploads().Drop(ctx.args[1])); }

// The parsed arguments of _with-uploads.
struct UploadedCall {
  size_t uploads = 0;
  Args args;  // The inner command's arguments.
  const Command* command = nullptr;

  static constexpr size_t kFirst = 2;
  size_t IdAt(size_t upload) const { return kFirst + 2 * upload + 1; }
};

bool ReadCall(Args args, UploadedCall* call) {
  uint64_t uploads = 0;
  if (args.size() <= UploadedCall::kFirst || !ParseUint64(args[1], &uploads) ||
      uploads >= (args.size() - UploadedCall::kFirst) / 2) {
    return false;
  }
  call->uploads = uploads;
  call->args = args.subspan(UploadedCall::kFirst + 2 * uploads);
  call->command = CommandTable::Get().Find(call->args);
  return call->command != nullptr && engine::TakesUploads(*call->command) &&
         CommandTable::ArityOk(*call->command, call->args.size());
}

bool FindUploadedKeys(Args args, std::vector<int>* positions) {
  UploadedCall call;
  if (!ReadCall(args, &call)) return false;
  std::vector<int> keys;
  if (!CommandTable::KeyPositions(*call.command, call.args, &keys)) return false;
  const auto begin = static_cast<int>(args.size() - call.args.size());
  for (const int key : keys) positions->push_back(begin + key);
  for (size_t i = 0; i < call.uploads; ++i) positions->push_back(static_cast<int>(call.IdAt(i)));
  return true;
}

void RunWithUploads(Context& ctx) {
  UploadedCall call;
  if (!ReadCall(ctx.args, &call)) return ctx.reply.Error(kSyntaxError);
  std::vector<std::string_view> args(call.args.begin(), call.args.end());
  Uploads::Loan loan(ctx.keyspace);
  bool complete = true;
  for (size_t i = 0; i < call.uploads; ++i) {
    uint64_t place = 0;
    if (!ParseUint64(ctx.args[call.IdAt(i) - 1], &place) || place >= args.size()) {
      return ctx.reply.Error(kSyntaxError);
    }
    size_t size = 0;
    const char* const bytes = loan.Take(ctx.args[call.IdAt(i)], &size);
    complete = complete && bytes != nullptr;
    args[place] = {bytes, size};
  }
  if (!complete) return ctx.reply.Error(kUploadLostError);
  CallHandler(ctx.keyspace, *call.command,
              {.args = args,
               .db = ctx.db.index(),
               .access = ctx.db.access(),
               .seed = ctx.seed,
               .client_id = ctx.db.access().cause->client_id,
               .deferred = ctx.deferred},
              ctx.reply);
}

constexpr Flags kFlags = kWrite | kInternal;

constexpr CommandSpec kUploadCommands[] = {
    Spec(kUploadCommand, AddPieces, -5, kFlags, {.keys = {1, -1, kArgsPerPiece}},
         {"", "7.0.0", "O(N) where N is the size of the pieces", "Adds pieces to uploads."}),
    Spec(kDropUploadCommand, DropUpload, 2, kFlags, {.keys = {1, 1, 1}},
         {"", "7.0.0", "O(1)", "Drops an upload whose command will not come."}),
    Spec(kWithUploadsCommand, RunWithUploads, -5, kFlags, {.find_keys = FindUploadedKeys},
         {"", "7.0.0", "That of the command",
          "Runs a command whose large arguments were uploaded."}),
};

}  // namespace

Family UploadCommands() { return {Group::kServer, kUploadCommands}; }

}  // namespace kiwi::commands
