#include "request/stages/upload.h"

#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <memory>
#include <utility>
#include <vector>

#include "base/numbers.h"
#include "base/random.h"
#include "base/thresholds.h"
#include "engine/command_kind.h"
#include "engine/errors.h"
#include "keyspace/uploads.h"
#include "raft/node/node.h"

namespace kiwi::request {

std::unique_ptr<LargeArgs> LargeArgs::Of(const commands::Command& command, commands::Args args) {
  const bool any = std::any_of(args.begin(), args.end(),
                               [](std::string_view arg) { return arg.size() >= kUploadBytesMin; });
  std::vector<int> keys;
  if (!any || !engine::TakesUploads(command) ||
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
  engine::InternalWrite::Propose(node, scheduler::Priority::kLow, 0,
                                 {std::string(commands::kDropUploadCommand), id},
                                 [](const engine::WriteResult&) {});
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
  engine::InternalWrite::ProposeBulk(
      node_, batch_.priority(), piece.growth, call,
      [this, piece](const engine::WriteResult& result) { OnReply(piece, result); });
  node_.WakeLog();
}

void Upload::OnReply(const Piece& piece, const engine::WriteResult& result) {
  mu_.Lock();
  --in_flight_;
  NoteReply(piece, result);
  Advance();
}

// Handles the result of one piece. The reply says how many bytes of the argument the keyspace has
// stored so far.
void Upload::NoteReply(const Piece& piece, const engine::WriteResult& result) {
  if (!result.ok()) {
    const bool lost = result.status().code() == StatusCode::kUnknownOutcome;
    if (lost && Repeat()) return;
    if (args_.error.empty())
      args_.error = lost ? engine::kNoLeaderError : result.status().message();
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
