#include "storage/crypt/sealed_files.h"

#include <gtest/gtest.h>

#include <cstring>
#include <string>

#include "base/hash.h"
#include "base/random.h"

namespace kiwi::storage {
namespace {

// These sizes are those of docs/formats.md.
constexpr size_t kHeader = 70;
constexpr size_t kPlainPiece = 8192;
constexpr size_t kStoredPiece = kPlainPiece + 20;
constexpr Binding kOwnUsers = {FileRole::kUsers, 7};

std::shared_ptr<const Keyring> KeysOf(char digit, const std::string& more = "") {
  return Keyring::Parse(std::string(64, digit) + "\n" + more).value();
}

std::string RandomText(size_t size) {
  Random random(size + 1);
  std::string text(size, '\0');
  for (char& c : text) c = static_cast<char>(random.Next());
  return text;
}

StatusCode CodeOfUnsealing(const std::string& stored) {
  return UnsealText(KeysOf('a'), kOwnUsers, stored).status().code();
}

// Gives the full piece with this number a valid checksum, as an attacker would.
void MendChecksum(uint32_t number, std::string* stored) {
  char* const piece = stored->data() + kHeader + number * kStoredPiece;
  const uint32_t crc = ExtendCrc32c(number, {piece, kStoredPiece - sizeof(crc)});
  std::memcpy(piece + kStoredPiece - sizeof(crc), &crc, sizeof(crc));
}

TEST(SealedFiles, ReadsAnyRangeOfAnySize) {
  const auto files = WithEncryption(OpenMemoryFiles(), KeysOf('a'), kOwnUsers);
  Random random(1);
  for (const size_t size :
       {size_t{0}, size_t{1}, kPlainPiece - 1, kPlainPiece, kPlainPiece + 1, 5 * kPlainPiece}) {
    const std::string text = RandomText(size);
    const auto writer = files->Create("file").value();
    for (std::string_view rest = text; !rest.empty();) {
      const std::string_view part = rest.substr(0, random.Below(2 * kPlainPiece));
      ASSERT_TRUE(writer->Append(part).ok());
      rest.remove_prefix(part.size());
    }
    ASSERT_TRUE(writer->Sync().ok());
    const auto reader = files->Open("file").value();
    ASSERT_EQ(reader->size(), size);
    EXPECT_EQ(VerifySealedFile(reader->stored()).value(), KeysOf('a')->current());
    for (int i = 0; i < 50; ++i) {
      const size_t offset = random.Below(size + 1);
      std::string out(random.Below(3 * kPlainPiece), '\0');
      const size_t wanted = out.size();
      out.resize(reader->Read(offset, wanted, out.data()).value());
      ASSERT_EQ(out, text.substr(offset, wanted));
    }
  }
}

TEST(SealedFiles, EqualPiecesAndFilesHaveDifferentCiphertexts) {
  const std::string text(2 * kPlainPiece, 'x');
  const std::string first = SealText(KeysOf('a'), kOwnUsers, text).value();
  const std::string second = SealText(KeysOf('a'), kOwnUsers, text).value();
  EXPECT_NE(first.substr(kHeader, 32), second.substr(kHeader, 32));
  EXPECT_NE(first.substr(kHeader, 32), first.substr(kHeader + kStoredPiece, 32));
}

TEST(SealedFiles, DamageIsNeverTakenForAMissingKey) {
  const std::string stored = SealText(KeysOf('a'), kOwnUsers, RandomText(100)).value();
  for (size_t at = 0; at < stored.size(); ++at) {
    std::string flipped = stored;
    flipped[at] ^= 1;
    EXPECT_EQ(CodeOfUnsealing(flipped), StatusCode::kCorruption) << at;
    EXPECT_EQ(CodeOfUnsealing(stored.substr(0, at)), StatusCode::kCorruption) << at;
  }
}

TEST(SealedFiles, AMissingKeyIsNeverTakenForDamage) {
  const std::string stored = SealText(KeysOf('b'), kOwnUsers, "text").value();
  EXPECT_EQ(CodeOfUnsealing(stored), StatusCode::kConfig);
  EXPECT_EQ(UnsealText(Keyring::Plain(), kOwnUsers, stored).status().code(), StatusCode::kConfig);
  EXPECT_EQ(UnsealText(KeysOf('a', std::string(64, 'B')), kOwnUsers, stored).value(), "text");
}

TEST(SealedFiles, MovedForeignAndMissingPiecesAreDetected) {
  const std::string text = RandomText(3 * kPlainPiece);
  const std::string stored = SealText(KeysOf('a'), kOwnUsers, text).value();
  const std::string other = SealText(KeysOf('a'), kOwnUsers, text).value();
  std::string same = stored;
  MendChecksum(1, &same);
  ASSERT_EQ(same, stored);
  for (const std::string& piece :
       {stored.substr(kHeader, kStoredPiece), other.substr(kHeader + kStoredPiece, kStoredPiece)}) {
    std::string changed = stored;
    changed.replace(kHeader + kStoredPiece, kStoredPiece, piece);
    MendChecksum(1, &changed);
    EXPECT_EQ(CodeOfUnsealing(changed), StatusCode::kCorruption);
  }
  EXPECT_EQ(CodeOfUnsealing(stored.substr(0, kHeader + 2 * kStoredPiece)), StatusCode::kCorruption);
}

TEST(SealedFiles, AnotherRoleOrOwnerIsRefusedEvenWithAForgedHeader) {
  for (const Binding& binding : {Binding{FileRole::kCheckpoint, 7}, Binding{FileRole::kUsers, 8},
                                 Binding{FileRole::kUsers, std::nullopt}}) {
    std::string stored = SealText(KeysOf('a'), binding, "text").value();
    EXPECT_EQ(CodeOfUnsealing(stored), StatusCode::kCorruption);
    EXPECT_EQ(UnsealText(KeysOf('a'), {binding.role, std::nullopt}, stored).value(), "text");

    constexpr size_t kCrcAt = kHeader - 4;
    constexpr size_t kBindingAt = kCrcAt - 9;
    stored.replace(kBindingAt, 9, SealText(KeysOf('a'), kOwnUsers, "").value(), kBindingAt, 9);
    const uint32_t crc = ExtendCrc32c(0, {stored.data(), kCrcAt});
    std::memcpy(stored.data() + kCrcAt, &crc, sizeof(crc));
    const Status forged = UnsealText(KeysOf('a'), kOwnUsers, stored).status();
    EXPECT_NE(forged.message().find("fails authentication"), std::string::npos)
        << forged.ToString();
  }
}

TEST(SealedFiles, PlainFilesNeedTheKeyNone) {
  EXPECT_EQ(CodeOfUnsealing("text"), StatusCode::kCorruption);
  EXPECT_EQ(UnsealText(KeysOf('a', "# a comment\n none # another"), kOwnUsers, "text").value(),
            "text");
}

}  // namespace
}  // namespace kiwi::storage
