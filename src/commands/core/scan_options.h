// The arguments that SCAN and the SCANs of collections share, and their reply.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "commands/core/command.h"
#include "keyspace/object.h"

namespace kiwi::commands {

// A pattern as KEYS and MATCH take it: a glob (base/glob.h), but one with more than a thousand stars
// that something follows matches nothing, because Redis gives up there.
class KeyPattern {
 public:
  // Matching is charged to `budget`, if given. Nothing matches once that is overdrawn.
  explicit KeyPattern(std::string_view glob, Budget* budget = nullptr);

  bool Matches(std::string_view text) const;
  // Has taken so long that no stripe may be held meanwhile; or that whoever asks must be content with
  // what was found. It is the sum over all texts since Forget().
  bool slow() const { return excess_ > kSlowExcess; }
  bool hopeless() const { return excess_ > kHopelessExcess; }
  void Forget() { excess_ = 0; }
  bool literal() const { return kind_ == Kind::kLiteral; }  // matches only itself

 private:
  enum class Kind : uint8_t { kAll, kNothing, kLiteral, kGlob };

  static constexpr size_t kSlowExcess = 200'000;  // steps: about a millisecond
  static constexpr size_t kHopelessExcess = 500'000'000;

  std::string glob_;
  Kind kind_;
  Budget* budget_;
  mutable size_t excess_ = 0;
};

// The options own their texts, so deferred work may keep a copy.
struct ScanOptions {
  uint64_t cursor = 0;
  size_t count = 10;
  KeyPattern match{"*"};
  std::optional<keyspace::Type> type;  // SCAN only
  bool names_only = false;             // NOVALUES or NOSCORES is given.
  std::optional<uint16_t> slot;        // CLUSTERSCAN only
};

enum class Scanned : uint8_t { kKeys, kHash, kSet, kZset };

// Reads a cursor. False: the error is written.
bool ParseCursor(Context& ctx, std::string_view text, uint64_t* cursor);
// Reads the options from args[first] on.
bool ParseScanOptions(Context& ctx, size_t first, Scanned scanned, ScanOptions* options);
// The reply of a SCAN whose elements come one by one, and its cursor behind them.
class ScanReply {
 public:
  explicit ScanReply(protocol::ReplyWriter& reply) : reply_(reply), begin_(reply.buffer().size()) {}
  void Add(std::string_view element) {
    reply_.Bulk(element);
    ++count_;
  }
  void End(uint64_t cursor);
  // Nothing was written, but for the error.
  void TakeBack() { reply_.buffer().resize(begin_); }
  void Fail(std::string_view error) {
    TakeBack();
    reply_.Error(error);
  }

 private:
  protocol::ReplyWriter& reply_;
  const size_t begin_;
  size_t count_ = 0;
};

// Charges a walk over at most `keys` keys, and over the empty slots between them.
void SpendOnWalk(Context& ctx, uint64_t keys);
// Writes the reply to a SCAN of the database.
void ScanKeys(Context& ctx, const ScanOptions& options);
void ReplyScan(Context& ctx, uint64_t cursor, const std::vector<std::string_view>& elements);

}  // namespace kiwi::commands
