// Options and replies that SCAN, HSCAN, SSCAN and ZSCAN share. keys/scan.cc implements them.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "commands/core/command.h"
#include "keyspace/object.h"

namespace kiwi::commands {

// The glob pattern (base/glob.h) of KEYS and MATCH. As in Redis, a pattern with more than 1,000
// stars, not counting a final one, matches nothing.
class KeyPattern {
 public:
  // Matches() charges its work to `budget`, if given, and may return false once the budget is
  // overdrawn.
  explicit KeyPattern(std::string_view glob, Budget* budget = nullptr);

  bool Matches(std::string_view text) const;
  // slow() and too_complex() report how expensive matching has been since the last Forget(). Once
  // slow() is true, the caller must release the stripe locks before matching any more. Once
  // too_complex() is true, the caller must end the scan.
  bool slow() const { return excess_ > kSlowExcess; }
  bool too_complex() const { return excess_ > kTooComplexExcess; }
  void Forget() { excess_ = 0; }
  bool literal() const { return kind_ == Kind::kLiteral; }  // True if the pattern has no wildcards.

 private:
  enum class Kind : uint8_t { kAll, kNothing, kLiteral, kGlob };

  static constexpr size_t kSlowExcess = 200'000;  // Matching steps, about a millisecond.
  static constexpr size_t kTooComplexExcess = 500'000'000;

  std::string glob_;
  Kind kind_;
  Budget* budget_;
  mutable size_t excess_ = 0;
};

// The parsed options of a scan. The struct owns its strings, so a deferred reply can keep a copy.
struct ScanOptions {
  uint64_t cursor = 0;
  size_t count = 10;
  KeyPattern match{"*"};
  std::optional<keyspace::Type> type;  // SCAN only
  bool names_only = false;             // NOVALUES or NOSCORES
  std::optional<uint16_t> slot;        // CLUSTERSCAN only
};

enum class Scanned : uint8_t { kKeys, kHash, kSet, kZset };

// Both functions return false after replying with an error. ParseScanOptions starts at args[first].
bool ParseCursor(Context& ctx, std::string_view text, uint64_t* cursor);
bool ParseScanOptions(Context& ctx, size_t first, Scanned scanned, ScanOptions* options);

// Builds a scan's reply. The cursor and the element count come first in the reply, but are known
// only after all elements have been added.
class ScanReply {
 public:
  explicit ScanReply(resp::ReplyWriter& reply) : reply_(reply), begin_(reply.buffer().size()) {}
  void Add(std::string_view element) {
    reply_.Bulk(element);
    ++count_;
  }
  void End(uint64_t cursor);
  // Replies with an error instead if the scan has given up on `match`.
  void End(uint64_t cursor, const KeyPattern& match) {
    match.too_complex() ? Fail("ERR the pattern is too complex for this many elements")
                        : End(cursor);
  }
  // Removes all elements that were added, so that the scan can fail or be deferred.
  void TakeBack() { reply_.buffer().resize(begin_); }
  void Fail(std::string_view error) {
    TakeBack();
    reply_.Error(error);
  }

 private:
  resp::ReplyWriter& reply_;
  const size_t begin_;
  size_t count_ = 0;
};

// Charges ctx.budget for visiting up to `keys` keys of the database, including the empty hash table
// slots between them.
void SpendOnWalk(Context& ctx, uint64_t keys);
// Runs a SCAN of the selected database and writes its reply.
void ScanKeys(Context& ctx, const ScanOptions& options);
void ReplyScan(Context& ctx, uint64_t cursor, const std::vector<std::string_view>& elements);

}  // namespace kiwi::commands
