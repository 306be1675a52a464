#include "backup/redis_commands.h"

#include <hiredis/hiredis.h>

#include <array>
#include <cstdlib>
#include <new>
#include <span>
#include <utility>

#include "base/numbers.h"
#include "base/text.h"
#include "keyspace/json/cbor.h"
#include "keyspace/rdb/format/codes.h"
#include "keyspace/rdb/format/encoding.h"
#include "keyspace/rdb/format/value_parser.h"
#include "keyspace/rdb/values/encoder.h"

namespace kiwi::backup {

// --- Parsing ---

namespace {

constexpr size_t kLengthLineBytesMax = 32;

Status NotACommand(const std::string& reason) {
  return {StatusCode::kCorruption, "expected a command: " + reason};
}

}  // namespace

CommandReader::CommandReader() : reader_(redisReaderCreate(), redisReaderFree) {
  if (reader_ == nullptr) throw std::bad_alloc();
}

void CommandReader::Feed(std::string_view bytes) {
  // If this fails, Next() returns the error.
  redisReaderFeed(reader_.get(), bytes.data(), bytes.size());
  fed_bytes_ += bytes.size();
}

std::string_view CommandReader::Unparsed() const {
  return {reader_->buf + reader_->pos, reader_->len - reader_->pos};
}

Result<bool> CommandReader::Next(std::vector<std::string>* args) {
  if (reader_->err != 0) return NotACommand(reader_->errstr);
  if (!within_command_) {
    // A master may send newlines between commands, and an AOF has lines such as "#TS:1700000000".
    // hiredis would reject both.
    while (Unparsed().starts_with('\n') || Unparsed().starts_with('#')) {
      const size_t line_end = Unparsed().find('\n');
      if (line_end == std::string_view::npos) return false;
      reader_->pos += line_end + 1;
    }
    if (Unparsed().empty()) return false;
  }

  void* parsed = nullptr;
  if (redisReaderGetReply(reader_.get(), &parsed) != REDIS_OK) return NotACommand(reader_->errstr);
  within_command_ = parsed == nullptr;
  if (within_command_) {
    // Reject an overlong length line here, because hiredis would keep buffering it forever.
    const std::string_view line = Unparsed().substr(0, Unparsed().find('\n'));
    if (line.size() >= kLengthLineBytesMax) return NotACommand("a length has too many digits");
    return false;
  }

  const std::unique_ptr<redisReply, void (*)(void*)> array(static_cast<redisReply*>(parsed),
                                                           freeReplyObject);
  if (array->type != REDIS_REPLY_ARRAY || array->elements == 0) {
    return NotACommand("expected an array of arguments");
  }
  args->clear();
  for (const redisReply* arg : std::span(array->element, array->elements)) {
    if (arg->type != REDIS_REPLY_STRING) return NotACommand("an argument is not a string");
    args->emplace_back(arg->str, arg->len);
  }
  bytes_ = fed_bytes_ - Unparsed().size();
  return true;
}

std::vector<std::vector<std::string>> DecodeCommands(std::string_view bytes) {
  CommandReader reader;
  reader.Feed(bytes);
  std::vector<std::vector<std::string>> commands;
  for (std::vector<std::string> args; reader.Next(&args).value();) commands.push_back(args);
  return commands;
}

// --- Translating ---

namespace {

// Removes the options of XADD and XTRIM that the source has already applied. Returns false if the
// entry is a duplicate.
// - LIMIT is removed. The source rewrites an approximate trim as "MAXLEN = 7 LIMIT 100", which only
//   a replica accepts. The length already accounts for the limit.
// - IDMP reveals duplicates: the source replaces the id "*" unless the entry is one.
// - KEEPREF is removed, because it is the default.
bool DropStreamOptions(RedisCommand* command) {
  RedisCommand& args = *command;
  bool idempotent = false;
  for (size_t i = 2; i < args.size();) {
    const std::string& option = args[i];
    size_t dropped = 0;
    if (EqualsLower(option, "keepref")) {
      dropped = 1;
    } else if (EqualsLower(option, "limit")) {
      dropped = 2;
    } else if (EqualsLower(option, "idmp") || EqualsLower(option, "idmpauto")) {
      i += EqualsLower(option, "idmp") ? 3 : 2;
      idempotent = true;
    } else if (EqualsLower(option, "maxlen") || EqualsLower(option, "minid")) {
      i += i + 1 < args.size() && (args[i + 1] == "=" || args[i + 1] == "~") ? 3 : 2;
    } else if (EqualsLower(option, "nomkstream") || EqualsLower(option, "delref") ||
               EqualsLower(option, "acked")) {
      ++i;
    } else {
      return !idempotent || option != "*";  // `option` is now the id of the new entry.
    }
    if (i + dropped > args.size()) break;
    const auto at = args.begin() + static_cast<ptrdiff_t>(i);
    args.erase(at, at + static_cast<ptrdiff_t>(dropped));
  }
  return true;
}

// Removes IFEQ and similar conditions from a SET, because Kiwi does not know all of them. That is
// safe: the source replicates a SET only if its condition held.
void DropSetCondition(RedisCommand* command) {
  RedisCommand& args = *command;
  for (size_t i = 3; i + 1 < args.size(); ++i) {
    const std::string option = AsciiLower(args[i]);
    if (option != "ifeq" && option != "ifne" && option != "ifdeq" && option != "ifdne") continue;
    const auto at = args.begin() + static_cast<ptrdiff_t>(i);
    args.erase(at, at + 2);
    return;
  }
}

// Converts hexadecimal scores, which servers before Valkey 9 accept and replicate, to decimal. In
// ZADD and ZINCRBY, every second argument from the end is a score or an option.
void MakeScoresDecimal(RedisCommand* command) {
  for (size_t size = command->size(); size >= 4; size -= 2) {
    std::string& text = (*command)[size - 2];
    if (text.find_first_of("xX") == std::string::npos) continue;
    char* end = nullptr;
    const double score = std::strtod(text.c_str(), &end);
    if (end != text.c_str() + text.size()) continue;
    std::array<char, kMaxDoubleChars> digits;
    text.assign(digits.data(), FormatDouble(digits.data(), score));
  }
}

// Replaces the LREM count INT64_MIN, which only servers before Redis 7.0 accept, by an equivalent
// valid count.
void ClampRemoveCount(RedisCommand* command) {
  if ((*command)[2] == std::to_string(INT64_MIN)) (*command)[2] = std::to_string(-INT64_MAX);
}

}  // namespace

bool TranslateCommand(RedisCommand* command) {
  RedisCommand& args = *command;
  if (EqualsLower(args[0], "xadd") || EqualsLower(args[0], "xtrim")) {
    return DropStreamOptions(command);
  }
  if (EqualsLower(args[0], "set")) {
    DropSetCondition(command);
  } else if (EqualsLower(args[0], "zadd") || EqualsLower(args[0], "zincrby")) {
    MakeScoresDecimal(command);
  } else if (EqualsLower(args[0], "lrem") && args.size() == 4) {
    ClampRemoveCount(command);
  } else if (args.size() > 3 && AsciiLower(args[0]).starts_with("restore")) {
    ConvertDocumentPayload(&args[3]);
  }
  return !EqualsLower(args[0], "ping");
}

std::optional<std::string> ConvertDocument(std::string_view body) {
  struct Converter final : rdb::ValueVisitor {
    bool OnDocument(uint64_t /*id*/, std::string&& cbor) override {
      text = json::TextOfCbor(cbor);
      return text.has_value();
    }
    bool ConsumeString(rdb::Input& in, std::string* out) override { return in.ReadString(out); }
    std::optional<std::string> text;
  };
  rdb::Input in(body);
  rdb::TypeCode code{};
  uint64_t id = 0;
  if (!in.ReadFixed(&code) || code != rdb::TypeCode::kModule2 ||
      !rdb::Input(in.rest()).ReadLength(&id) || id != rdb::kJsonCborId)
    return std::nullopt;
  Converter converter;
  if (!ParseValue(*rdb::FindLayout(code), in, converter) || !in.rest().empty() || !converter.text)
    return std::nullopt;
  return rdb::EncodeDocument(*converter.text);
}

void ConvertDocumentPayload(std::string* payload) {
  // Checking the type first saves the checksum of other values.
  if (!payload->starts_with(static_cast<char>(rdb::TypeCode::kModule2))) return;
  if (std::optional<std::string> body = ConvertDocument(rdb::OpenPayload(*payload).value_or("")))
    *payload = rdb::SealPayload(std::move(*body));
}

}  // namespace kiwi::backup
