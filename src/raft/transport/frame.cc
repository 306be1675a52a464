#include "raft/transport/frame.h"

#include <lz4.h>

#include <algorithm>
#include <cstring>
#include <utility>

#include "base/coding.h"
#include "base/hash.h"
#include "raft/core/message.h"

namespace kiwi::raft {

// --- Frames ---

namespace {

constexpr uint8_t kFrameFlagsKnown = kFrameMore | kFrameLz4 | kFrameLow;
constexpr size_t kCrcOffset = 12;

template <typename T>
void StoreFixed(char* out, T v) {
  for (size_t i = 0; i < sizeof(T); ++i) out[i] = static_cast<char>(v >> (8 * i));
}

Status Corrupt(const std::string& what) { return Status(StatusCode::kCorruption, what); }

}  // namespace

FrameHeader::FrameHeader(const Frame& frame, size_t bytes) {
  StoreFixed(bytes_, static_cast<uint32_t>(bytes));
  bytes_[4] = static_cast<char>(frame.type);
  bytes_[5] = static_cast<char>(frame.flags);
  bytes_[6] = static_cast<char>(frame.kind);
  bytes_[7] = 0;
  StoreFixed(bytes_ + 8, frame.raw_bytes);
  crc_ = ExtendCrc32c(0, std::string_view(bytes_, kCrcOffset));
}

void FrameHeader::Cover(std::string_view piece) { crc_ = ExtendCrc32c(crc_, piece); }

std::string_view FrameHeader::Finish() {
  StoreFixed(bytes_ + kCrcOffset, crc_);
  return {bytes_, kFrameHeaderBytes};
}

void AppendFrame(const Frame& frame, FunctionRef<void()> append_payload, std::string* out) {
  const size_t begin = out->size();
  out->append(kFrameHeaderBytes, '\0');
  append_payload();
  const std::string_view payload = std::string_view(*out).substr(begin + kFrameHeaderBytes);
  FrameHeader header(frame, payload.size());
  header.Cover(payload);
  header.Finish().copy(out->data() + begin, kFrameHeaderBytes);
}

void AppendFrame(const Frame& frame, std::string* out) {
  AppendFrame(frame, [&] { out->append(frame.payload); }, out);
}

Result<ParsedFrame> ParseFrame(std::string_view in, size_t payload_bytes_max) {
  ParsedFrame parsed;
  if (in.size() < kFrameHeaderBytes) {
    parsed.wanted = kFrameHeaderBytes;
    return parsed;
  }
  std::string_view header = in.substr(0, kFrameHeaderBytes);
  uint32_t size = 0;
  uint32_t crc = 0;
  uint8_t type = 0;
  uint8_t reserved = 0;
  Frame& frame = parsed.frame;
  if (!GetFixed(&header, &size) || !GetFixed(&header, &type) || !GetFixed(&header, &frame.flags) ||
      !GetFixed(&header, &frame.kind) || !GetFixed(&header, &reserved) ||
      !GetFixed(&header, &frame.raw_bytes) || !GetFixed(&header, &crc)) {
    return Corrupt("a frame's header does not decode");
  }
  // Validate the header first, so that a damaged length does not make the link wait for a payload.
  if (type < static_cast<uint8_t>(FrameType::kHello) ||
      type > static_cast<uint8_t>(FrameType::kService) || (frame.flags & ~kFrameFlagsKnown) != 0 ||
      reserved != 0) {
    return Corrupt("not a frame: type " + std::to_string(type) + ", flags " +
                   std::to_string(frame.flags));
  }
  if (size > payload_bytes_max) {
    return Corrupt("a frame of " + std::to_string(size) + " bytes; at most " +
                   std::to_string(payload_bytes_max) + " are allowed here");
  }
  if (in.size() - kFrameHeaderBytes < size) {
    parsed.wanted = kFrameHeaderBytes + size;
    return parsed;
  }
  frame.type = static_cast<FrameType>(type);
  frame.payload = in.substr(kFrameHeaderBytes, size);
  if (ExtendCrc32c(ExtendCrc32c(0, in.substr(0, kCrcOffset)), frame.payload) != crc) {
    return Corrupt("a frame's checksum does not match");
  }
  parsed.bytes = kFrameHeaderBytes + size;
  return parsed;
}

Result<std::string_view> FramePayload(const Frame& frame, std::string* scratch) {
  if ((frame.flags & kFrameLz4) == 0) return frame.payload;
  if (frame.raw_bytes > kFrameBytesMax) return Corrupt("a compressed frame is too long unpacked");
  scratch->resize(frame.raw_bytes);
  const int n = LZ4_decompress_safe(frame.payload.data(), scratch->data(),
                                    static_cast<int>(frame.payload.size()),
                                    static_cast<int>(scratch->size()));
  if (n < 0 || static_cast<uint32_t>(n) != frame.raw_bytes) {
    return Corrupt("a compressed frame does not unpack");
  }
  return std::string_view(*scratch);
}

bool CompressPayload(std::string_view raw, std::string* out) {
  out->resize(raw.size() - raw.size() / 8);
  const int n = LZ4_compress_default(raw.data(), out->data(), static_cast<int>(raw.size()),
                                     static_cast<int>(out->size()));
  if (n <= 0) return false;
  out->resize(static_cast<size_t>(n));
  return true;
}

// --- The entries of an append ---

namespace {

// Payloads of at least this size are referenced instead of copied.
constexpr size_t kSliceBytes = 16 << 10;
constexpr size_t kSlots = 4;
constexpr size_t kKeptBytesMax = 1 << 20;
// After a frame fails to compress, this many frames are sent without trying to compress them.
constexpr int kSkipIncompressible = 15;
// Maximum size of an encoded entry's header: term, index, type and length.
constexpr size_t kEntryHeadBytesMax = 3 * kMaxVarint64Bytes + 1;
// Counted for each entry against the size limit, because even an empty entry costs memory.
constexpr size_t kWireChargePerEntry = 64;
// AppendPiece reserves up to this many bytes in advance. Beyond that, it reserves only in
// proportion to the data already received.
constexpr size_t kFreeRoom = 1 << 20;
constexpr size_t kRoomPerByteHeld = 8;

Status Corrupt() {
  return Status(StatusCode::kCorruption, "cannot decode the entries of an append message");
}

}  // namespace

EntriesBody::EntriesBody(const std::vector<Entry>& entries, const BodyOptions& options,
                         std::shared_ptr<int> incompressible)
    : options_(options),
      first_(entries.front()),
      last_(entries.back()),
      count_(entries.size()),
      incompressible_(std::move(incompressible)) {
  std::string pending;
  for (const Entry& e : entries) {
    const std::string_view data = e.bytes();
    EncodeEntryHead(e, &pending);
    if (data.size() < kSliceBytes) {
      pending.append(data);
      continue;
    }
    Own(std::exchange(pending, {}));
    raw_bytes_ += data.size();
    rest_.push_back({e.data, data});
  }
  Own(std::move(pending));
}

void EntriesBody::Own(std::string bytes) {
  if (bytes.empty()) return;
  auto owner = std::make_shared<const std::string>(std::move(bytes));
  raw_bytes_ += owner->size();
  rest_.push_back({owner, *owner});
}

bool EntriesBody::Holds(const std::vector<Entry>& entries) const {
  const auto same = [](const Entry& a, const Entry& b) {
    return a.index == b.index && a.term == b.term && a.type == b.type && a.data == b.data;
  };
  return entries.size() == count_ && same(entries.front(), first_) && same(entries.back(), last_);
}

const EntriesBody::FramePieces* EntriesBody::FrameAt(size_t i) {
  if (i == frames_.size()) {
    if (rest_.empty()) return nullptr;
    frames_.push_back(MakeFrame());
  }
  return i < frames_.size() ? &frames_[i] : nullptr;
}

// Takes the next frame's payload, and leaves the first piece empty for the header.
EntriesBody::FramePieces EntriesBody::Cut() {
  FramePieces cut;
  cut.pieces.resize(1);
  while (!rest_.empty() && cut.raw_bytes < options_.frame_bytes) {
    SharedBytes& front = rest_.front();
    const size_t n = std::min(front.bytes.size(), options_.frame_bytes - cut.raw_bytes);
    cut.pieces.push_back({front.owner, front.bytes.substr(0, n)});
    front.bytes.remove_prefix(n);
    cut.raw_bytes += n;
    if (front.bytes.empty()) rest_.pop_front();
  }
  return cut;
}

EntriesBody::FramePieces EntriesBody::MakeFrame() {
  FramePieces made = Cut();
  std::vector<SharedBytes>& pieces = made.pieces;
  size_t bytes = made.raw_bytes;
  Frame frame;
  frame.type = FrameType::kEntries;
  frame.flags = static_cast<uint8_t>(kFrameLow | (rest_.empty() ? 0 : kFrameMore));
  const bool large = options_.compress_min_bytes > 0 && raw_bytes_ >= options_.compress_min_bytes;
  if (large && *incompressible_ == 0) {
    std::string joined;
    if (pieces.size() > 2) {
      for (const SharedBytes& piece : pieces) joined.append(piece.bytes);
    }
    std::string packed;
    if (CompressPayload(pieces.size() > 2 ? std::string_view(joined) : pieces[1].bytes, &packed)) {
      frame.flags |= kFrameLz4;
      frame.raw_bytes = static_cast<uint32_t>(bytes);
      packed.shrink_to_fit();
      auto owner = std::make_shared<const std::string>(std::move(packed));
      bytes = owner->size();
      pieces.resize(1);
      pieces.push_back({owner, *owner});
    } else if (bytes >= std::min(options_.compress_min_bytes, options_.frame_bytes)) {
      // The short rest of a body says nothing about the data.
      *incompressible_ = kSkipIncompressible;
    }
  } else if (large) {
    --*incompressible_;
  }
  FrameHeader header(frame, bytes);
  for (const SharedBytes& piece : pieces) header.Cover(piece.bytes);
  auto owner = std::make_shared<const std::string>(header.Finish());
  pieces[0] = {owner, *owner};
  return made;
}

std::shared_ptr<EntriesBody> BodyCache::Get(const std::vector<Entry>& entries) {
  for (const Slot& slot : slots_) {
    if (auto body = slot.body.lock(); body != nullptr && body->Holds(entries)) return body;
  }
  auto body = std::make_shared<EntriesBody>(entries, options_, incompressible_);
  if (slots_.size() < kSlots) slots_.emplace_back();
  Slot& slot = slots_[next_++ % slots_.size()];
  slot.body = body;
  slot.kept = body->raw_bytes() <= kKeptBytesMax ? body : nullptr;
  return body;
}

Status EntriesReader::Feed(std::string_view bytes) {
  while (!bytes.empty()) {
    if (!in_payload_) KIWI_RETURN_IF_ERROR(TakeHead(&bytes));
    if (in_payload_) TakePayload(&bytes);
  }
  return Status::Ok();
}

Status EntriesReader::TakeHead(std::string_view* bytes) {
  // Complete the partial header from the previous frame, if there is one.
  const size_t held = head_.size();
  head_.append(bytes->substr(0, kEntryHeadBytesMax));
  std::string_view in = held > 0 ? std::string_view(head_) : *bytes;
  const size_t before = in.size();
  uint64_t length = 0;
  uint8_t type = 0;
  if (!GetVarint(&in, &entry_.term) || !GetVarint(&in, &entry_.index) || !GetFixed(&in, &type) ||
      !GetVarint(&in, &length)) {
    if (head_.size() >= kEntryHeadBytesMax) return Corrupt();
    *bytes = {};  // the rest comes with the next frame
    return Status::Ok();
  }
  if (type > static_cast<uint8_t>(EntryType::kConfChange)) return Corrupt();
  bytes_ += kWireChargePerEntry;
  if (length > bytes_max_ || bytes_ + length > bytes_max_) {
    return Status(StatusCode::kCorruption, "an append message exceeds the limit of " +
                                               std::to_string(bytes_max_) + " bytes");
  }
  bytes_ += length;
  bytes->remove_prefix(before - in.size() - held);
  head_.clear();
  entry_.type = static_cast<EntryType>(type);
  missing_ = length;
  in_payload_ = true;
  if (length == 0) EndEntry();
  return Status::Ok();
}

void AppendPiece(std::string_view piece, size_t whole, std::string* out) {
  const size_t needed = out->size() + piece.size();
  if (out->capacity() < needed) {
    size_t room = std::max({kFreeRoom, kRoomPerByteHeld * out->size(), needed});
    // Reserve the full size now, to avoid a large reallocation near the end.
    if (room >= whole / 2) room = std::max(whole, needed);
    out->reserve(room);
  }
  out->append(piece);
}

void EntriesReader::TakePayload(std::string_view* bytes) {
  const size_t n = std::min(missing_, bytes->size());
  AppendPiece(bytes->substr(0, n), payload_.size() + missing_, &payload_);
  bytes->remove_prefix(n);
  missing_ -= n;
  if (missing_ == 0) EndEntry();
}

void EntriesReader::EndEntry() {
  if (!payload_.empty()) {
    entry_.data = std::make_shared<const std::string>(std::exchange(payload_, {}));
  }
  entries_.push_back(std::exchange(entry_, {}));
  in_payload_ = false;
}

Result<std::vector<Entry>> EntriesReader::Finish() {
  if (in_payload_ || !head_.empty() || entries_.empty()) return Corrupt();
  bytes_ = 0;
  return std::exchange(entries_, {});
}

}  // namespace kiwi::raft
