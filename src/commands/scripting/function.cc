// FUNCTION: libraries of functions, which FCALL calls.
#include <algorithm>
#include <set>
#include <string>
#include <vector>

#include "base/glob.h"
#include "commands/core/args.h"
#include "commands/core/command.h"
#include "commands/core/help.h"
#include "commands/types/effects.h"
#include "keyspace/scripts.h"
#include "rdb/format/codes.h"
#include "rdb/format/input.h"
#include "rdb/format/payload.h"
#include "rdb/values/encoder.h"
#include "script/pool.h"
#include "script/watch.h"

namespace kiwi::commands {
namespace {

using keyspace::LibraryRef;
using keyspace::StoredFunction;
using keyspace::StoredLibrary;

// Runs the text of a library, which registers its functions. Null: *error says why.
LibraryRef MakeLibrary(std::string_view text, std::string_view name, std::string* error) {
  auto library = std::make_shared<StoredLibrary>(text, name);
  std::vector<script::Function> functions;
  const script::InterpreterLease interpreter(script::InterpreterLease::For::kApply);
  *error =
      interpreter->Load({.id = library->id, .text = library->text, .library = true}, &functions);
  if (!error->empty()) return nullptr;
  for (script::Function& function : functions) {
    library->functions.push_back({.name = std::move(function.name),
                                  .description = std::move(function.description),
                                  .flags = function.flags});
  }
  return library;
}

std::string Lower(std::string text) {
  for (char& c : text) c = static_cast<char>(c >= 'A' && c <= 'Z' ? c + 32 : c);
  return text;
}

// Adds a library to others; one of its name is replaced. False: a function of that name exists.
bool AddLibrary(LibraryRef library, std::vector<LibraryRef>* libraries, std::string* error) {
  std::erase_if(*libraries, [&](const LibraryRef& other) { return other->name == library->name; });
  std::set<std::string> names;
  for (const LibraryRef& other : *libraries) {
    for (const StoredFunction& function : other->functions) names.insert(Lower(function.name));
  }
  for (const StoredFunction& function : library->functions) {
    if (!names.contains(Lower(function.name))) continue;
    *error = "ERR Function " + function.name + " already exists";
    return false;
  }
  libraries->push_back(std::move(library));
  return true;
}

bool HasLibrary(const std::vector<LibraryRef>& libraries, std::string_view name) {
  return std::any_of(libraries.begin(), libraries.end(),
                     [&](const LibraryRef& library) { return library->name == name; });
}

void FunctionLoad(Context& ctx) {
  bool replace = false;
  for (const std::string_view option : ctx.args.subspan(2, ctx.args.size() - 3)) {
    if (!EqualsIgnoreCase(option, "replace")) {
      return ctx.reply.Error("ERR Unknown option given: " + std::string(UpToNul(option)));
    }
    replace = true;
  }
  const std::string_view text = ctx.args.back();
  std::string name;
  if (const std::string error = script::ParseLibraryHead(text, &name); !error.empty()) {
    return ctx.reply.Error(error);
  }
  std::vector<LibraryRef> libraries = ctx.keyspace.scripts().Libraries();
  if (!replace && HasLibrary(libraries, name)) {
    return ctx.reply.Error("ERR Library '" + name + "' already exists");
  }
  std::string error;
  LibraryRef library = MakeLibrary(text, name, &error);
  if (library == nullptr || !AddLibrary(std::move(library), &libraries, &error)) {
    return ctx.reply.Error(error);
  }
  ctx.keyspace.scripts().SetLibraries(std::move(libraries));
  ctx.reply.Bulk(name);
}

void Delete(Context& ctx) {
  std::vector<LibraryRef> libraries = ctx.keyspace.scripts().Libraries();
  if (!HasLibrary(libraries, ctx.args[2])) return ctx.reply.Error("ERR Library not found");
  std::erase_if(libraries, [&](const LibraryRef& l) { return l->name == ctx.args[2]; });
  ctx.keyspace.scripts().SetLibraries(std::move(libraries));
  ctx.reply.Ok();
}

void FunctionFlush(Context& ctx) {
  if (ctx.args.size() > 3) return ReplySubcommandError(ctx, "FUNCTION");
  if (ctx.args.size() == 3 && !EqualsIgnoreCase(ctx.args[2], "async") &&
      !EqualsIgnoreCase(ctx.args[2], "sync")) {
    return ctx.reply.Error("ERR FUNCTION FLUSH only supports SYNC|ASYNC option");
  }
  ctx.keyspace.scripts().SetLibraries({});
  ctx.reply.Ok();
}

// --- DUMP and RESTORE ---

void Dump(Context& ctx) { ctx.reply.Bulk(rdb::DumpFunctions(ctx.keyspace)); }

// Loads the libraries in the body of a payload. Sets *error and returns false on failure.
bool ReadLibraries(std::string_view body, std::vector<LibraryRef>* libraries, std::string* error) {
  rdb::Input in(body);
  for (rdb::Opcode opcode{}; in.ReadFixed(&opcode);) {
    if (opcode != rdb::Opcode::kFunction) {
      *error = "ERR given type is not a function";
      return false;
    }
    std::string text;
    if (!in.ReadString(&text)) {
      *error = "ERR Failed loading library data";
      return false;
    }
    std::string name;
    *error = script::ParseLibraryHead(text, &name);
    if (!error->empty()) return false;
    LibraryRef library = MakeLibrary(text, name, error);
    if (library == nullptr) return false;
    libraries->push_back(std::move(library));
  }
  return true;
}

void Restore(Context& ctx) {
  if (ctx.args.size() > 4) return ReplySubcommandError(ctx, "FUNCTION");
  const std::string_view policy = ctx.args.size() == 4 ? ctx.args[3] : "append";
  const bool flush = EqualsIgnoreCase(policy, "flush");
  const bool replace = EqualsIgnoreCase(policy, "replace");
  if (!flush && !replace && !EqualsIgnoreCase(policy, "append")) {
    return ctx.reply.Error(
        "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.");
  }
  const auto body = rdb::OpenPayload(ctx.args[2]);
  if (!body) {
    return ctx.reply.Error("ERR DUMP payload version or checksum are wrong");
  }
  std::string error;
  std::vector<LibraryRef> restored;
  if (!ReadLibraries(*body, &restored, &error)) return ctx.reply.Error(error);
  std::vector<LibraryRef> libraries;
  if (!flush) libraries = ctx.keyspace.scripts().Libraries();
  if (!replace) {
    for (const LibraryRef& library : restored) {
      if (!HasLibrary(libraries, library->name)) continue;
      return ctx.reply.Error("ERR Library " + library->name + " already exists");
    }
  }
  for (LibraryRef& library : restored) {
    if (!AddLibrary(std::move(library), &libraries, &error)) return ctx.reply.Error(error);
  }
  ctx.keyspace.scripts().SetLibraries(std::move(libraries));
  ctx.reply.Ok();
}

// --- what there is, and what runs ---

void WriteLibrary(const StoredLibrary& library, bool with_code, protocol::ReplyWriter& reply) {
  reply.Map(with_code ? 4 : 3);
  reply.Bulk("library_name");
  reply.Bulk(library.name);
  reply.Bulk("engine");
  reply.Bulk("LUA");
  reply.Bulk("functions");
  reply.Array(library.functions.size());
  for (const StoredFunction& function : library.functions) {
    reply.Map(3);
    reply.Bulk("name");
    reply.Bulk(function.name);
    reply.Bulk("description");
    function.description ? reply.Bulk(*function.description) : reply.Null();
    reply.Bulk("flags");
    const std::vector<std::string_view> flags = script::FlagNames(function.flags);
    reply.Set(flags.size());
    for (const std::string_view flag : flags) reply.Simple(flag);
  }
  if (!with_code) return;
  reply.Bulk("library_code");
  reply.Bulk(library.text);
}

void List(Context& ctx) {
  bool with_code = false;
  bool named = false;
  std::string_view pattern = "*";
  for (size_t i = 2; i < ctx.args.size(); ++i) {
    if (!with_code && EqualsIgnoreCase(ctx.args[i], "withcode")) {
      with_code = true;
      continue;
    }
    if (named || !EqualsIgnoreCase(ctx.args[i], "libraryname")) {
      return ctx.reply.Error("ERR Unknown argument " + std::string(UpToNul(ctx.args[i])));
    }
    if (i + 1 == ctx.args.size()) return ctx.reply.Error("ERR library name argument was not given");
    named = true;
    pattern = ctx.args[++i];
  }
  std::vector<LibraryRef> libraries = ctx.keyspace.scripts().Libraries();
  std::erase_if(libraries,
                [&](const LibraryRef& library) { return !GlobMatch(pattern, library->name); });
  ctx.reply.Array(libraries.size());
  for (const LibraryRef& library : libraries) WriteLibrary(*library, with_code, ctx.reply);
}

void Stats(Context& ctx) {
  ctx.reply.Map(2);
  ctx.reply.Bulk("running_script");
  if (const auto running = script::ScriptWatch::Longest()) {
    ctx.reply.Map(3);
    ctx.reply.Bulk("name");
    ctx.reply.Bulk(running->name);
    ctx.reply.Bulk("command");
    ctx.reply.Array(running->command.size());
    for (const std::string& arg : running->command) ctx.reply.Bulk(arg);
    ctx.reply.Bulk("duration_ms");
    ctx.reply.Integer(running->duration_ms);
  } else {
    ctx.reply.Null();
  }
  const std::vector<LibraryRef> libraries = ctx.keyspace.scripts().Libraries();
  size_t functions = 0;
  for (const LibraryRef& library : libraries) functions += library->functions.size();
  ctx.reply.Bulk("engines");
  ctx.reply.Map(1);
  ctx.reply.Bulk("LUA");
  ctx.reply.Map(2);
  ctx.reply.Bulk("libraries_count");
  ctx.reply.Integer(static_cast<int64_t>(libraries.size()));
  ctx.reply.Bulk("functions_count");
  ctx.reply.Integer(static_cast<int64_t>(functions));
}

void FunctionKill(Context& ctx) {
  const std::string error = script::ScriptWatch::Kill(/*functions=*/true);
  error.empty() ? ctx.reply.Ok() : ctx.reply.Error(error);
}

void FunctionHelp(Context& ctx) {
  static constexpr std::string_view kLines[] = {
      "LOAD [REPLACE] <FUNCTION CODE>",
      "    Store a library of functions.",
      "DELETE <LIBRARY NAME>",
      "    Remove a library.",
      "LIST [LIBRARYNAME PATTERN] [WITHCODE]",
      "    Return the libraries and their functions.",
      "STATS",
      "    Return the running function and the engines.",
      "KILL",
      "    Stop the running function, unless it has written.",
      "FLUSH [ASYNC|SYNC]",
      "    Remove all libraries.",
      "DUMP",
      "    Return all libraries as one payload for FUNCTION RESTORE.",
      "RESTORE <PAYLOAD> [FLUSH|APPEND|REPLACE]",
      "    Store the libraries of a payload: instead of all others, beside them (unless a name",
      "    exists), or beside them in the place of those of the same name.",
  };
  ReplyHelp(ctx, "FUNCTION", kLines);
}

constexpr std::string_view kToAllShards = "request_policy:all_shards response_policy:all_succeeded";

constexpr CommandSpec FunctionSpec(std::string_view name, Handler handler, int arity,
                                   uint32_t flags, std::string_view complexity,
                                   std::string_view summary, std::string_view tips) {
  return {.name = name,
          .handler = handler,
          .arity = arity,
          .flags = flags,
          .group = Group::kScripting,
          .categories = kCatScripting,
          .since = "7.0.0",
          .complexity = complexity,
          .summary = summary,
          .tips = tips};
}

constexpr std::string_view kPerFunction = "O(N) where N is the number of functions";

constexpr CommandSpec kFunctionSubcommands[] = {
    FunctionSpec("delete", Delete, 3, kWrite | kNoScript, "O(1)", "Removes a library of functions.",
                 kToAllShards)
        .WithEffect(effects::Functions),
    FunctionSpec("dump", Dump, 2, kNoScript | kReadsKeyspace, kPerFunction,
                 "Answers all libraries as one payload.", {}),
    FunctionSpec("flush", FunctionFlush, -2, kWrite | kNoScript, kPerFunction,
                 "Removes all libraries of functions.", kToAllShards)
        .WithEffect(effects::Functions),
    FunctionSpec("help", FunctionHelp, 2, kLoading | kStale, "O(1)", kHelpSummary, {}),
    // All workers may be busy with functions.
    FunctionSpec("kill", FunctionKill, 2, kNoScript | kAllowBusy | kCheap, "O(1)",
                 "Ends the function that runs.",
                 "request_policy:all_shards response_policy:one_succeeded"),
    FunctionSpec("list", List, -2, kNoScript | kReadsKeyspace, kPerFunction,
                 "Lists the libraries of functions.", "nondeterministic_output_order"),
    FunctionSpec("load", FunctionLoad, -3, kWrite | kDenyOom | kNoScript, "O(1)",
                 "Stores a library of functions.", kToAllShards)
        .WithEffect(effects::Functions),
    FunctionSpec("restore", Restore, -3, kWrite | kDenyOom | kNoScript, kPerFunction,
                 "Stores the libraries of a payload.", kToAllShards)
        .WithEffect(effects::Functions),
    FunctionSpec("stats", Stats, 2, kNoScript | kAllowBusy | kCheap, "O(1)",
                 "Answers which function runs and which engines there are.",
                 "nondeterministic_output request_policy:all_shards response_policy:special"),
};

constexpr CommandSpec kFunctionCommands[] = {
    {.name = "function",
     .arity = -2,
     .group = Group::kScripting,
     .since = "7.0.0",
     .complexity = "Depends on subcommand.",
     .summary = "Manages libraries of functions.",
     .subcommands = kFunctionSubcommands},
};

}  // namespace

std::span<const CommandSpec> FunctionCommands() { return kFunctionCommands; }

}  // namespace kiwi::commands
