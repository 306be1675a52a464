// The commands that read JSON documents.
//
// The cost of a read shows only while its path is evaluated. So a read first runs with little
// allowed work, under its key's lock and possibly on a net loop. If that is not enough, it starts
// over on a copy of the document, after the lock is released.

#include <algorithm>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <unordered_set>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "base/hash.h"
#include "base/memory_account.h"
#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/spec.h"
#include "commands/core/working_memory.h"
#include "commands/types/json.h"
#include "keyspace/json/parser.h"
#include "keyspace/json/path.h"
#include "keyspace/json/printer.h"
#include "keyspace/types/json_value.h"

namespace kiwi::commands {
namespace {

constexpr std::string_view kJsonNoPath = "ERR Path does not exist";
constexpr std::string_view kJsonNotObject = "ERR Path does not exist or not an object";

// The read of one document.
struct JsonRead {
  Args args;  // The arguments after the key.
  json::Value root;
  json::Meter& meter;
  resp::ReplyWriter& reply;
};

// Writes the reply. What it has written is taken back if it fails or if the meter runs out.
using JsonAnswer = Status (*)(const JsonRead& read);

// Returns false, without a reply, if the meter has run out.
bool TryAnswer(JsonAnswer answer, const JsonRead& read) {
  const size_t begin = read.reply.buffer().size();
  const Status status = answer(read);
  if (status.ok() && !read.meter.exhausted()) return true;
  read.reply.buffer().resize(begin);
  if (read.meter.exhausted()) return false;
  read.reply.Error(status.message());
  return true;
}

// Works like TryAnswer for a read that is not logged, and replies with OOM if its memory is
// refused.
bool TryAnswerReserving(JsonAnswer answer, const JsonRead& read) {
  memory::Reservation reservation(memory::Use::kReads);
  read.meter.ReserveFrom(&reservation);
  const bool answered = TryAnswer(answer, read);
  read.meter.ReserveFrom(nullptr);
  if (read.meter.refused()) read.reply.Error(memory::kNoRoomError);
  return answered || read.meter.refused();
}

// Runs one read on any number of documents, which share one budget.
class DocumentReader {
 public:
  DocumentReader(Context& ctx, Args args, JsonAnswer answer)
      : ctx_(ctx), args_(args), answer_(answer) {}

  // Writes one reply. Returns false if the handler must return, to run again on a worker.
  bool Read(const keyspace::Object& object) {
    const json::Value root = JsonOf(object);
    if (ctx_.deferred == nullptr) {
      ReadNow(root);
      return true;
    }
    // A path can waste its attempt on even the smallest document, so all attempts together may
    // cost about one pass over their documents.
    const size_t size = root.packed().size();
    const size_t copied = std::min(size, kNotWorthCursor);
    locked_work_left_ += kElementWork + static_cast<int64_t>(copied);
    const int64_t allowed = std::min(locked_work_left_, kJsonShortWork);
    json::Meter little(allowed, kJsonShortBytes);
    little.set_patterns(JsonPatterns(ctx_));
    const bool answered = TryAnswer(answer_, {args_, root, little, ctx_.reply});
    locked_work_left_ -= std::min(little.work_done(), allowed);
    if (answered) return true;
    const size_t arg_bytes =
        later_ == nullptr ? JsonArgBytes(args_) + args_.size() * sizeof(std::string) : 0;
    if (!MayDefer(ctx_, sizeof(HeldString) + sizeof(Later) + copied + arg_bytes))
      return !ctx_.deferred->refused();
    if (later_ == nullptr) {
      later_ = std::make_shared<Later>(
          Later{{args_.begin(), args_.end()}, JsonMeter(ctx_, JsonArgBytes(args_))});
    }
    const auto held = std::make_shared<HeldString>(ctx_.keyspace, &object, root.packed());
    // The first attempt was charged for the text that it was about to print.
    const size_t bytes = std::clamp(static_cast<size_t>(little.work_done()), copied, size);
    ctx_.deferred->Add(ctx_.reply, bytes,
                       [answer = answer_, later = later_, held, size](resp::ReplyWriter& reply) {
                         WorkingMemory memory;
                         if (!memory.AddOrReply(size, reply)) return true;
                         const std::vector<std::string_view> args(later->args.begin(),
                                                                  later->args.end());
                         const json::Value copy(held->Bytes().data());
                         GrantPasses(copy, later->meter);
                         if (!TryAnswerReserving(answer, {args, copy, later->meter, reply}))
                           reply.Error(kOverBudget);
                         return true;
                       });
    return true;
  }

 private:
  // Shared by the deferred parts of the reply.
  struct Later {
    std::vector<std::string> args;
    json::Meter meter;
  };

  void ReadNow(json::Value root) {
    if (!meter_) meter_ = JsonMeter(ctx_, JsonArgBytes(args_));
    GrantPasses(root, *meter_);
    const int64_t before = meter_->work_done();
    const auto attempt = ctx_.session != nullptr ? TryAnswerReserving : TryAnswer;
    if (!attempt(answer_, {args_, root, *meter_, ctx_.reply})) return RefuseOverBudget(ctx_);
    Spend(ctx_.budget, {.work = meter_->work_done() - before});
  }

  Context& ctx_;
  const Args args_;
  const JsonAnswer answer_;
  int64_t locked_work_left_ = kJsonShortWork;
  std::optional<json::Meter> meter_;
  std::shared_ptr<Later> later_;
};

// Reads the document at args[key]. Returns false, without a reply, if the key is missing.
bool ReadDocument(Context& ctx, JsonAnswer answer, size_t key = 1) {
  const keyspace::Object* const object = ctx.db.Find(ctx.args[key]);
  if (object == nullptr) return false;
  if (object->type() == keyspace::Type::kJson) {
    DocumentReader(ctx, ctx.args.subspan(key + 1), answer).Read(*object);
  } else {
    ctx.reply.Error(kJsonWrongType);
  }
  return true;
}

Result<std::vector<json::Match>> SelectForRead(const JsonRead& read, std::string_view path) {
  KIWI_ASSIGN_OR_RETURN(const json::Path parsed, json::Path::Parse(path, read.meter));
  return parsed.Select(read.root, read.meter);
}

// --- GET and MGET ---

// Prints the first match if `single`, and otherwise an array of all matches.
Status PrintMatches(const JsonRead& read, std::string_view path, bool single,
                    json::Printer& printer) {
  const auto print = [&](std::span<const json::Match> matches) {
    if (single && matches.empty()) return JsonError(kJsonNoPath);
    if (!single) printer.Open('[');
    for (const json::Match& match : single ? matches.first(1) : matches) {
      if (!single) printer.Item();
      printer.Print(match.value);
    }
    if (!single) printer.Close(']');
    return Status();
  };
  if (const json::Match root = {read.root}; json::IsRootPath(path)) return print({&root, 1});
  KIWI_ASSIGN_OR_RETURN(const std::vector<json::Match> matches, SelectForRead(read, path));
  return print(matches);
}

// Returns a buffer that holds the text of a small document without growing.
std::string NewTextBuffer() {
  std::string text;
  text.reserve(255);
  return text;
}

// Calls `on_path` for each argument that is no option. Returns an error message, or an empty
// string.
std::string_view ParseGetArgs(Args args, bool strict, json::Format* format,
                              FunctionRef<void(std::string_view)> on_path) {
  static constexpr Keyword<std::string_view json::Format::*> kOptions[] = {
      {"indent", &json::Format::indent},
      {"newline", &json::Format::newline},
      {"space", &json::Format::space}};
  ArgParser parser(args, 0);
  while (parser.More()) {
    if (const auto field = parser.Eat(kOptions)) {
      format->** field = parser.Next();
    } else if (!strict && parser.Eat("format", 1)) {
      if (!parser.Eat("string")) return "ERR only FORMAT STRING is supported";
    } else if (!parser.Eat("noescape")) {
      on_path(parser.Next());
    }
  }
  return parser.ok() ? "" : "ERR wrong number of arguments for 'json.get' command";
}

// Several paths give an object with a member for each. They are legacy paths only if all are.
Status AnswerGet(const JsonRead& read) {
  json::Format format;
  std::string_view last = ".";
  size_t count = 0;
  bool legacy = true;
  ParseGetArgs(read.args, read.meter.strict(), &format, [&](std::string_view path) {
    last = path;
    ++count;
    legacy = legacy && json::IsLegacyPath(path);
  });
  std::string text = NewTextBuffer();
  json::Printer printer(&text, read.meter, format);
  Status status;
  if (count <= 1) {
    status = PrintMatches(read, last, legacy, printer);
  } else {
    std::unordered_set<std::string_view, StringHash> seen;
    json::Format again;
    printer.Open('{');
    ParseGetArgs(read.args, read.meter.strict(), &again, [&](std::string_view path) {
      if (!status.ok() || !read.meter.Spend(20 + path.size()) || !seen.insert(path).second) return;
      printer.Name(path);
      status = PrintMatches(read, path, legacy, printer);
    });
    printer.Close('}');
  }
  if (status.ok() && !read.meter.exhausted()) read.reply.Bulk(text);
  return status;
}

void JsonGet(Context& ctx) {
  json::Format format;
  const std::string_view error =
      ParseGetArgs(ctx.args.subspan(2), Follows(ctx.db, keyspace::old::kStrictJson), &format,
                   [](std::string_view) {});
  if (!error.empty()) return ctx.reply.Error(error);
  if (!ReadDocument(ctx, AnswerGet)) ctx.reply.Null();
}

Status AnswerMget(const JsonRead& read) {
  std::string text = NewTextBuffer();
  json::Printer printer(&text, read.meter);
  const std::string_view path = read.args[0];
  const bool found = PrintMatches(read, path, json::IsLegacyPath(path), printer).ok();
  found && !read.meter.exhausted() ? read.reply.Bulk(text) : read.reply.Null();
  return {};
}

void JsonMget(Context& ctx) {
  const Args keys = ctx.args.subspan(1, ctx.args.size() - 2);
  json::Meter meter = JsonMeter(ctx, ctx.args.back().size());
  memory::Reservation reservation(memory::Use::kReads);
  if (ctx.session != nullptr) meter.ReserveFrom(&reservation);
  const Status status = json::Path::Parse(ctx.args.back(), meter).status();
  Spend(ctx.budget, {.work = meter.work_done()});
  if (meter.refused()) return ctx.reply.Error(memory::kNoRoomError);
  if (!status.ok()) return ctx.reply.Error(status.message());
  DocumentReader reader(ctx, ctx.args.last(1), AnswerMget);
  ReplyBound bound(ctx);
  ctx.reply.Array(keys.size());
  for (const std::string_view key : keys) {
    const keyspace::Object* const object = ctx.db.Find(key);
    if (object == nullptr || object->type() != keyspace::Type::kJson) {
      ctx.reply.Null();
    } else if (!reader.Read(*object) || bound.Exceeded()) {
      return;
    }
  }
}

// --- reads with a reply for each match ---

// How a read treats matches that it has no answer for. A JSONPath replies with a null for each. A
// legacy path looks only at its first match, and replies with one of these errors, or with a null
// if the error is empty.
struct MatchRules {
  std::optional<json::Kind> kind = {};  // The kind that the read needs, if any.
  std::string_view no_match = kJsonNoPath;
  std::string_view other_kind = {};
};

Status AnswerEach(const JsonRead& read, const MatchRules& rules,
                  FunctionRef<void(json::Value)> answer) {
  const std::string_view path = JsonPathArg(read.args, 0);
  KIWI_ASSIGN_OR_RETURN(const std::vector<json::Match> matches, SelectForRead(read, path));
  const auto fits = [&](json::Value value) { return !rules.kind || value.kind() == rules.kind; };
  if (!json::IsLegacyPath(path)) {
    read.reply.Array(matches.size());
    for (size_t i = 0; i < matches.size() && read.meter.Spend(4); ++i)
      fits(matches[i].value) ? answer(matches[i].value) : read.reply.Null();
  } else if (!matches.empty() && fits(matches[0].value)) {
    answer(matches[0].value);
  } else if (const auto error = matches.empty() ? rules.no_match : rules.other_kind;
             error.empty()) {
    read.reply.Null();
  } else {
    return JsonError(error);
  }
  return {};
}

// A missing key gives a null for a legacy path, and `no_key` for a JSONPath.
void ReadOrFail(Context& ctx, JsonAnswer answer, std::string_view no_key = kJsonNoKey) {
  if (ReadDocument(ctx, answer)) return;
  json::IsLegacyPath(JsonPathArg(ctx.args, 2)) ? ctx.reply.Null() : ctx.reply.Error(no_key);
}

// Charges a reply that has an item for each value inside `value`.
bool ChargeItems(const JsonRead& read, json::Value value) {
  const size_t bytes = value.packed().size();
  return read.meter.Spend(2 * bytes) && read.meter.Hold(8 * bytes);
}

void JsonType(Context& ctx) {
  const JsonAnswer answer = [](const JsonRead& read) {
    static constexpr std::string_view kNames[] = {"null",   "boolean", "boolean", "integer",
                                                  "number", "string",  "array",   "object"};
    if (read.reply.resp3()) read.reply.Array(1);
    return AnswerEach(read, {.no_match = ""}, [&](json::Value value) {
      read.reply.Bulk(kNames[static_cast<size_t>(value.kind())]);
    });
  };
  if (ReadDocument(ctx, answer)) return;
  if (ctx.reply.resp3()) ctx.reply.Array(1);
  ctx.reply.Null();
}

Status AnswerLengths(const JsonRead& read, const MatchRules& rules) {
  return AnswerEach(read, rules, [&](json::Value value) {
    const size_t length = value.is_container() ? value.Count(read.meter) : value.payload().size();
    read.reply.Integer(static_cast<int64_t>(length));
  });
}

void JsonStrlen(Context& ctx) {
  ReadOrFail(ctx, [](const JsonRead& read) {
    return AnswerLengths(read, {.kind = json::Kind::kString, .other_kind = kJsonExpectedString});
  });
}

void JsonArrlen(Context& ctx) {
  ReadOrFail(ctx, [](const JsonRead& read) {
    return AnswerLengths(read, {.kind = json::Kind::kArray, .other_kind = kJsonNotArray});
  });
}

void JsonObjlen(Context& ctx) {
  const JsonAnswer answer = [](const JsonRead& read) {
    return AnswerLengths(
        read, {json::Kind::kObject, "", "WRONGTYPE wrong type of path value - expected object"});
  };
  ReadOrFail(ctx, answer, kJsonNotObject);
}

void JsonObjkeys(Context& ctx) {
  ReadOrFail(ctx, [](const JsonRead& read) {
    return AnswerEach(read, {json::Kind::kObject, "", kJsonNotObject}, [&](json::Value object) {
      read.reply.Array(object.Count(read.meter));
      for (const json::Member member : object.members()) {
        const size_t bytes = member.name.packed().size();
        if (!read.meter.Spend(4 + json::WorkOfCopy(bytes)) || !read.meter.Hold(8 + bytes)) return;
        read.reply.Bulk(member.name.payload());
      }
    });
  });
}

// Searches the elements [start, end). As in Redis, an `end` of 0 is the end of the array, and a
// `start` beyond the array is its last element.
int64_t IndexOfElement(json::Value array, json::Value wanted, int64_t start, int64_t end,
                       json::Meter& meter) {
  const auto size = start == 0 && end >= 0 ? INT64_MAX : static_cast<int64_t>(array.Count(meter));
  start = start < 0 ? size + start : std::min(start, size - 1);
  if (end <= 0) end += size;
  int64_t index = 0;
  for (const json::Value element : array.elements()) {
    if (index >= end || !meter.Spend(1)) break;
    if (index >= start && Equal(element, wanted, json::Numbers::kByKindAndValue, meter))
      return index;
    ++index;
  }
  return -1;
}

Status AnswerArrindex(const JsonRead& read) {
  KIWI_ASSIGN_OR_RETURN(const int64_t start, JsonIntArg(read.args.size() > 2 ? read.args[2] : "0"));
  KIWI_ASSIGN_OR_RETURN(const int64_t end, JsonIntArg(read.args.size() > 3 ? read.args[3] : "0"));
  std::string wanted;
  KIWI_RETURN_IF_ERROR(json::Parse(read.args[1], read.meter, &wanted).status());
  const MatchRules rules = {.kind = json::Kind::kArray,
                            .other_kind = "WRONGTYPE wrong type of path value - expected array"};
  return AnswerEach(read, rules, [&](json::Value array) {
    read.reply.Integer(IndexOfElement(array, json::Value(wanted.data()), start, end, read.meter));
  });
}

void JsonArrindex(Context& ctx) {
  if (ctx.args.size() > 6) return ReplyArityError(ctx, "json.arrindex");
  if (!ReadDocument(ctx, AnswerArrindex)) ctx.reply.Error(kJsonNoPath);
}

void ReplyAsResp(const JsonRead& read, json::Value value) {
  if (value.kind() == json::Kind::kNull) return read.reply.Null();
  if (value.is_bool())
    return read.reply.Simple(value.kind() == json::Kind::kTrue ? "true" : "false");
  if (value.is_number()) return ReplyJsonNumber(read.reply, value);
  if (value.kind() == json::Kind::kString) return read.reply.Bulk(value.payload());
  const bool is_object = value.kind() == json::Kind::kObject;
  read.reply.Array(1 + value.Count(read.meter) * (is_object ? 2 : 1));
  read.reply.Simple(is_object ? "{" : "[");
  for (const json::Value child : value.elements()) ReplyAsResp(read, child);
}

void JsonResp(Context& ctx) {
  const JsonAnswer answer = [](const JsonRead& read) {
    return AnswerEach(read, {}, [&](json::Value value) {
      if (ChargeItems(read, value)) ReplyAsResp(read, value);
    });
  };
  if (!ReadDocument(ctx, answer)) ctx.reply.Null();
}

void JsonDebugMemory(Context& ctx) {
  const JsonAnswer answer = [](const JsonRead& read) {
    return AnswerEach(read, {}, [&](json::Value value) {
      read.reply.Integer(static_cast<int64_t>(value.packed().size()));
    });
  };
  if (ReadDocument(ctx, answer, /*key=*/2)) return;
  json::IsLegacyPath(JsonPathArg(ctx.args, 3)) ? ctx.reply.Integer(0) : ctx.reply.Array(0);
}

// --- the table ---

constexpr CommandTraits kJsonReadTraits = {.cost = MeteredCost};
constexpr std::string_view kJsonReadComplexity = "O(N) where N is the size of the document";

constexpr CommandSpec JsonReadSpec(std::string_view name, Handler handler, int arity,
                                   std::string_view syntax, std::string_view summary) {
  return Spec(name, handler, arity, kReadOnly | kCheap, kReadsKey,
              {syntax, "8.0.0", kJsonReadComplexity, summary}, kJsonReadTraits);
}

constexpr CommandSpec kJsonDebugSubcommands[] = {
    Help("8.0.0"),
    Spec("memory", JsonDebugMemory, -3, kReadOnly, SubcommandKey(kKeyRO | kKeyAccess),
         {"key [path]", "8.0.0", kJsonReadComplexity,
          "Returns the bytes that the values at a path take."},
         {.determinism = Determinism::kNever, .cost = MeteredCost}),
};

constexpr CommandSpec kJsonReadCommands[] = {
    JsonReadSpec("json.get", JsonGet, -2,
                 "key [INDENT indent] [NEWLINE newline] [SPACE space] [path...]",
                 "Returns the values at one or more paths as JSON text."),
    Spec("json.mget", JsonMget, -3, kReadOnly, {{1, -2, 1}, kKeyRO | kKeyAccess},
         {"key... path", "8.0.0", "O(N) where N is the size of the documents",
          "Returns the values at one path in several documents."},
         {.cost = MeteredCost, .excess = CostOfRepeatedKeys}),
    JsonReadSpec("json.type", JsonType, -2, "key [path]",
                 "Returns the types of the values at a path."),
    JsonReadSpec("json.strlen", JsonStrlen, -2, "key [path]",
                 "Returns the lengths of the strings at a path, in bytes."),
    JsonReadSpec("json.arrlen", JsonArrlen, -2, "key [path]",
                 "Returns the lengths of the arrays at a path."),
    JsonReadSpec("json.arrindex", JsonArrindex, -4, "key path value [start [stop]]",
                 "Returns the first position of a value in the arrays at a path."),
    JsonReadSpec("json.objlen", JsonObjlen, -2, "key [path]",
                 "Returns the numbers of members of the objects at a path."),
    JsonReadSpec("json.objkeys", JsonObjkeys, -2, "key [path]",
                 "Returns the names in the objects at a path."),
    JsonReadSpec("json.resp", JsonResp, -2, "key [path]",
                 "Returns the values at a path as nested replies."),
    Spec("json.debug", nullptr, -2, 0, kNoKeys,
         {"", "8.0.0", "Depends on subcommand.", "Inspects JSON documents."},
         {.subcommands = kJsonDebugSubcommands}),
};

}  // namespace

Family JsonReadCommands() { return {Group::kJson, kJsonReadCommands}; }

}  // namespace kiwi::commands
