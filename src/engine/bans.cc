#include "engine/bans.h"

#include <algorithm>
#include <utility>

#include "base/fields.h"
#include "base/hash.h"
#include "base/numbers.h"
#include "base/text.h"
#include "commands/core/spec.h"
#include "commands/scripting/script_call.h"
#include "engine/once.h"
#include "engine/upload_commands.h"

namespace kiwi::commands {
namespace {

constexpr size_t kBanNameBytesMax = 64;

// Returns the script's SHA-1 or the function's name if the call runs a script or a function, or
// else an empty string.
std::string ProgramOf(Args call) {
  const Args args = InnerArgs(call);
  return args[0] == kLoggedScript && args.size() > 1 ? LoggedProgramName(args[1]) : "";
}

uint64_t HashProgram(Args call) {
  const std::string program = ProgramOf(call);
  return program.empty() ? 0 : Checksum64(program);
}

// Hashes the calls so that a retry gets the same hash. Ignores the ONCE wrapper, the case of the
// command name, and whether a script is given by its text or its SHA-1.
uint64_t HashCalls(LoggedCalls calls) {
  uint64_t hash = 0;
  for (const Args call : calls) {
    const Args args = InnerArgs(call);
    const std::string program = ProgramOf(call);
    hash = Hash64(AsciiLower(args[0]) + " " + program, hash);
    for (const std::string_view arg : args.subspan(program.empty() ? 1 : 2))
      hash = Hash64(arg, hash);
  }
  return hash;
}

// Applies _skip-poison, the logged decision to skip a poison record. Nothing is left to do here,
// because nodes act on the decision earlier, when they scan the log ahead of the applier.
void ApplyPoisonSkip(Context& ctx) { ctx.reply.Ok(); }

void ApplyUnban(Context& ctx) {
  keyspace::Metadata& metadata = ctx.keyspace.metadata();
  Bans bans(metadata.Find(kBansItem));
  if (!bans.Lift(ctx.args[1])) return ctx.reply.Error("ERR no such ban; RAFT.STATUS lists them");
  metadata.Set(kBansItem, Encode(bans));
  ctx.reply.Ok();
}

constexpr CommandSpec kBanCommands[] = {
    Spec("_skip-poison", ApplyPoisonSkip, -2, kWrite | kFast | kInternal, kNoKeys,
         {"", "7.0.0", "O(1)", "Makes all nodes skip an earlier record."}),
    Spec(kUnbanCommand, ApplyUnban, 2, kWrite | kInternal | kAllStripes, kNoKeys,
         {"", "7.0.0", "O(1)", "Lifts the ban on a skipped poison record."}),
};

}  // namespace

Args InnerArgs(Args args) {
  size_t begin = args[0] == kLoggedOnce ? kLoggedOnceArgs : 0;
  if (uint64_t uploads = 0;
      args[0] == kWithUploadsCommand && args.size() > 1 && ParseUint64(args[1], &uploads)) {
    begin = 2 + 2 * uploads;
  }
  return begin < args.size() ? args.subspan(begin) : args;
}

std::string NameOfRecord(LoggedCalls calls) {
  if (calls.size() != 1) return "exec";
  const std::string program = ProgramOf(calls[0]);
  const std::string name = program.empty() ? AsciiLower(InnerArgs(calls[0])[0]) : program;
  return name.substr(0, kBanNameBytesMax);
}

Bans::Bans(const keyspace::Metadata::Text& text) {
  if (text != nullptr) *this = Decode<Bans>(*text).value_or(Bans());
}

void Bans::Add(std::string position, LoggedCalls calls) {
  const uint64_t program = calls.size() == 1 ? HashProgram(calls[0]) : 0;
  const bool again = program != 0 && std::ranges::count(bans_, program, &Ban::program) != 0;
  if (bans_.size() >= kCountMax) bans_.erase(bans_.begin());
  bans_.push_back({.position = std::move(position),
                   .name = NameOfRecord(calls),
                   .call = HashCalls(calls),
                   .program = program,
                   .any_args = again});
  ++poison_skipped_;
}

bool Bans::Lift(std::string_view position) {
  return std::erase_if(bans_, [position](const Ban& ban) { return ban.position == position; }) != 0;
}

std::string Bans::Refusal(LoggedCalls calls) const {
  auto found = std::ranges::find(bans_, HashCalls(calls), &Ban::call);
  for (size_t i = 0; i < calls.size() && found == bans_.end(); ++i) {
    const uint64_t call = HashCalls(calls.subspan(i, 1));
    const uint64_t program = HashProgram(calls[i]);
    found = std::ranges::find_if(bans_, [&](const Ban& ban) {
      return ban.call == call || (ban.any_args && ban.program == program);
    });
  }
  if (found == bans_.end()) return {};
  return "ERR this call is banned, because it has crashed or hung the server. An operator can "
         "allow it with RAFT.UNBAN " +
         found->position;
}

std::string Bans::ToString() const {
  std::string text;
  for (const Ban& ban : bans_)
    text.append(text.empty() ? "" : ",").append(ban.position).append("=").append(ban.name);
  return text;
}

Family BanCommands() { return {Group::kServer, kBanCommands}; }

}  // namespace kiwi::commands
