// Argument parsing, typed key lookups and common error texts for handlers.
//
// Functions here that take a Context and return bool write an error reply before returning false,
// so the handler only needs to return.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "commands/core/command.h"
#include "keyspace/keyspace.h"

namespace kiwi::commands {

inline constexpr std::string_view kSyntaxError = "ERR syntax error";
// Start scripts and liveness probes compare this whole text.
inline constexpr std::string_view kLoadingError = "LOADING Redis is loading the dataset in memory";
inline constexpr std::string_view kWrongType =
    "WRONGTYPE Operation against a key holding the wrong kind of value";
inline constexpr std::string_view kNotInteger = "ERR value is not an integer or out of range";
inline constexpr std::string_view kNotFloat = "ERR value is not a valid float";
inline constexpr std::string_view kNoSuchKey = "ERR no such key";
inline constexpr std::string_view kSameObject = "ERR source and destination objects are the same";
inline constexpr std::string_view kDbOutOfRange = "ERR DB index is out of range";
inline constexpr std::string_view kIncrementOverflow = "ERR increment or decrement would overflow";
inline constexpr std::string_view kIncrementNan = "ERR increment would produce NaN or Infinity";

// The longest string that a command may build: proto-max-bulk-len.
inline int64_t MaxStringBytes(const Context& ctx) {
  return ctx.keyspace.Get(&keyspace::KeyspaceOptions::proto_max_bulk_len);
}

// Compares ASCII letters without regard to case. `lower` must be in lower case.
inline bool EqualsIgnoreCase(std::string_view text, std::string_view lower) {
  if (text.size() != lower.size()) return false;
  for (size_t i = 0; i < text.size(); ++i) {
    const char c = text[i];
    if ((c >= 'A' && c <= 'Z' ? static_cast<char>(c | 0x20) : c) != lower[i]) return false;
  }
  return true;
}
// Cuts `text` at its first NUL, as Redis does when it quotes an argument in an error.
std::string_view UpToNul(std::string_view text);

// One entry in a table of alternative keywords, such as MIN | MAX. `word` must be in lower case.
template <typename T>
struct Keyword {
  std::string_view word;
  T value;
};

template <typename T, size_t kCount>
std::optional<T> FindKeyword(std::string_view text, const Keyword<T> (&keywords)[kCount]) {
  for (const Keyword<T>& keyword : keywords) {
    if (EqualsIgnoreCase(text, keyword.word)) return keyword.value;
  }
  return std::nullopt;
}

// Reads arguments from left to right:
//
//   ArgParser parser(ctx.args, 2);
//   while (parser.More()) {
//     if (parser.Eat("count", 1)) {
//       count = parser.Int();
//     } else if (!parser.EatFlag("justid", &only_ids)) {
//       parser.Reject();
//     }
//   }
//   if (!parser.Check(ctx)) return;
//
// The parser keeps the first error, so the order of the calls is the order of the errors. Every
// method stays safe after an error, but its result is then meaningless. Parsing needs no Context,
// so a handler can share its parsing function with the callbacks of its CommandSpec (find_keys,
// is_short). Keywords are given in lower case and match in any case. `args` must outlive the
// parser.
class ArgParser {
 public:
  ArgParser(Args args, size_t first) : args_(args), at_(std::min(first, args.size())) {}

  bool done() const { return at_ == args_.size(); }
  // Returns true while arguments remain and no error has occurred.
  bool More() const { return ok() && !done(); }
  size_t position() const { return at_; }
  Args rest() const { return args_.subspan(at_); }
  std::string_view Peek() const { return done() ? std::string_view() : args_[at_]; }

  // --- options: these consume a keyword if it is next and at least `values` arguments follow it
  // ---

  bool Eat(std::string_view word, size_t values = 0) {
    if (rest().size() <= values || !EqualsIgnoreCase(args_[at_], word)) return false;
    ++at_;
    return true;
  }
  template <typename T, size_t kCount>
  std::optional<T> Eat(const Keyword<T> (&keywords)[kCount], size_t values = 0) {
    if (rest().size() <= values) return std::nullopt;
    const std::optional<T> value = FindKeyword(args_[at_], keywords);
    if (value) ++at_;
    return value;
  }
  bool EatFlag(std::string_view word, bool* flag) { return Eat(word) && (*flag = true); }
  // If the next argument is one of `keywords`, consumes it and stores its value in *chosen. Fails
  // with a syntax error if *chosen already holds a different value.
  template <typename T, size_t kCount>
  bool EatExclusive(const Keyword<T> (&keywords)[kCount], std::optional<T>* chosen,
                    size_t values = 0) {
    const std::optional<T> value = Eat(keywords, values);
    if (!value) return false;
    Require(!*chosen || *chosen == value);
    *chosen = value;
    return true;
  }

  // --- values: a missing one is a syntax error, and a malformed one fails with `error` ---

  std::string_view Next() {
    Require(!done());
    return done() ? std::string_view() : args_[at_++];
  }
  // Consumes and returns the next `count` arguments. If fewer are left, fails with `error` and
  // returns an empty span.
  Args Take(uint64_t count, std::string_view error = kSyntaxError);
  template <typename T, size_t kCount>
  T Choose(const Keyword<T> (&keywords)[kCount], std::string_view error = kSyntaxError) {
    const std::optional<T> value = FindKeyword(Next(), keywords);
    Require(value.has_value(), error);
    return value.value_or(keywords[0].value);
  }
  int64_t Int(std::string_view error = kNotInteger);
  // Parses an integer. If it is below `min`, fails with `error` and returns `min`.
  int64_t IntAtLeast(int64_t min, std::string_view error);
  // Parses an integer. If it is outside [min, max], fails with an error that names both bounds and
  // returns `min`.
  int64_t IntBetween(int64_t min, int64_t max);
  double Double(std::string_view error = kNotFloat);

  // --- errors ---

  // Records `error`, unless an earlier error is recorded or `error` is empty.
  void Fail(std::string_view error = kSyntaxError);
  void Require(bool condition, std::string_view error = kSyntaxError) {
    if (!condition) Fail(error);
  }
  // Rejects an unknown option: records `error` and skips the next argument.
  void Reject(std::string_view error = kSyntaxError) {
    Fail(error);
    Next();
  }
  bool ok() const { return error_.empty(); }
  const std::string& error() const { return error_; }
  // Replies with the recorded error and returns false, or returns true if there is none.
  [[nodiscard]] bool Check(Context& ctx) const {
    if (!ok()) ctx.reply.Error(error_);
    return ok();
  }

 private:
  Args args_;
  size_t at_;
  std::string error_;
};

bool IntArg(Context& ctx, std::string_view text, int64_t* value);
// Parses an integer in [min, max], like ArgParser::IntBetween.
bool RangeArg(Context& ctx, std::string_view text, int64_t min, int64_t max, int64_t* value);
// Parses a count that must not be negative.
bool CountArg(Context& ctx, std::string_view text, int64_t* count);
// Parses the index of an existing database.
bool DbArg(Context& ctx, std::string_view text, int* index);

// Returns true if the remaining arguments, starting at args[at], are ASYNC, SYNC or nothing. Kiwi
// treats all three cases alike.
bool IsFlushMode(Args args, size_t at);

// Looks up the key, which counts as an access for eviction. Sets *object to null if the key is
// missing. Fails with WRONGTYPE if the key holds another type.
bool FindOfType(Context& ctx, std::string_view key, keyspace::Type type,
                const keyspace::Object** object);

// Replies with the "wrong number of arguments" error. Use it for argument count rules that
// CommandSpec::arity cannot express.
void ReplyArityError(Context& ctx, std::string_view name);

struct ExpireUnit {
  bool seconds = false;   // False for milliseconds.
  bool relative = false;  // False for an absolute Unix time.

  bool operator==(const ExpireUnit&) const = default;
};
// Converts an expiry argument to an absolute time on the replicated clock. Fails with "invalid
// expire time in '<name>' command" if the time overflows, or if `positive_only` is set and the
// argument is not above 0.
bool ExpireArg(Context& ctx, std::string_view text, ExpireUnit unit, bool positive_only,
               std::string_view name, int64_t* at_ms);

// Limits the size of a reply that can be far larger than the request and the stored data together.
// Examples are an MGET that repeats one large key many times, and HRANDFIELD with a negative count.
class ReplyBound {
 public:
  explicit ReplyBound(Context& ctx) : ReplyBound(ctx.reply, ctx.deferred) {}
  explicit ReplyBound(resp::ReplyWriter& reply, DeferredReply* deferred = nullptr);
  // Returns false if a reply of `bulks` bulk strings would be too large, even with empty strings.
  // The handler must then return. Call it before writing anything.
  bool Admits(uint64_t bulks);
  // Returns true if the reply grew too large and was replaced by an error. The handler must then
  // return.
  bool Exceeded();
  // Excludes the bytes so far from the limit. TakeBack still removes them.
  void RestartCount() { before_ = Bytes(); }
  // Removes everything that was written or deferred since construction.
  void TakeBack();

 private:
  size_t Bytes() const;  // Includes the bytes of deferred parts.

  resp::ReplyWriter& reply_;
  DeferredReply* const deferred_;
  const size_t begin_;
  const size_t parts_;  // The number of deferred parts that precede this reply.
  size_t before_;
};

}  // namespace kiwi::commands
