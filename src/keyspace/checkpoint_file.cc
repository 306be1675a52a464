#include "keyspace/checkpoint_file.h"

#include <lz4.h>

#include <algorithm>
#include <string>
#include <utility>

#include "base/coding.h"
#include "base/fields.h"
#include "base/hash.h"
#include "keyspace/body.h"
#include "keyspace/slot_table.h"
#include "keyspace/types/type.h"

namespace kiwi::keyspace {

// --- the meta block ---

namespace {

constexpr std::string_view kMagic = "KIWICKPT";

struct StoredSetting {
  std::string name;
  int64_t value = 0;
  static auto Fields(auto& s) { return std::tie(s.name, s.value); }
};

}  // namespace

std::string EncodeMeta(const StoredMeta& meta) {
  std::string out(kMagic);
  PutFixed(&out, kCheckpointFormatVersion);
  PutFixed(&out, meta.id);
  std::vector<StoredSetting> settings;
  for (const Setting& s : kSettings) {
    if (s.IsOmittedFrom(meta.options)) continue;
    const std::span<const int64_t> numbers = s.In(meta.options);
    for (size_t i = 0; i < numbers.size(); ++i) settings.push_back({s.NameOf(i), numbers[i]});
  }
  return out + Encode(settings) + Encode(meta);
}

Status DecodeMeta(std::string_view in, StoredMeta* meta) {
  const Status malformed{StatusCode::kCorruption, "malformed checkpoint header"};
  if (!in.starts_with(kMagic)) return {StatusCode::kCorruption, "not a Kiwi checkpoint"};
  in.remove_prefix(kMagic.size());
  uint8_t version = 0;
  if (!GetFixed(&in, &version)) return malformed;
  if (version != kCheckpointFormatVersion) {
    return {StatusCode::kSerialization, "a checkpoint of format " + std::to_string(version) +
                                            ", but this build reads format " +
                                            std::to_string(kCheckpointFormatVersion)};
  }
  std::vector<StoredSetting> settings;
  if (!GetFixed(&in, &meta->id) || !Get(&in, &settings) || !Get(&in, meta) || !in.empty()) {
    return malformed;
  }
  // A setting that is missing from this list keeps its default.
  for (const auto& [name, value] : settings) {
    const std::optional<SettingNumber> number = FindSettingNumber(name);
    if (!number) {
      return {StatusCode::kSerialization,
              "this build does not know the setting " + name + "; a newer one wrote it"};
    }
    number->In(meta->options) = value;
  }
  return {};
}

// --- pages ---

namespace {

constexpr uint8_t kHasExpiry = 1;
constexpr uint8_t kRaw = 2;

bool TakePageHead(std::string_view* in, PageHead* head) {
  uint64_t database = 0;
  uint32_t prefix = 0;
  uint8_t depth = 0;
  if (!GetVarint(in, &database) || !GetFixed(in, &head->slot) || !GetFixed(in, &prefix) ||
      !GetFixed(in, &depth) || !GetVarint(in, &head->count)) {
    return false;
  }
  head->database = static_cast<uint32_t>(database);
  head->first_hash = uint64_t{prefix} << 32;
  head->depth = depth;
  const bool aligned = depth >= 32 || (head->first_hash << depth) == 0;
  return database <= UINT32_MAX && head->slot < kSlotCount && depth <= SlotTable::kDepthMax &&
         aligned && head->count > 0 && head->count <= in->size();
}

}  // namespace

void AppendObjectHead(const Object& object, std::string* out) {
  out->push_back(static_cast<char>(static_cast<uint8_t>(object.type()) | object.encoding() << 4));
  out->push_back(
      static_cast<char>((object.has_expiry() ? kHasExpiry : 0) | (object.raw() ? kRaw : 0)));
  PutFixed(out, object.access().bits());
  if (object.has_expiry()) PutFixed(out, object.expire_at_ms());
  PutLengthPrefixed(out, object.key());
}

bool TakeObjectHead(std::string_view* in, ObjectHead* head) {
  uint8_t type_encoding = 0;
  uint8_t flags = 0;
  Object::Shape& shape = head->shape;
  uint32_t access = 0;
  if (!GetFixed(in, &type_encoding) || !GetFixed(in, &flags) || !GetFixed(in, &access)) {
    return false;
  }
  shape.access = Access::FromBits(access);
  if (FindType(type_encoding & 0x0f) == nullptr || (flags & ~(kHasExpiry | kRaw)) != 0)
    return false;
  shape.type = static_cast<Type>(type_encoding & 0x0f);
  shape.encoding = type_encoding >> 4;
  shape.raw = (flags & kRaw) != 0;
  shape.expire_at_ms = kNoExpiry;
  if ((flags & kHasExpiry) != 0 && !GetFixed(in, &shape.expire_at_ms)) return false;
  return GetLengthPrefixed(in, &head->key) && head->key.size() <= UINT32_MAX;
}

void ValueEncoder::Append(std::optional<uint32_t> database, const Object& object,
                          std::string* out) {
  std::string_view value = object.value();
  if (const Body* const body = object.body()) {
    body_.clear();
    StringSink sink(&body_);
    body->Save(sink);
    value = body_;
  }
  head_.clear();
  if (database) PutVarint(&head_, *database);
  AppendObjectHead(object, &head_);
  PutVarint(&head_, value.size());  // lets a reader skip a value that it cannot load
  if (!object.has_body()) head_.append(kValueInside);
  PutLengthPrefixed(out, head_);
  out->append(value);
}

void AppendPage(PageHead head, std::span<const Object* const> objects, std::string* out) {
  const auto in_page = [](const Object* object) { return !object->has_body() && !object->cold(); };
  head.count = static_cast<uint64_t>(std::ranges::count_if(objects, in_page));
  if (head.count == 0) return;
  PutVarint(out, head.database);
  PutFixed(out, head.slot);
  PutFixed(out, static_cast<uint32_t>(head.first_hash >> 32));
  PutFixed(out, static_cast<uint8_t>(head.depth));
  PutVarint(out, head.count);
  for (const Object* object : objects) {
    if (!in_page(object)) continue;
    AppendObjectHead(*object, out);
    PutLengthPrefixed(out, object->value());
  }
}

Status TakePage(std::string_view* in, FunctionRef<Status(const PageHead&)> begin,
                FunctionRef<Status(const ObjectHead&, std::string_view value)> visit,
                FunctionRef<Status(const ObjectHead&)> malformed_value) {
  const Status malformed{StatusCode::kCorruption, "malformed page"};
  PageHead page;
  if (!TakePageHead(in, &page)) return malformed;
  KIWI_RETURN_IF_ERROR(begin(page));
  for (uint64_t i = 0; i < page.count; ++i) {
    ObjectHead head;
    std::string_view value;
    if (!TakeObjectHead(in, &head) || !GetLengthPrefixed(in, &value) || value.size() > UINT32_MAX) {
      return malformed;
    }
    const bool valid = RowOf(head.shape.type).valid_inside(head.shape.encoding, value);
    KIWI_RETURN_IF_ERROR(valid ? visit(head, value) : malformed_value(head));
  }
  return {};
}

// --- blocks ---

namespace {

// Far above the size of any real block. Limits the memory that a damaged header can make a reader
// allocate.
constexpr uint32_t kContentsBytesMax = 64 << 20;
// Smaller blocks are not worth compressing.
constexpr size_t kCompressedBytesMin = 512;
// After a block fails to compress, this many blocks of the same kind are stored without an attempt
// to compress them.
constexpr int kSkipIncompressible = 7;

std::string EncodeHeader(const BlockHeader& header) {
  std::string out;
  out.push_back(static_cast<char>(header.kind));
  out.push_back(static_cast<char>(header.flags));
  PutFixed<uint16_t>(&out, 0);
  PutFixed(&out, header.number);
  PutFixed(&out, header.stored_bytes);
  PutFixed(&out, header.contents_bytes);
  PutFixed(&out, header.checksum);
  return out;
}

// Computes the checksum of a block. Ignores header.checksum.
uint64_t ChecksumOf(uint64_t id, BlockHeader header, std::string_view stored) {
  header.checksum = id;
  return Hash64(stored, Checksum64(EncodeHeader(header)));
}

Status DecodeHeader(std::string_view in, BlockHeader* header) {
  uint8_t kind = 0;
  uint16_t reserved = 0;
  const bool whole = GetFixed(&in, &kind) && GetFixed(&in, &header->flags) &&
                     GetFixed(&in, &reserved) && GetFixed(&in, &header->number) &&
                     GetFixed(&in, &header->stored_bytes) &&
                     GetFixed(&in, &header->contents_bytes) && GetFixed(&in, &header->checksum);
  header->kind = static_cast<BlockKind>(kind);
  const bool known =
      std::string_view("MCWRSPVLUE").find(static_cast<char>(kind)) != std::string::npos;
  if (whole && known && reserved == 0 && header->flags <= 3 &&
      header->stored_bytes <= kContentsBytesMax && header->contents_bytes <= kContentsBytesMax) {
    return {};
  }
  return {StatusCode::kCorruption, "not a checkpoint block"};
}

// `stored` holds the bytes after the header.
Status VerifyBlock(uint64_t id, const BlockHeader& header, std::string_view stored) {
  if (ChecksumOf(id, header, stored) == header.checksum) return {};
  return {StatusCode::kCorruption,
          "block " + std::to_string(header.number) + " is damaged: its checksum is wrong"};
}

// Verifies a block, decompresses it, and appends the result to *contents.
Status DecodeContents(uint64_t id, const BlockHeader& header, std::string_view stored,
                      std::string* contents) {
  KIWI_RETURN_IF_ERROR(VerifyBlock(id, header, stored));
  if ((header.flags & BlockHeader::kCompressed) == 0) {
    contents->append(stored);
    return {};
  }
  const size_t begin = contents->size();
  contents->resize(begin + header.contents_bytes);
  const int size =
      LZ4_decompress_safe(stored.data(), contents->data() + begin, static_cast<int>(stored.size()),
                          static_cast<int>(header.contents_bytes));
  if (size == static_cast<int>(header.contents_bytes)) return {};
  return {StatusCode::kCorruption,
          "block " + std::to_string(header.number) + " cannot be decompressed"};
}

// Decodes the first block. Its checksum is computed with id 0, because the file's real id is inside
// this block.
Status DecodeMetaBlock(const BlockHeader& header, std::string_view stored, StoredMeta* meta) {
  if (header.kind != BlockKind::kMeta || header.number != 0) {
    return {StatusCode::kCorruption, "not a checkpoint"};
  }
  std::string contents;
  KIWI_RETURN_IF_ERROR(DecodeContents(0, header, stored, &contents));
  return DecodeMeta(contents, meta);
}

}  // namespace

// --- writing a file ---

Status BlockWriter::Append(BlockKind kind, std::string_view contents, bool continues) {
  do {
    const std::string_view part =
        contents.substr(0, kind == BlockKind::kMeta ? std::string::npos : kBlockBytes);
    KIWI_RETURN_IF_ERROR(AppendBlock(kind, part, continues));
    contents.remove_prefix(part.size());
    continues = true;
  } while (!contents.empty());
  return {};
}

Status BlockWriter::AppendBlock(BlockKind kind, std::string_view contents, bool continues) {
  const std::optional<std::string_view> compressed = Compress(kind, contents);
  const std::string_view stored = compressed.value_or(contents);
  BlockHeader header{.kind = kind,
                     .flags = continues ? BlockHeader::kContinues : uint8_t{0},
                     .number = number_++,
                     .stored_bytes = static_cast<uint32_t>(stored.size()),
                     .contents_bytes = static_cast<uint32_t>(contents.size())};
  if (compressed) header.flags |= BlockHeader::kCompressed;
  header.checksum = ChecksumOf(header.number == 0 ? 0 : id_, header, stored);
  bytes_ += BlockHeader::kBytes + stored.size();
  KIWI_RETURN_IF_ERROR(file_->Append(EncodeHeader(header)));
  return file_->Append(stored);
}

// Returns a view of compressed_, or nullopt if compression would save less than an eighth.
std::optional<std::string_view> BlockWriter::Compress(BlockKind kind, std::string_view contents) {
  if (contents.size() < kCompressedBytesMin) return std::nullopt;
  int& skipped = blocks_to_skip_[kind];
  if (skipped > 0) {
    --skipped;
    return std::nullopt;
  }
  const size_t bytes_max = contents.size() / 8 * 7;
  if (compressed_.size() < bytes_max) compressed_.resize(bytes_max);
  const int size =
      LZ4_compress_default(contents.data(), compressed_.data(), static_cast<int>(contents.size()),
                           static_cast<int>(bytes_max));
  if (size > 0) return std::string_view(compressed_.data(), static_cast<size_t>(size));
  skipped = kSkipIncompressible;
  return std::nullopt;
}

// --- reading a file ---

Result<std::unique_ptr<CheckpointFile>> CheckpointFile::Open(const storage::Files& files,
                                                             const std::string& name) {
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<storage::FileReader> reader, files.Open(name));
  std::unique_ptr<CheckpointFile> file(new CheckpointFile(std::move(reader)));
  Result<std::string> first = file->Read(0, 0);
  if (!first.ok()) {
    return Status(StatusCode::kCorruption, name + ": " + std::string(first.status().message()));
  }
  BlockHeader header;
  if (first->empty()) return Status(StatusCode::kCorruption, name + ": it is empty");
  KIWI_RETURN_IF_ERROR(DecodeHeader(*first, &header));
  KIWI_RETURN_IF_ERROR(
      DecodeMetaBlock(header, std::string_view(*first).substr(BlockHeader::kBytes), &file->meta_)
          .WithContext(name));
  return file;
}

Status CheckpointFile::ReadExactly(uint64_t position, size_t size, char* out) const {
  KIWI_ASSIGN_OR_RETURN(const size_t read, file_->Read(position, size, out));
  if (read == size) return {};
  return {StatusCode::kCorruption, "the checkpoint is cut short at " + std::to_string(position)};
}

Result<BlockHeader> CheckpointFile::ReadHeader(uint64_t position) const {
  char bytes[BlockHeader::kBytes];
  BlockHeader header;
  KIWI_RETURN_IF_ERROR(ReadExactly(position, sizeof(bytes), bytes));
  KIWI_RETURN_IF_ERROR(DecodeHeader({bytes, sizeof(bytes)}, &header));
  return header;
}

Result<std::string> CheckpointFile::Read(uint64_t position, size_t bytes_max) const {
  uint64_t end = position;
  while (end < bytes()) {
    const Result<BlockHeader> header = ReadHeader(end);
    if (!header.ok()) {
      if (end > position) break;  // The next call reports the error.
      return header.status().code() == StatusCode::kCorruption
                 ? Status(StatusCode::kInvalidArgument, std::string(header.status().message()))
                 : header.status();
    }
    const uint64_t size = BlockHeader::kBytes + uint64_t{header->stored_bytes};
    if (end > position && end + size - position > bytes_max) break;
    end += size;
  }
  std::string blocks(static_cast<size_t>(end - position), '\0');
  KIWI_RETURN_IF_ERROR(ReadExactly(position, blocks.size(), blocks.data()));
  return blocks;
}

Result<std::vector<CheckpointFile::Run>> CheckpointFile::Runs() const {
  std::vector<Run> runs;
  // The 1-based index in `runs` of the latest large value or upload, or 0 if there is none. That
  // run is not always the last one, because blocks of other kinds may come between its blocks.
  size_t large = 0;
  bool ended = false;
  uint32_t number = 0;
  for (uint64_t at = 0; at < bytes(); ++number) {
    KIWI_ASSIGN_OR_RETURN(const BlockHeader header, ReadHeader(at));
    const Status misplaced{StatusCode::kCorruption,
                           "block " + std::to_string(number) + " is out of order"};
    if (header.number != number || ended || (header.kind == BlockKind::kMeta) != (number == 0)) {
      return misplaced;
    }
    ended = header.kind == BlockKind::kEnd;
    if (number > 0 && !ended) {
      const bool is_large =
          header.kind == BlockKind::kLargeValue || header.kind == BlockKind::kUpload;
      if ((header.flags & BlockHeader::kContinues) == 0) {
        runs.push_back({.kind = header.kind, .blocks = {}});
        if (is_large) large = runs.size();
      }
      const size_t run = is_large ? large : runs.size();
      if (run == 0 || runs[run - 1].kind != header.kind) return misplaced;
      runs[run - 1].blocks.push_back(at);
    }
    at += BlockHeader::kBytes + header.stored_bytes;
  }
  if (!ended) return Status(StatusCode::kCorruption, "the checkpoint lacks its last block");
  return runs;
}

Result<std::string> CheckpointFile::ReadAll(const Run& run) const {
  constexpr size_t kUsualBlocksMax = 3;  // A run of pages slightly exceeds two blocks.
  std::string all;
  all.reserve(std::min(run.blocks.size(), kUsualBlocksMax) * BlockWriter::kBlockBytes);
  for (const uint64_t block : run.blocks) KIWI_RETURN_IF_ERROR(AppendContents(block, &all));
  return all;
}

Status CheckpointFile::ReadContents(uint64_t position, std::string* contents) const {
  contents->clear();
  return AppendContents(position, contents);
}

Status CheckpointFile::AppendContents(uint64_t position, std::string* contents) const {
  KIWI_ASSIGN_OR_RETURN(const BlockHeader header, ReadHeader(position));
  // An uncompressed block is read straight into its final place.
  const bool compressed = (header.flags & BlockHeader::kCompressed) != 0;
  std::string scratch;
  std::string& buffer = compressed ? scratch : *contents;
  const size_t begin = buffer.size();
  buffer.resize(begin + header.stored_bytes);
  KIWI_RETURN_IF_ERROR(
      ReadExactly(position + BlockHeader::kBytes, header.stored_bytes, buffer.data() + begin));
  const std::string_view stored = std::string_view(buffer).substr(begin);
  const uint64_t seed = header.number == 0 ? 0 : id();
  return compressed ? DecodeContents(seed, header, stored, contents)
                    : VerifyBlock(seed, header, stored);
}

// --- copying a file ---

CheckpointCopy::~CheckpointCopy() {
  if (file_ != nullptr && !finished_) (void)files_.Remove(kUnfinishedName);
}

Status CheckpointCopy::Write(std::string_view blocks) {
  if (complete_) return {StatusCode::kInvalidArgument, "the checkpoint has ended"};
  uint32_t number = number_;
  StoredMeta meta;
  bool complete = false;
  std::string contents;
  for (std::string_view rest = blocks; !rest.empty(); ++number) {
    BlockHeader header;
    KIWI_RETURN_IF_ERROR(DecodeHeader(rest.substr(0, BlockHeader::kBytes), &header));
    rest.remove_prefix(BlockHeader::kBytes);
    if (header.stored_bytes > rest.size()) {
      return {StatusCode::kCorruption, "the end of a block is missing"};
    }
    const std::string_view stored = rest.substr(0, header.stored_bytes);
    rest.remove_prefix(stored.size());
    if (header.number != number || complete) {
      return {StatusCode::kInvalidArgument, "expected block " + std::to_string(number) + ", got " +
                                                std::to_string(header.number)};
    }
    if (number == 0) {
      KIWI_RETURN_IF_ERROR(DecodeMetaBlock(header, stored, &meta));
    } else {
      contents.clear();
      KIWI_RETURN_IF_ERROR(
          DecodeContents(number_ == 0 ? meta.id : meta_.id, header, stored, &contents));
    }
    complete = header.kind == BlockKind::kEnd;
  }
  if (number == number_) return {StatusCode::kInvalidArgument, "there is no block"};
  if (file_ == nullptr) {
    KIWI_ASSIGN_OR_RETURN(file_, files_.Create(kUnfinishedName));
  }
  KIWI_RETURN_IF_ERROR(file_->Append(blocks));
  KIWI_RETURN_IF_ERROR(file_->SyncPart());
  if (number_ == 0) meta_ = std::move(meta);
  number_ = number;
  position_ += blocks.size();
  complete_ = complete;
  return {};
}

Status CheckpointCopy::Finish() {
  if (!complete_) return {StatusCode::kInvalidArgument, "the checkpoint is incomplete"};
  KIWI_RETURN_IF_ERROR(file_->Sync());
  KIWI_RETURN_IF_ERROR(files_.Replace(kUnfinishedName, kCheckpointName));
  finished_ = true;
  return {};
}

}  // namespace kiwi::keyspace
