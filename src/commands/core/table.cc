#include <algorithm>
#include <array>
#include <cstring>
#include <deque>

#include "base/check.h"
#include "base/numbers.h"
#include "base/text.h"
#include "commands/core/budget.h"
#include "commands/core/renames.h"
#include "commands/core/spec.h"

namespace kiwi::commands {

namespace {

std::vector<Family> (*g_all_families)() = nullptr;

// Error messages quote at most this many bytes of a command name or its arguments.
constexpr size_t kShownBytes = 128;

constexpr size_t kMaxNameBytes = 23;

// A lower-case name packed into three 64-bit words, with its length in the last byte, so that
// comparing names takes three integer comparisons.
using PackedName = std::array<uint64_t, 3>;

uint64_t LoadUpTo8(const char* p, size_t n) {
  if (n >= 8) {
    uint64_t word;
    std::memcpy(&word, p, 8);
    return word;
  }
  if (n >= 4) {  // Two loads, which may overlap.
    uint32_t low, high;
    std::memcpy(&low, p, 4);
    std::memcpy(&high, p + n - 4, 4);
    return low | (uint64_t{high} << (8 * (n - 4)));
  }
  uint64_t word = 0;
  for (size_t i = 0; i < n; ++i) word |= uint64_t{static_cast<unsigned char>(p[i])} << (8 * i);
  return word;
}

// Converts eight ASCII bytes to lower case at once. A byte is an upper-case letter if adding
// (0x80 - 'A') sets its top bit and adding (0x80 - '[') does not.
uint64_t ToLower8(uint64_t word) {
  constexpr uint64_t kOnes = 0x0101010101010101ULL;
  const uint64_t low = word & (kOnes * 0x7f);
  const uint64_t upper = ((low + kOnes * (0x80 - 'A')) & ~(low + kOnes * (0x80 - '['))) & ~word;
  return word | ((upper & (kOnes * 0x80)) >> 2);
}

bool Pack(std::string_view name, PackedName* packed) {
  if (name.empty() || name.size() > kMaxNameBytes) return false;
  const size_t n = name.size();
  *packed = {ToLower8(LoadUpTo8(name.data(), n)), 0, 0};
  if (n > 8) (*packed)[1] = ToLower8(LoadUpTo8(name.data() + 8, n - 8));
  if (n > 16) (*packed)[2] = ToLower8(LoadUpTo8(name.data() + 16, n - 16));
  (*packed)[2] |= uint64_t{n} << 56;
  return true;
}

uint32_t CategoriesOf(Group group) {
  constexpr std::pair<Group, uint32_t> kCategories[] = {{Group::kGeneric, kCatKeyspace},
                                                        {Group::kString, kCatString},
                                                        {Group::kList, kCatList},
                                                        {Group::kSet, kCatSet},
                                                        {Group::kSortedSet, kCatSortedSet},
                                                        {Group::kHash, kCatHash},
                                                        {Group::kTransactions, kCatTransaction},
                                                        {Group::kConnection, kCatConnection},
                                                        {Group::kScripting, kCatScripting},
                                                        {Group::kHyperloglog, kCatHyperloglog},
                                                        {Group::kGeo, kCatGeo},
                                                        {Group::kStream, kCatStream},
                                                        {Group::kBitmap, kCatBitmap},
                                                        {Group::kJson, kCatJson},
                                                        {Group::kSearch, kCatSearch},
                                                        {Group::kRaft, kCatAdmin | kCatDangerous}};
  for (const auto& [candidate, categories] : kCategories) {
    if (candidate == group) return categories;
  }
  return 0;
}

// Cuts `text` at its first NUL or after `limit` bytes, like printf's "%.*s".
std::string_view Shown(std::string_view text, size_t limit) {
  return text.substr(0, std::min(text.find('\0'), limit));
}

// Sets *last to the position of the last key. Returns false if the call has too few arguments for
// `keys`.
bool KeyBounds(const KeyRange& keys, size_t argc, int* last) {
  const int count = static_cast<int>(argc);
  *last = keys.last < 0 ? count + keys.last : keys.last;
  return keys.first < count && *last < count && *last >= keys.first;
}

// For a kWritesIfStored command, returns true if the call names a destination key in addition to
// its source key.
bool NamesTarget(const CommandSpec& spec, Args args) {
  std::vector<int> positions;
  spec.find_keys(args, &positions);
  std::erase(positions, kUnnamedKeys);
  return positions.size() > 1;
}

}  // namespace

// An open-addressing hash table keyed by PackedName. The key of a subcommand also includes the id
// of its parent command.
struct CommandTable::Impl {
  std::vector<Command> commands;
  std::deque<CommandSpec> specs;  // Copies of the rows, with their defaults filled in.
  // Copies of the commands whose flags at run time differ from those that COMMAND shows. A
  // kWritesIfStored command without a destination key runs as a read, and a kLogged command runs as
  // a write.
  std::deque<Command> variants;
  std::vector<const Command*> variants_by_id;
  std::vector<const Command*> by_id;
  std::vector<PackedName> names;  // Indexed by id.
  std::vector<uint16_t> parents;  // Indexed by id. kTopLevel if the command has no container.
  // The hash table: each slot holds a command id or kEmpty. The size is a power of two, and at most
  // a quarter of the slots are used.
  std::vector<uint16_t> slots;
  uint64_t mask = 0;

  static constexpr uint16_t kTopLevel = 0xffff;
  static constexpr uint16_t kEmpty = 0xffff;

  Impl();
  const CommandSpec* Resolve(const CommandSpec& row, Group inherited);
  void Number(Command& command);
  void Insert(uint16_t id);
  void AddVariant(const Command& command, Flags removed, Flags added);
  uint64_t Slot(const PackedName& name, uint16_t parent) const {
    uint64_t hash = (name[0] ^ parent) * 0x9e3779b97f4a7c15ULL;
    hash ^= (name[1] ^ (name[2] >> 7) ^ (hash >> 29)) * 0xbf58476d1ce4e5b9ULL;
    return (hash >> 40) & mask;
  }
  const Command* Lookup(std::string_view name, uint16_t parent) const;
};

CommandTable::Impl::Impl() {
  KIWI_CHECK(g_all_families != nullptr, "the program has not called server::InstallTables");
  for (const Family& family : g_all_families()) {
    for (const CommandSpec& spec : family.specs) {
      Command& command = commands.emplace_back();
      command.spec = Resolve(spec, family.group);
      command.full_name = spec.name;
      for (const CommandSpec& sub_spec : spec.subcommands) {
        Command& sub = command.subcommands.emplace_back();
        sub.spec = Resolve(sub_spec, command.spec->group);
        sub.full_name = std::string(spec.name) + "|" + std::string(sub_spec.name);
      }
    }
  }
  // Take pointers only now that `commands` has stopped growing.
  for (Command& command : commands) {
    Number(command);
    for (Command& sub : command.subcommands) {
      sub.parent = &command;
      Number(sub);
      if (sub.Is(kLogged)) AddVariant(sub, 0, kWrite);
    }
    if (command.Is(kWritesIfStored)) AddVariant(command, kWrite | kDenyOom, kReadOnly);
    if (command.Is(kLogged)) AddVariant(command, 0, kWrite);
  }
  size_t size = 64;
  while (size < by_id.size() * 4) size *= 2;
  slots.assign(size, kEmpty);
  mask = size - 1;
  for (size_t id = 0; id < by_id.size(); ++id) Insert(static_cast<uint16_t>(id));
}

const CommandSpec* CommandTable::Impl::Resolve(const CommandSpec& row, Group inherited) {
  CommandSpec& spec = specs.emplace_back(row);
  if (spec.group == Group::kInherited) spec.group = inherited;
  // As in Redis, a command with subcommands gets no default ACL category. Commands in Group::kRaft
  // are the exception.
  if (spec.categories == 0 && (spec.subcommands.empty() || spec.group == Group::kRaft))
    spec.categories = CategoriesOf(spec.group);
  return &spec;
}

void CommandTable::Impl::Number(Command& command) {
  command.id = static_cast<int>(by_id.size());
  by_id.push_back(&command);
  PackedName packed;
  KIWI_CHECK(Pack(command.spec->name, &packed), "a command's name is empty or too long");
  names.push_back(packed);
  parents.push_back(command.parent ? static_cast<uint16_t>(command.parent->id) : kTopLevel);
  KIWI_CHECK(by_id.size() < kEmpty, "too many commands");
}

void CommandTable::Impl::AddVariant(const Command& command, Flags removed, Flags added) {
  CommandSpec& spec = specs.emplace_back(*command.spec);
  spec.flags = (spec.flags & ~removed) | added;
  Command& variant = variants.emplace_back(command);
  variant.spec = &spec;
  variants_by_id.resize(std::max(variants_by_id.size(), static_cast<size_t>(command.id) + 1));
  variants_by_id[static_cast<size_t>(command.id)] = &variant;
}

void CommandTable::Impl::Insert(uint16_t id) {
  KIWI_CHECK(Lookup(by_id[id]->spec->name, parents[id]) == nullptr, "two commands of one name");
  uint64_t slot = Slot(names[id], parents[id]);
  while (slots[slot] != kEmpty) slot = (slot + 1) & mask;
  slots[slot] = id;
}

const Command* CommandTable::Impl::Lookup(std::string_view name, uint16_t parent) const {
  PackedName packed;
  if (!Pack(name, &packed)) return nullptr;
  for (uint64_t slot = Slot(packed, parent);; slot = (slot + 1) & mask) {
    const uint16_t id = slots[slot];
    if (id == kEmpty) return nullptr;
    if (names[id] == packed && parents[id] == parent) return by_id[id];
  }
}

void SetFamilySource(std::vector<Family> (*all_families)()) { g_all_families = all_families; }

CommandTable::CommandTable() : impl_(new Impl) {}

const CommandTable& CommandTable::Get() {
  // Never destroyed, because threads may still use it after main has returned.
  static const CommandTable& table = *new CommandTable;
  return table;
}

const Command* CommandTable::Find(Args args) const {
  if (args.empty()) return nullptr;
  const Command* command = impl_->Lookup(args[0], Impl::kTopLevel);
  if (command == nullptr) return nullptr;
  if (!command->subcommands.empty() && args.size() > 1) {
    command = impl_->Lookup(args[1], static_cast<uint16_t>(command->id));
    if (command == nullptr) return nullptr;
  }
  if (command->Is(kLogged) || (command->Is(kWritesIfStored) && !NamesTarget(*command->spec, args)))
      [[unlikely]] {
    return impl_->variants_by_id[static_cast<size_t>(command->id)];
  }
  return command;
}

const Command* CommandTable::FindByName(std::string_view full_name) const {
  const size_t bar = full_name.find('|');
  const Command* command = impl_->Lookup(full_name.substr(0, bar), Impl::kTopLevel);
  if (command == nullptr || bar == std::string_view::npos) return command;
  return impl_->Lookup(full_name.substr(bar + 1), static_cast<uint16_t>(command->id));
}

std::span<const Command> CommandTable::commands() const { return impl_->commands; }
int CommandTable::id_count() const { return static_cast<int>(impl_->by_id.size()); }

const Command& CommandTable::ById(int id) const {
  KIWI_CHECK(id >= 0 && id < id_count(), "no command has this id");
  return *impl_->by_id[static_cast<size_t>(id)];
}

std::string CommandTable::UnknownCommandError(Args args) {
  if (args.empty()) return "ERR unknown command ''";
  const std::string_view name = Renames::Local().Resolve(args[0]).value_or("");
  const Command* command = Get().impl_->Lookup(name, Impl::kTopLevel);
  std::string text;
  if (command != nullptr && !command->subcommands.empty() && args.size() > 1) {
    text = "ERR unknown subcommand '" + std::string(Shown(args[1], kShownBytes)) + "'. Try " +
           AsciiUpper(Shown(args[0], std::string_view::npos)) + " HELP.";
  } else if (command == nullptr && AsciiUpper(args[0].substr(0, 3)) == "FT.") {
    text = "ERR unknown command '" + std::string(Shown(args[0], kShownBytes)) +
           "': this search command is not supported";
  } else {
    std::string list;
    for (size_t i = 1; i < args.size() && list.size() < kShownBytes; ++i) {
      list += "'";
      list += Shown(args[i], kShownBytes + 1 - list.size());
      list += "' ";
    }
    text = "ERR unknown command '" + std::string(Shown(args[0], kShownBytes)) +
           "', with args beginning with: " + list;
  }
  for (char& c : text) {
    if (c == '\r' || c == '\n') c = ' ';
  }
  return text;
}

bool CommandTable::ArityOk(const Command& command, size_t argc) {
  const int arity = command.spec->arity;
  return arity >= 0 ? argc == static_cast<size_t>(arity) : argc >= static_cast<size_t>(-arity);
}

std::string CommandTable::ArityError(const Command& command) {
  return "ERR wrong number of arguments for '" + command.full_name + "' command";
}

bool CommandTable::KeyPositions(const Command& command, Args args, std::vector<int>* positions) {
  const CommandSpec& spec = *command.spec;
  if (spec.find_keys != nullptr) {
    const bool found = spec.find_keys(args, positions);
    std::erase(*positions, kUnnamedKeys);
    return found;
  }
  if (spec.keys.first == 0) return true;
  int last = 0;
  if (!KeyBounds(spec.keys, args.size(), &last)) return false;
  for (int i = spec.keys.first; i <= last; i += spec.keys.step) positions->push_back(i);
  return true;
}

keyspace::StripeSet CommandTable::Stripes(const Command& command, Args args) {
  const CommandSpec& spec = *command.spec;
  keyspace::StripeSet stripes;
  if (command.Is(kAllStripes)) {
    stripes.AddAll();
  } else if (spec.find_keys != nullptr) {
    std::vector<int> positions;
    if (spec.find_keys(args, &positions)) {
      for (const int i : positions) {
        i == kUnnamedKeys ? stripes.AddAll() : stripes.AddKey(args[static_cast<size_t>(i)]);
      }
    }
  } else if (int last = 0; spec.keys.first > 0 && KeyBounds(spec.keys, args.size(), &last)) {
    for (int i = spec.keys.first; i <= last; i += spec.keys.step) {
      stripes.AddKey(args[static_cast<size_t>(i)]);
    }
  }
  return stripes;
}

bool FindNumberedKeys(Args args, std::vector<int>* positions) {
  int64_t count = 0;
  if (args.size() < 3 || !ParseInt64(args[1], &count) || count < 1 ||
      count > static_cast<int64_t>(args.size()) - 2) {
    return false;
  }
  for (int64_t i = 0; i < count; ++i) positions->push_back(static_cast<int>(i) + 2);
  return true;
}

bool FindNumberedKeysAfterFirst(Args args, std::vector<int>* positions) {
  std::vector<int> found;
  if (args.empty() || !FindNumberedKeys(args.subspan(1), &found)) return false;
  for (const int position : found) positions->push_back(position + 1);
  return true;
}

uint64_t GrowthOfArgs(Args args) {
  // Upper bound on the bytes of overhead for one key, field or value.
  constexpr uint64_t kOverhead = 96;
  uint64_t bytes = kOverhead;
  for (const std::string_view arg : args.subspan(1)) bytes += arg.size() + kOverhead;
  return Allocated(bytes);
}

uint64_t GrowthOf(const Command& command, Args args, const keyspace::Db* db) {
  return command.spec->growth != nullptr ? command.spec->growth(args, db) : GrowthOfArgs(args);
}

uint32_t AclCategories(const CommandSpec& spec) {
  uint32_t categories = spec.categories;
  if (spec.flags & kWrite) categories |= kCatWrite;
  if ((spec.flags & kReadOnly) && !(spec.flags & kScript)) categories |= kCatRead;
  if (spec.flags & kAdmin) categories |= kCatAdmin | kCatDangerous;
  if (spec.flags & kPubsub) categories |= kCatPubsub;
  if (spec.flags & (kBlocking | kAwaitsReplicas)) categories |= kCatBlocking;
  categories |= spec.flags & kFast ? kCatFast : kCatSlow;
  return categories;
}

std::vector<KeySpec> KeySpecs(const CommandSpec& spec) {
  if (!spec.key_specs.empty()) return {spec.key_specs.begin(), spec.key_specs.end()};
  if (spec.keys.first == 0) return {};
  const auto last =
      spec.keys.last < 0 ? spec.keys.last : static_cast<int8_t>(spec.keys.last - spec.keys.first);
  return {
      {.flags = spec.key_flags, .begin = spec.keys.first, .last = last, .step = spec.keys.step}};
}

}  // namespace kiwi::commands
