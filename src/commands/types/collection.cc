#include "commands/types/collection.h"

#include <algorithm>
#include <cmath>
#include <cstdlib>
#include <memory>
#include <string>
#include <utility>

#include "base/extended.h"
#include "commands/core/args.h"
#include "commands/core/blocking.h"
#include "keyspace/old_rules.h"
#include "keyspace/types/hash_table.h"
#include "keyspace/types/value_cursor.h"

namespace kiwi::commands {
namespace {

bool AnyExists(Args keys, const keyspace::Db& db) {
  return std::any_of(keys.begin(), keys.end(),
                     [&](std::string_view key) { return db.FindNoTouch(key) != nullptr; });
}

std::optional<int64_t> TimeoutAt(Args args, size_t at) {
  ArgParser parser(args, at);
  const int64_t timeout_ms = NextTimeoutMs(parser);
  return parser.ok() ? std::optional(timeout_ms) : std::nullopt;
}

void AddMatchingField(ScanReply& scan, const ScanOptions& options, keyspace::HashField pair) {
  if (!options.match.Matches(pair.field)) return;
  scan.Add(pair.field);
  if (!options.names_only) scan.Add(pair.value);
}

}  // namespace

bool NamesFewRanks(Args args) {
  ArgParser parser(args, 2);
  const int64_t first = parser.Int();
  const int64_t last = parser.Int();
  return parser.ok() && (first < 0) == (last < 0) && std::cmp_less(last - first, kShortCount);
}

int64_t NextTimeoutMs(ArgParser& parser) {
  const std::string_view text = parser.Next();
  Extended checked;
  parser.Require(Extended::Parse(text, &checked), "ERR timeout is not a float or out of range");
  if (!parser.ok()) return 0;
  const double ms = std::ceil(std::strtod(std::string(text).c_str(), nullptr) * 1000);
  parser.Require(ms >= 0, "ERR timeout is negative");
  parser.Require(ms <= static_cast<double>(kTimeoutMsMax), kTimeoutOutOfRange);
  return parser.ok() ? static_cast<int64_t>(ms) : 0;
}

bool TimeoutArg(Context& ctx, std::string_view text) {
  ArgParser parser({&text, 1}, 0);
  NextTimeoutMs(parser);
  return parser.Check(ctx);
}

PopRequest ParsePopRequest(ArgParser& parser, const PopEnds& ends) {
  const int64_t keys = parser.IntAtLeast(1, "ERR numkeys should be greater than 0");
  PopRequest request = {.keys = parser.Take(static_cast<uint64_t>(keys)),
                        .last = parser.Choose(ends)};
  if (parser.Eat("count", 1)) {
    request.count = static_cast<size_t>(parser.IntAtLeast(1, "ERR count should be greater than 0"));
  }
  parser.Require(parser.done());
  return request;
}

std::optional<int64_t> TimeoutOfKeys(Args args) { return TimeoutAt(args, args.size() - 1); }
std::optional<int64_t> TimeoutOfRequest(Args args) { return TimeoutAt(args, 1); }

bool ReadyOfKeys(Args args, const keyspace::Db& db) {
  return !TimeoutOfKeys(args) || AnyExists(args.subspan(1, args.size() - 2), db);
}

bool ReadyOfRequest(Args args, const keyspace::Db& db, const PopEnds& ends) {
  ArgParser parser(args, 1);
  NextTimeoutMs(parser);
  const PopRequest request = ParsePopRequest(parser, ends);
  return !parser.ok() || AnyExists(request.keys, db);
}

size_t DemandOfRequest(Args args, const PopEnds& ends) {
  ArgParser parser(args, 2);
  const PopRequest request = ParsePopRequest(parser, ends);
  return parser.ok() ? request.count : 0;
}

RandomPicks ParseRandomPicks(ArgParser& parser, std::string_view option) {
  const RandomPicks picks = {.count = parser.IntBetween(-INT64_MAX, INT64_MAX),
                             .with_values = parser.Eat(option)};
  parser.Require(parser.done());
  parser.Require(!picks.with_values || std::abs(picks.count) <= INT64_MAX / 2,
                 "ERR value is out of range");
  return picks;
}

int64_t ParseCardLimit(ArgParser& parser) {
  int64_t limit = 0;
  while (parser.Eat("limit", 1)) limit = parser.IntAtLeast(0, "ERR LIMIT can't be negative");
  parser.Require(parser.done());
  return limit;
}

uint64_t ScanByPosition(uint64_t cursor, size_t count, size_t size,
                        FunctionRef<void(size_t)> visit) {
  size_t position = cursor == 0 ? size : std::min<uint64_t>(cursor, size);
  for (; position > 0 && count > 0; --count) visit(--position);
  return position;
}

void ScanFields(Context& ctx, const keyspace::Object& object, const ScanOptions& options) {
  const keyspace::LiveHash hash(ctx.db, object);
  const keyspace::HashReader stored(object);
  if (stored.table() != nullptr && Follows(ctx.db, keyspace::old::kScanByPosition)) {
    ScanReply scan(ctx.reply);
    return scan.End(ScanByPosition(options.cursor, options.count, stored.size(), [&](size_t i) {
      if (hash.Get(stored.At(i).field)) AddMatchingField(scan, options, stored.At(i));
    }));
  }
  if (!IsLongScan(ctx, object, stored.size(), options.count)) {
    const auto gives_up = [&] { return options.match.slow() && ctx.deferred != nullptr; };
    ScanReply scan(ctx.reply);
    const uint64_t next = hash.Scan(options.cursor, options.count, [&](keyspace::HashField pair) {
      if (!gives_up()) AddMatchingField(scan, options, pair);
    });
    if (!gives_up()) return scan.End(next);
    scan.TakeBack();
  }
  if (!MayDefer(ctx, 2 * sizeof(void*) * std::min(options.count, stored.size()))) return;
  const std::optional<keyspace::ScanPage> page = hash.Page(options.cursor, options.count);
  const std::shared_ptr<keyspace::FieldsImage> some =
      page ? stored.table()->Hold(page->positions) : nullptr;
  const auto all = page ? nullptr : std::make_shared<keyspace::HashCursor>(ctx.db, object);
  const uint64_t next = page ? page->next : 0;
  ctx.deferred->Add(ctx.reply, 0, [some, all, options, next](resp::ReplyWriter& reply) {
    ScanReply scan(reply);
    const auto add = [&](keyspace::HashField pair) {
      if (!options.match.too_complex()) AddMatchingField(scan, options, pair);
    };
    if (all != nullptr) all->ForEach(add);
    for (size_t i = 0; some != nullptr && i < some->count(); ++i) add(some->At(i));
    scan.End(next, options.match);
    return true;
  });
}

}  // namespace kiwi::commands
