#include "request/upload.h"

#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <memory>
#include <utility>
#include <vector>

#include "base/numbers.h"
#include "base/random.h"
#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/handler_call.h"
#include "commands/core/spec.h"
#include "keyspace/change.h"
#include "keyspace/uploads.h"
#include "raft/node/node.h"
#include "request/command_kind.h"
#include "request/errors.h"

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
  return call->command != nullptr && request::TakesUploads(*call->command) &&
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

constexpr uint32_t kFlags = kWrite | kInternal;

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

namespace kiwi::request {

std::unique_ptr<LargeArgs> LargeArgs::Of(const commands::Command& command, commands::Args args) {
  const bool any = std::any_of(args.begin(), args.end(),
                               [](std::string_view arg) { return arg.size() >= kUploadBytesMin; });
  std::vector<int> keys;
  if (!any || !TakesUploads(command) ||
      !commands::CommandTable::KeyPositions(command, args, &keys)) {
    return nullptr;
  }
  auto large = std::make_unique<LargeArgs>();
  large->texts = {std::string(commands::kWithUploadsCommand), {}};
  for (size_t i = 1; i < args.size(); ++i) {
    const bool is_key = std::find(keys.begin(), keys.end(), static_cast<int>(i)) != keys.end();
    if (args[i].size() < kUploadBytesMin || is_key) continue;
    const std::string id = std::to_string(EntropySeed());
    large->arguments.push_back({.place = i, .id = id, .bytes = args[i]});
    large->texts.push_back(std::to_string(i));
    large->texts.push_back(id);
  }
  if (large->arguments.empty()) return nullptr;
  large->texts[1] = std::to_string(large->arguments.size());
  large->logged.assign(large->texts.begin(), large->texts.end());
  large->logged.insert(large->logged.end(), args.begin(), args.end());
  for (const Argument& argument : large->arguments) {
    large->logged[large->texts.size() + argument.place] = {};
  }
  return large;
}

namespace {

constexpr size_t kPieceBytes = size_t{256} << 10;
constexpr size_t kOpeningBytes = 1;  // An empty piece opens no upload.
constexpr int kPiecesInFlightMax = 4;
// The maximum number of retries per upload. Retries are needed because a leader change can lose
// pieces.
constexpr int kRepeatsMax = 10;

}  // namespace

Upload::Upload(raft::Node& node, MemoryBudget& budget, Batch& batch)
    : node_(node),
      budget_(budget),
      batch_(batch),
      args_(*batch.large_args),
      repeats_left_(kRepeatsMax) {}

runtime::Future<Status> Upload::Begin(raft::Node& node, MemoryBudget& budget, Batch& batch) {
  auto* const upload = new Upload(node, budget, batch);  // Finish deletes it.
  runtime::Future<Status> done = upload->done_;
  upload->mu_.Lock();
  upload->Advance();
  return done;
}

void Upload::Drop(raft::Node& node, const std::string& id) {
  InternalWrite::Propose(node, scheduler::Priority::kLow, 0,
                         {std::string(commands::kDropUploadCommand), id},
                         [](const WriteResult&) {});
}

void Upload::DropAll(raft::Node& node, const LargeArgs& args) {
  for (const LargeArgs::Argument& argument : args.arguments) Drop(node, argument.id);
}

void Upload::Advance() {
  // Another call to Advance is already proposing, and will check for more work before it stops.
  if (proposing_) return mu_.Unlock();
  proposing_ = true;
  for (Piece piece; TakeNext(&piece);) {
    ++in_flight_;
    mu_.Unlock();
    Propose(piece);  // OnReply may run before this returns.
    mu_.Lock();
  }
  proposing_ = false;
  const bool over = in_flight_ == 0;
  mu_.Unlock();
  if (over) Finish();
}

// Returns false if no piece may be proposed now, or none is left.
bool Upload::TakeNext(Piece* piece) {
  if (!args_.error.empty() || in_flight_ == kPiecesInFlightMax) return false;
  if (repeats_) {
    if (in_flight_ > 0) return false;
    repeats_ = false;
    next_ = held_;
  }
  if (next_ == args_.arguments[argument_].bytes.size()) {
    if (in_flight_ > 0 || argument_ + 1 == args_.arguments.size()) return false;
    ++argument_;
    next_ = held_ = kOpeningBytes;
    given_back_ = 0;
  }
  const uint64_t size = args_.arguments[argument_].bytes.size();
  const uint64_t end = std::min<uint64_t>(next_ + kPieceBytes, size);
  const uint64_t growth = next_ == 0 ? batch_.pass.memory.TakeGrowth() : 0;
  *piece = {
      .argument = argument_, .begin = std::exchange(next_, end), .end = end, .growth = growth};
  return true;
}

void Upload::Propose(const Piece& piece) {
  std::vector<std::string> call = {std::string(commands::kUploadCommand)};
  const auto add = [&call](const LargeArgs::Argument& argument, uint64_t begin, uint64_t end) {
    call.insert(call.end(),
                {argument.id, std::to_string(argument.bytes.size()), std::to_string(begin)});
    call.emplace_back(argument.bytes.substr(begin, end - begin));
  };
  // The first piece opens the other uploads, so that all of the command's memory is granted at once
  // and begun uploads never wait for each other. The later pieces keep them alive.
  for (size_t i = 0; i < args_.arguments.size(); ++i) {
    if (i != piece.argument) add(args_.arguments[i], 0, piece.begin == 0 ? kOpeningBytes : 0);
  }
  add(args_.arguments[piece.argument], piece.begin, piece.end);
  InternalWrite::ProposeBulk(node_, batch_.priority(), piece.growth, std::move(call),
                             [this, piece](const WriteResult& result) { OnReply(piece, result); });
  node_.WakeLog();
}

void Upload::OnReply(const Piece& piece, const WriteResult& result) {
  mu_.Lock();
  --in_flight_;
  NoteReply(piece, result);
  Advance();
}

// Handles the result of one piece. The reply says how many bytes of the argument the keyspace has
// stored so far.
void Upload::NoteReply(const Piece& piece, const WriteResult& result) {
  if (!result.ok()) {
    const bool lost = result.status().code() == StatusCode::kUnknownOutcome;
    if (lost && Repeat()) return;
    if (args_.error.empty()) args_.error = lost ? kNoLeaderError : result.status().message();
    return;
  }
  const uint64_t held = result->count;
  if (held > held_) {
    if (held_ == 0) {
      // An argument whose upload has begun counts toward the keyspace's memory.
      for (size_t i = piece.argument; i < args_.arguments.size(); ++i)
        budget_.Return(batch_.pass.memory.Shrink(args_.arguments[i].bytes.size()));
    }
    held_ = held;
    GiveBackInput();
  }
  if (held >= piece.end) return;
  // This piece was not appended, because an earlier piece was lost or waits for memory. Retry,
  // unless the pieces that were already stored have been lost too.
  if (held < held_ || !Repeat()) args_.error = commands::kUploadLostError;
}

bool Upload::Repeat() {
  if (!repeats_ && repeats_left_-- == 0) return false;
  return repeats_ = true;
}

// Frees the already uploaded pages of the client's input buffer. The argument's first page is kept,
// because the command logs show its first bytes.
void Upload::GiveBackInput() {
  if (args_.keeps_input) return;
  const auto begin = reinterpret_cast<uintptr_t>(args_.arguments[argument_].bytes.data());
  const auto page_bytes = static_cast<uintptr_t>(sysconf(_SC_PAGESIZE));
  if (given_back_ == 0) given_back_ = (begin / page_bytes + 2) * page_bytes;
  const uintptr_t end = (begin + held_) / page_bytes * page_bytes;
  if (end <= given_back_) return;
  (void)madvise(reinterpret_cast<void*>(given_back_), end - given_back_, MADV_DONTNEED);
  given_back_ = end;
}

void Upload::Finish() {
  const std::unique_ptr<Upload> self(this);
  if (!args_.error.empty()) {
    DropAll(node_, args_);
    node_.WakeLog();
  }
  done_.Completion()({});
}

}  // namespace kiwi::request
