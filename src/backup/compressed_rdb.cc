#include "backup/compressed_rdb.h"

#include <lz4frame.h>
#include <spdlog/fmt/fmt.h>
#include <zstd.h>

#include <cstdint>
#include <utility>

namespace kiwi::backup {

class CompressedRdb::Codec {
 public:
  struct Output {
    size_t bytes = 0;
    bool ends_frame = false;
  };

  virtual ~Codec() = default;
  // Consumes a prefix of `input`, which may be empty, and writes at most `size` bytes.
  virtual Result<Output> Decompress(std::string_view* input, char* out, size_t size) = 0;
};

namespace {

constexpr size_t kCompressedChunkBytes = size_t{64} << 10;

Status CannotDecompress(std::string_view codec, std::string_view reason) {
  return {StatusCode::kCorruption, fmt::format("cannot decompress the {} data: {}", codec, reason)};
}

Status CompressedFileIsCut() {
  return {StatusCode::kCorruption, "the compressed file ends too early"};
}

class Lz4Codec final : public CompressedRdb::Codec {
 public:
  Lz4Codec() {
    LZ4F_dctx* context = nullptr;
    LZ4F_createDecompressionContext(&context, LZ4F_VERSION);
    context_.reset(context);
  }

  Result<Output> Decompress(std::string_view* input, char* out, size_t size) override {
    if (context_ == nullptr) return CannotDecompress("LZ4", "out of memory");
    size_t consumed = input->size();
    const size_t hint =
        LZ4F_decompress(context_.get(), out, &size, input->data(), &consumed, nullptr);
    if (LZ4F_isError(hint) != 0) return CannotDecompress("LZ4", LZ4F_getErrorName(hint));
    input->remove_prefix(consumed);
    return Output{.bytes = size, .ends_frame = hint == 0};
  }

 private:
  std::unique_ptr<LZ4F_dctx, decltype(&LZ4F_freeDecompressionContext)> context_{
      nullptr, LZ4F_freeDecompressionContext};
};

// The library refuses a frame whose window exceeds 128 MiB.
class ZstdCodec final : public CompressedRdb::Codec {
 public:
  Result<Output> Decompress(std::string_view* input, char* out, size_t size) override {
    if (context_ == nullptr) return CannotDecompress("zstd", "out of memory");
    ZSTD_inBuffer from{.src = input->data(), .size = input->size(), .pos = 0};
    ZSTD_outBuffer to{.dst = out, .size = size, .pos = 0};
    const size_t hint = ZSTD_decompressStream(context_.get(), &to, &from);
    if (ZSTD_isError(hint) != 0) return CannotDecompress("zstd", ZSTD_getErrorName(hint));
    input->remove_prefix(from.pos);
    return Output{.bytes = to.pos, .ends_frame = hint == 0};
  }

 private:
  const std::unique_ptr<ZSTD_DCtx, decltype(&ZSTD_freeDCtx)> context_{ZSTD_createDCtx(),
                                                                      ZSTD_freeDCtx};
};

}  // namespace

CompressedRdb::CompressedRdb(rdb::FileReader::Read read)
    : read_(std::move(read)), buffer_(kCompressedChunkBytes, '\0') {}

CompressedRdb::~CompressedRdb() = default;

Status CompressedRdb::ReadHeader() {
  enum : uint8_t { kVersion = 1, kLz4 = 1, kZstd = 2, kRdbContent = 1 };
  constexpr size_t kBytes = 7;
  for (size_t have = 0; have < kBytes;) {
    KIWI_ASSIGN_OR_RETURN(const size_t size, read_(buffer_.data() + have, kBytes - have));
    if (size == 0) return CompressedFileIsCut();
    have += size;
  }
  const auto byte = [this](size_t at) { return static_cast<uint8_t>(buffer_[at]); };
  const auto unknown = [&byte](std::string_view what, size_t at) {
    return Status(
        StatusCode::kCorruption,
        fmt::format("unknown {} {} in the header of a compressed file; save it again with "
                    "rdbcompression yes",
                    what, byte(at)));
  };
  if (byte(3) != kVersion) return unknown("version", 3);
  if (byte(4) != kLz4 && byte(4) != kZstd) return unknown("codec", 4);
  if (byte(5) != 0) return unknown("reserved value", 5);
  if (byte(6) != kRdbContent) return unknown("kind of content", 6);
  if (byte(4) == kLz4) {
    codec_ = std::make_unique<Lz4Codec>();
  } else {
    codec_ = std::make_unique<ZstdCodec>();
  }
  input_ = std::string_view(buffer_).substr(0, 0);  // The codecs want no null pointer.
  return {};
}

Result<size_t> CompressedRdb::Read(char* out, size_t size) {
  if (codec_ == nullptr) KIWI_RETURN_IF_ERROR(ReadHeader());
  while (!ended_) {
    // Call the codec even without input, because it may still hold output.
    KIWI_ASSIGN_OR_RETURN(const Codec::Output output, codec_->Decompress(&input_, out, size));
    ended_ = output.ends_frame;
    if (output.bytes != 0) return output.bytes;
    if (ended_ || !input_.empty()) continue;
    KIWI_ASSIGN_OR_RETURN(const size_t fresh, read_(buffer_.data(), buffer_.size()));
    if (fresh == 0) return CompressedFileIsCut();
    input_ = {buffer_.data(), fresh};
  }
  return size_t{0};
}

}  // namespace kiwi::backup
