#include "request/execute/upload.h"

#include <sys/mman.h>

#include <algorithm>
#include <memory>
#include <utility>

#include "base/numbers.h"
#include "commands/keys/upload.h"
#include "request/admission/errors.h"
#include "request/execute/internal_write.h"
#include "request/execute/large_args.h"

namespace kiwi::request {
namespace {

constexpr size_t kPieceBytes = size_t{256} << 10;
constexpr int kPiecesUnderWay = 4;
// A leader change loses pieces. An upload retries at most this many times.
constexpr int kRepeatsMax = 10;
constexpr uintptr_t kPageBytes = 4096;

}  // namespace

Upload::Upload(raft::Node& node, MemoryBudget& budget, Dispatcher& dispatcher, Batch& batch)
    : node_(node),
      budget_(budget),
      dispatcher_(dispatcher),
      batch_(batch),
      args_(*batch.large_args),
      repeats_left_(kRepeatsMax) {}

void Upload::Begin(raft::Node& node, MemoryBudget& budget, Dispatcher& dispatcher, Batch& batch) {
  auto* const upload = new Upload(node, budget, dispatcher, batch);  // Finish deletes it.
  upload->mu_.Lock();
  upload->Advance();
}

void Upload::Drop(raft::Node& node, const std::string& id) {
  InternalWrite::Propose(node, runtime::Priority::kLow, 0,
                         {std::string(commands::kDropUploadCommand), id},
                         [](const std::string&) {});
}

void Upload::DropAll(raft::Node& node, const LargeArgs& args) {
  for (const LargeArgs::Argument& argument : args.arguments) Drop(node, argument.id);
}

void Upload::Advance() {
  if (proposing_) return mu_.Unlock();  // The proposing thread will check again.
  proposing_ = true;
  for (Piece piece; TakeNext(&piece);) {
    ++under_way_;
    mu_.Unlock();
    Propose(piece);  // OnReply may run before this returns.
    mu_.Lock();
  }
  proposing_ = false;
  const bool over = under_way_ == 0;
  mu_.Unlock();
  if (over) Finish();
}

// Returns false if no piece may be proposed now, or none is left.
bool Upload::TakeNext(Piece* piece) {
  if (!args_.error.empty() || under_way_ == kPiecesUnderWay) return false;
  if (repeats_) {
    if (under_way_ > 0) return false;
    repeats_ = false;
    next_ = held_;
  }
  if (next_ == args_.arguments[argument_].bytes.size()) {
    if (under_way_ > 0 || argument_ + 1 == args_.arguments.size()) return false;
    ++argument_;
    next_ = held_ = 0;
    given_back_ = 0;
  }
  const uint64_t size = args_.arguments[argument_].bytes.size();
  const uint64_t end = std::min<uint64_t>(next_ + kPieceBytes, size);
  const uint64_t growth = std::min(end - next_, batch_.pass.reservation.growth);
  batch_.pass.reservation.growth -= growth;
  *piece = {
      .argument = argument_, .begin = std::exchange(next_, end), .end = end, .growth = growth};
  return true;
}

void Upload::Propose(const Piece& piece) {
  const LargeArgs::Argument& argument = args_.arguments[piece.argument];
  const std::string_view bytes = argument.bytes.substr(piece.begin, piece.end - piece.begin);
  InternalWrite::ProposeBulk(
      node_, batch_.priority(), piece.growth,
      {std::string(commands::kUploadCommand), argument.id, std::to_string(argument.bytes.size()),
       std::to_string(piece.begin), std::string(bytes)},
      [this, piece](const std::string& reply) { OnReply(piece, reply); });
  node_.WakeLog();
}

void Upload::OnReply(const Piece& piece, std::string_view reply) {
  mu_.Lock();
  --under_way_;
  NoteReply(piece, reply);
  Advance();
}

// A piece's reply is the number of the argument's bytes that the keyspace holds.
void Upload::NoteReply(const Piece& piece, std::string_view reply) {
  const bool lost = IsUnknownOutcome(reply);
  reply.remove_suffix(2);  // Remove the CRLF.
  uint64_t held = 0;
  if (!reply.starts_with(':') || !ParseUint64(reply.substr(1), &held)) {
    reply.remove_prefix(1);
    if (lost && Repeat()) return;
    if (args_.error.empty()) args_.error = lost ? kNoLeaderError : reply;
    return;
  }
  if (held > held_) {
    ReleaseMemory(held - held_);
    held_ = held;
    GiveBackInput();
  }
  if (held >= piece.end) return;
  // An earlier piece was lost, or the whole upload.
  if (held < held_ || !Repeat()) args_.error = commands::kUploadLostError;
}

bool Upload::Repeat() {
  if (!repeats_ && repeats_left_-- == 0) return false;
  return repeats_ = true;
}

// Returns uploaded bytes to the memory budget, because the keyspace counts them now.
void Upload::ReleaseMemory(uint64_t bytes) {
  Pass::Reservation& reservation = batch_.pass.reservation;
  bytes = std::min(bytes, reservation.taken);
  reservation.taken -= bytes;
  budget_.Return(bytes);
}

// At least the first page stays, because the command logs show how an argument begins.
void Upload::GiveBackInput() {
  if (args_.keeps_input) return;
  const auto begin = reinterpret_cast<uintptr_t>(args_.arguments[argument_].bytes.data());
  if (given_back_ == 0) given_back_ = (begin / kPageBytes + 2) * kPageBytes;
  const uintptr_t end = (begin + held_) / kPageBytes * kPageBytes;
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
  dispatcher_.Resume(batch_);
}

}  // namespace kiwi::request
