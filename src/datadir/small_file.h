// Reads and writes the small files in a data directory. Each file consists of a magic string, a
// format version, a body and a checksum, and is replaced atomically. Essential files are mirrored:
// they are stored twice, so that damage to one copy is harmless.
//
// All functions are thread-safe. The caller must hold the directory's lock to write.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "base/fields.h"
#include "base/status.h"

namespace kiwi::datadir {

inline constexpr char kMirrorSuffix[] = ".copy";

// Returns nullopt if the file is missing, and kCorruption if it is unreadable or fails its
// checksum.
Result<std::optional<std::string>> ReadSmallFile(const std::string& path);

// Works like ReadSmallFile, but uses the second copy if the first is damaged or missing.
Result<std::optional<std::string>> ReadMirrored(const std::string& path);
// Both copies are durable on return. After a crash, ReadMirrored finds the old or the new bytes.
Status WriteMirrored(const std::string& path, std::string_view bytes);
Status RemoveMirrored(const std::string& path);
// If one copy is damaged, missing or outdated, rewrites it from the other. Returns true if a copy
// was rewritten.
Result<bool> RestoreMirrored(const std::string& path);

struct SmallFileFormat {
  std::string_view name;  // Names the file in error messages.
  std::string_view magic;
  uint8_t version = 1;  // The version that is written. All earlier ones have the same body.

  std::string Wrap(std::string_view body) const;
  // Returns the body, which points into `bytes`. Returns kCorruption if the bytes are damaged, and
  // kSerialization if they have a newer format version.
  Result<std::string_view> Unwrap(std::string_view bytes) const;
  Status Damaged() const { return {StatusCode::kCorruption, "damaged " + std::string(name)}; }

  // Pack and Unpack are like Wrap and Unwrap, but also encode and decode a struct that has Fields()
  // (base/fields.h).
  std::string Pack(const auto& value) const { return Wrap(Encode(value)); }
  template <typename T>
  Result<T> Unpack(std::string_view bytes) const {
    KIWI_ASSIGN_OR_RETURN(const std::string_view body, Unwrap(bytes));
    std::optional<T> value = Decode<T>(body);
    if (!value) return Damaged();
    return *std::move(value);
  }
  // Returns nullopt if the file is missing. Errors name the file.
  template <typename T>
  Result<std::optional<T>> Read(const std::string& path,
                                decltype(ReadSmallFile)* read = &ReadSmallFile) const {
    KIWI_ASSIGN_OR_RETURN(const std::optional<std::string> bytes, read(path));
    if (!bytes) return std::optional<T>();
    Result<T> value = Unpack<T>(*bytes);
    if (!value.ok()) return value.status().WithContext(path);
    return std::optional<T>(*std::move(value));
  }
};

}  // namespace kiwi::datadir
