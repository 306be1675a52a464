// Any JSON commands, with any paths and texts, leave a document that the loader accepts and whose
// text parses to the same bytes. A command that fails changes nothing.
//
// Each line of the input is a command without "JSON." and without its key, with tabs between the
// words. The commands run one after the other on one document.
#include <algorithm>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/check.h"
#include "commands/core/budget.h"
#include "commands/core/command.h"
#include "commands/core/handler_call.h"
#include "keyspace/json/parser.h"
#include "keyspace/json/printer.h"
#include "keyspace/json/value.h"
#include "keyspace/keyspace.h"
#include "keyspace/types/json_value.h"
#include "net/resp/reply_writer.h"

namespace kiwi::commands {
namespace {

constexpr std::string_view kStart =
    "SET\t$\t"
    R"({"n":1,"d":2.5,"s":"é","t":true,"a":[1,"x",[3],{"n":null}],"o":{"n":2,"a":[]}})";
// Each command may multiply the size of the document, so an input ends here.
constexpr size_t kBytesMax = 100'000;

std::string_view TakeUntil(char separator, std::string_view* text) {
  const std::string_view part = text->substr(0, text->find(separator));
  text->remove_prefix(std::min(text->size(), part.size() + 1));
  return part;
}

// Updates *document, which is empty while the key is missing.
void Run(keyspace::Keyspace& keyspace, std::string_view line, std::string* document) {
  static uint64_t log_index = 0;
  const std::string name = "json." + std::string(TakeUntil('\t', &line));
  std::vector<std::string_view> args = {name, "k"};
  while (!line.empty()) args.push_back(TakeUntil('\t', &line));
  const Command* const command = CommandTable::Get().Find(args);
  if (command == nullptr || !CommandTable::ArityOk(*command, args.size())) return;
  for (size_t i = 4; command->full_name == "json.mset" && i < args.size(); i += 3) args[i] = "k";

  const keyspace::StripeLock lock(keyspace, CommandTable::Stripes(*command, args),
                                  keyspace::LockMode::kExclusive);
  const keyspace::AccessContext access{.log_index = command->Is(kWrite) ? ++log_index : 0};
  Budget budget(keyspace);
  budget.Spend({.work = budget.work_left() - 100'000, .growth = budget.growth_left() - 100'000});
  std::string out;
  resp::ReplyWriter reply(&out, 2 + static_cast<int>(name.size() % 2));
  CallHandler(keyspace, *command, {.args = args, .access = access, .budget = &budget}, reply);
  KIWI_CHECK(out.ends_with("\r\n"), "there is no reply");

  const keyspace::Object* const object = keyspace::Db(keyspace, 0, access).FindNoTouch("k");
  const std::string_view stored = object != nullptr ? JsonOf(*object).packed() : "";
  if (stored == *document) return;
  KIWI_CHECK(command->Is(kWrite) && out[0] != '-', "a read or an error has changed the document");
  *document = stored;
  if (stored.empty()) return;
  KIWI_CHECK(json::IsValid(stored), "the loader would refuse the document");
  std::string parsed;
  json::Meter meter = json::Meter::Unlimited();
  KIWI_CHECK(json::Parse(ToText(JsonOf(*object)), meter, &parsed).ok() && parsed == stored,
             "RESTORE would not return the dumped document");
}

}  // namespace
}  // namespace kiwi::commands

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace kiwi::commands;
  static kiwi::keyspace::Keyspace keyspace(kiwi::keyspace::KeyspaceOptions{});
  std::string document;
  Run(keyspace, kStart, &document);
  std::string_view lines(reinterpret_cast<const char*>(data), size);
  while (!lines.empty() && document.size() < kBytesMax)
    Run(keyspace, TakeUntil('\n', &lines), &document);
  return 0;
}
