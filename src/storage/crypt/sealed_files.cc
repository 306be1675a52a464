#include "storage/crypt/sealed_files.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <optional>
#include <utility>

#include "base/coding.h"
#include "base/hash.h"

namespace kiwi::storage {
namespace {

constexpr std::string_view kSealedMagic = "KIWISEAL";
constexpr uint8_t kSealedVersion = 1;
constexpr size_t kCrcBytes = sizeof(uint32_t);
constexpr size_t kWrappedKeyOffset = kSealedMagic.size() + sizeof(kSealedVersion);
constexpr size_t kBindingOffset = kWrappedKeyOffset + kWrappedKeyBytes;
constexpr size_t kSealedHeaderBytes =
    kBindingOffset + sizeof(FileRole) + sizeof(uint64_t) + kCrcBytes;
// A file is encrypted in pieces of this size. The last piece is always shorter than this, so
// truncation at a piece boundary can be detected.
constexpr size_t kPiecePlainBytes = 8 << 10;
constexpr size_t kPieceStoredBytes = kPiecePlainBytes + kTagBytes + kCrcBytes;
constexpr char kTextName[] = "text";

// Appends the checksum of out->substr(begin).
void AppendCrc(uint64_t seed, size_t begin, std::string* out) {
  PutFixed(out, ExtendCrc32c(static_cast<uint32_t>(seed), std::string_view(*out).substr(begin)));
}

// Removes the checksum from the end of `bytes`, and returns true if it matches.
bool TakeCrc(uint64_t seed, std::string_view* bytes) {
  if (bytes->size() < kCrcBytes) return false;
  std::string_view stored = bytes->substr(bytes->size() - kCrcBytes);
  bytes->remove_suffix(kCrcBytes);
  uint32_t crc = 0;
  return GetFixed(&stored, &crc) && crc == ExtendCrc32c(static_cast<uint32_t>(seed), *bytes);
}

// Returns nullopt if the file is not encrypted.
Result<std::optional<std::string>> ReadSealedHeader(const FileReader& file) {
  Result<std::string> header = file.ReadUpTo(0, kSealedHeaderBytes);
  // Report any read error as kCorruption, because storage engines report a damaged table as a
  // generic I/O error.
  if (!header.ok()) return Status(StatusCode::kCorruption, std::string(header.status().message()));
  if (!header->starts_with(kSealedMagic)) return std::optional<std::string>();
  if (std::string_view in = *header; in.size() != kSealedHeaderBytes || !TakeCrc(0, &in))
    return Status(StatusCode::kCorruption, "the encryption header is damaged");
  if (const auto version = static_cast<uint8_t>((*header)[kSealedMagic.size()]);
      version != kSealedVersion) {
    return Status(StatusCode::kSerialization,
                  fmt::format("the file is encrypted in format {}; this build reads {}", version,
                              kSealedVersion));
  }
  return std::optional<std::string>(*std::move(header));
}

Status CheckBinding(std::string_view header, const Binding& wanted) {
  header.remove_prefix(kBindingOffset);
  FileRole role{};
  uint64_t owner = 0;
  if (!GetFixed(&header, &role) || !GetFixed(&header, &owner) || role != wanted.role)
    return {StatusCode::kCorruption, "the encrypted file has another role: it was swapped"};
  if (!wanted.owner || owner == *wanted.owner) return {};
  return {StatusCode::kCorruption,
          "the encrypted file belongs to another node or cluster: it was swapped"};
}

// Returns the number of the file's last piece. The file must have a complete header.
uint64_t LastPiece(const FileReader& file) {
  return (file.size() - kSealedHeaderBytes) / kPieceStoredBytes;
}

uint64_t PieceOffset(uint64_t number) { return kSealedHeaderBytes + number * kPieceStoredBytes; }

// Removes the next piece from `stored`, and returns its ciphertext and tag.
Result<std::string_view> TakePiece(uint64_t number, std::string_view* stored) {
  std::string_view piece = stored->substr(0, kPieceStoredBytes);
  stored->remove_prefix(piece.size());
  if (TakeCrc(number, &piece) && piece.size() >= kTagBytes) return piece;
  return Status(
      StatusCode::kCorruption,
      fmt::format("the encrypted piece at offset {} is damaged or cut short", PieceOffset(number)));
}

class SealedWriter final : public FileWriter {
 public:
  SealedWriter(std::unique_ptr<FileWriter> file, std::unique_ptr<Sealer> sealer,
               const Binding& binding)
      : file_(std::move(file)), sealer_(std::move(sealer)), header_(kSealedMagic) {
    PutFixed(&header_, kSealedVersion);
    header_ += sealer_->wrapped_key();
    PutFixed(&header_, binding.role);
    PutFixed(&header_, binding.owner.value_or(0));
    AppendCrc(0, 0, &header_);
    unwritten_ = header_;
  }

  Status Append(std::string_view bytes) override {
    KIWI_CHECK(!ended_, "a sync ends an encrypted file");
    if (piece_.size() + bytes.size() < kPiecePlainBytes) {
      piece_ += bytes;
      return {};
    }
    while (!bytes.empty()) {
      const std::string_view part = bytes.substr(0, kPiecePlainBytes - piece_.size());
      bytes.remove_prefix(part.size());
      piece_ += part;
      if (piece_.size() == kPiecePlainBytes) KIWI_RETURN_IF_ERROR(SealPiece());
    }
    return WritePieces();
  }

  Status Sync() override {
    if (!std::exchange(ended_, true)) {
      KIWI_RETURN_IF_ERROR(SealPiece());
      KIWI_RETURN_IF_ERROR(WritePieces());
    }
    return file_->Sync();
  }
  Status SyncPart() override { return file_->SyncPart(); }

 private:
  Status SealPiece() {
    const uint64_t number = sealer_->next_number();
    const size_t begin = unwritten_.size();
    const Status sealed = sealer_->Seal(header_, piece_, &unwritten_);
    piece_.clear();
    AppendCrc(number, begin, &unwritten_);
    return sealed;
  }

  Status WritePieces() {
    const Status written = file_->Append(unwritten_);
    unwritten_.clear();
    return written;
  }

  const std::unique_ptr<FileWriter> file_;
  const std::unique_ptr<Sealer> sealer_;
  std::string header_;
  std::string piece_;      // plain bytes that do not fill a piece yet
  std::string unwritten_;  // encrypted bytes, ready to be written
  bool ended_ = false;
};

class SealedReader final : public FileReader {
 public:
  SealedReader(std::unique_ptr<FileReader> file, std::string header, const SecretKey& key)
      : file_(std::move(file)), header_(std::move(header)), key_(key) {}

  // Sets size_ by decrypting the last piece, which also detects truncation. Call this before any
  // other method.
  Status ReadSize() {
    const uint64_t last = LastPiece(*file_);
    KIWI_ASSIGN_OR_RETURN(const std::string plain, ReadPieces(last, last));
    size_ = last * kPiecePlainBytes + plain.size();
    return {};
  }

  uint64_t size() const override { return size_; }
  const FileReader& stored() const override { return *file_; }

  Result<size_t> Read(uint64_t offset, size_t size, char* out) const override {
    if (offset >= size_ || size == 0) return size_t{0};
    const uint64_t end = std::min<uint64_t>(offset + size, size_);
    KIWI_ASSIGN_OR_RETURN(const std::string plain,
                          ReadPieces(offset / kPiecePlainBytes, (end - 1) / kPiecePlainBytes));
    const size_t skipped = offset % kPiecePlainBytes;
    return plain.copy(out, end - offset, std::min(skipped, plain.size()));
  }

 private:
  Result<std::string> ReadPieces(uint64_t first, uint64_t last) const {
    const uint64_t count = last + 1 - first;
    KIWI_ASSIGN_OR_RETURN(const std::string bytes,
                          file_->ReadUpTo(PieceOffset(first), count * kPieceStoredBytes));
    KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<Unsealer> unsealer, Unsealer::Create(key_));
    std::string_view rest = bytes;
    std::string plain;
    plain.reserve(count * kPiecePlainBytes);
    std::string piece;
    for (uint64_t number = first; number <= last; ++number) {
      KIWI_ASSIGN_OR_RETURN(const std::string_view sealed, TakePiece(number, &rest));
      if (const Status status = unsealer->Unseal(number, header_, sealed, &piece); !status.ok())
        return status.WithContext(fmt::format("the piece at offset {}", PieceOffset(number)));
      plain += piece;
    }
    return plain;
  }

  const std::unique_ptr<FileReader> file_;
  const std::string header_;
  const SecretKey key_;
  uint64_t size_ = 0;
};

Result<std::unique_ptr<FileReader>> UnsealFile(std::unique_ptr<FileReader> file,
                                               const Keyring& keys, const Binding& binding) {
  KIWI_ASSIGN_OR_RETURN(std::optional<std::string> header, ReadSealedHeader(*file));
  if (!header) {
    if (keys.allows_plain()) return file;
    return Status(StatusCode::kCorruption,
                  "it is not encrypted, and the keys lack the line \"none\" that would allow that");
  }
  KIWI_RETURN_IF_ERROR(CheckBinding(*header, binding));
  KIWI_ASSIGN_OR_RETURN(const SecretKey key, keys.Unwrap(std::string_view(*header).substr(
                                                 kWrappedKeyOffset, kWrappedKeyBytes)));
  auto reader = std::make_unique<SealedReader>(std::move(file), *std::move(header), key);
  KIWI_RETURN_IF_ERROR(reader->ReadSize());
  return std::unique_ptr<FileReader>(std::move(reader));
}

class SealedFiles final : public Files {
 public:
  SealedFiles(std::shared_ptr<Files> stored, std::shared_ptr<const Keyring> keys, Binding binding)
      : stored_(std::move(stored)), keys_(std::move(keys)), binding_(binding) {}

  Result<std::unique_ptr<FileWriter>> Create(const std::string& name) override {
    KIWI_ASSIGN_OR_RETURN(std::unique_ptr<Sealer> sealer, keys_->NewSealer());
    KIWI_ASSIGN_OR_RETURN(std::unique_ptr<FileWriter> file, stored_->Create(name));
    if (sealer == nullptr) return file;
    return std::unique_ptr<FileWriter>(
        std::make_unique<SealedWriter>(std::move(file), std::move(sealer), binding_));
  }
  Result<std::unique_ptr<FileReader>> Open(const std::string& name) const override {
    KIWI_ASSIGN_OR_RETURN(std::unique_ptr<FileReader> file, stored_->Open(name));
    return UnsealFile(std::move(file), *keys_, binding_);
  }
  Status Replace(const std::string& from, const std::string& to) override {
    return stored_->Replace(from, to);
  }
  Status Remove(const std::string& name) override { return stored_->Remove(name); }
  void DropCache(const std::string& name) override { stored_->DropCache(name); }

 private:
  const std::shared_ptr<Files> stored_;
  const std::shared_ptr<const Keyring> keys_;
  const Binding binding_;
};

// Encrypts or decrypts `bytes` by writing them to `in` and reading them back from `out`. Both are
// views of the same files, one with encryption and one without.
Result<std::string> PassText(std::string_view bytes, Files& in, const Files& out) {
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<FileWriter> writer, in.Create(kTextName));
  KIWI_RETURN_IF_ERROR(writer->Append(bytes));
  KIWI_RETURN_IF_ERROR(writer->Sync());
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<FileReader> reader, out.Open(kTextName));
  return reader->ReadUpTo(0, reader->size());
}

}  // namespace

std::unique_ptr<Files> WithEncryption(std::shared_ptr<Files> stored,
                                      std::shared_ptr<const Keyring> keys, Binding binding) {
  return std::make_unique<SealedFiles>(std::move(stored), std::move(keys), binding);
}

Result<std::string> SealText(const std::shared_ptr<const Keyring>& keys, Binding binding,
                             std::string_view text) {
  const std::shared_ptr<Files> memory = OpenMemoryFiles();
  return PassText(text, *WithEncryption(memory, keys, binding), *memory);
}

Result<std::string> UnsealText(const std::shared_ptr<const Keyring>& keys, Binding binding,
                               std::string_view stored) {
  const std::shared_ptr<Files> memory = OpenMemoryFiles();
  return PassText(stored, *memory, *WithEncryption(memory, keys, binding));
}

Result<KeyId> VerifySealedFile(const FileReader& stored) {
  KIWI_ASSIGN_OR_RETURN(const std::optional<std::string> header, ReadSealedHeader(stored));
  KeyId id = kNoKey;
  if (!header) return id;
  std::string_view wrapped = std::string_view(*header).substr(kWrappedKeyOffset);
  GetFixed(&wrapped, &id);
  for (uint64_t number = 0; number <= LastPiece(stored); ++number) {
    KIWI_ASSIGN_OR_RETURN(const std::string bytes,
                          stored.ReadUpTo(PieceOffset(number), kPieceStoredBytes));
    std::string_view piece = bytes;
    KIWI_RETURN_IF_ERROR(TakePiece(number, &piece).status());
  }
  return id;
}

}  // namespace kiwi::storage
