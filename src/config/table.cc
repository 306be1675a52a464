#include "config/table.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <bitset>
#include <cctype>
#include <iterator>
#include <sstream>
#include <unordered_map>
#include <utility>

#include "base/numbers.h"
#include "base/split_args.h"
#include "base/text.h"
#include "config/nearest.h"
#include "config/secret.h"

namespace kiwi::config {
namespace {

// --- values ---

constexpr std::string_view kEmptyValue = "\"\"";

Status Bad(std::string reason) { return {StatusCode::kInvalidArgument, std::move(reason)}; }

std::vector<std::string_view> ChoicesOf(const OptionSpec& row) {
  std::vector<std::string_view> list;
  for (std::string_view rest :
       {row.choices, row.more_choices != nullptr ? row.more_choices() : ""}) {
    while (!rest.empty()) {
      const size_t bar = rest.find('|');
      list.push_back(rest.substr(0, bar));
      rest = bar == std::string_view::npos ? "" : rest.substr(bar + 1);
    }
  }
  return list;
}

std::string ListChoices(const OptionSpec& row) {
  std::vector<std::string_view> choices = ChoicesOf(row);
  std::ranges::replace(choices, std::string_view(), kEmptyValue);
  return fmt::to_string(fmt::join(choices, ", "));
}

Status CheckRange(const OptionSpec& row, int64_t number) {
  if (number >= row.min && number <= row.max) return {};
  return Bad(fmt::format("argument must be between {} and {} inclusive", row.min, row.max));
}

// The longest argument that a client may send before it has logged in, and so the longest usable
// password.
constexpr size_t kMaxStringBytes = 16384;

Result<Value> ParseInt(const OptionSpec& row, const std::string& word) {
  Value value;
  if (!ParseInt64(word, &value.number)) return Bad("argument couldn't be parsed into an integer");
  KIWI_RETURN_IF_ERROR(CheckRange(row, value.number));
  value.text = std::to_string(value.number);
  return value;
}

Result<Value> ParseBytes(const OptionSpec& row, const std::string& word) {
  uint64_t bytes = 0;
  if (!ParseMemorySize(word, &bytes) || bytes > static_cast<uint64_t>(kUnbounded)) {
    return Bad("argument must be a memory value");
  }
  Value value;
  value.number = static_cast<int64_t>(bytes);
  KIWI_RETURN_IF_ERROR(CheckRange(row, value.number));
  value.text = std::to_string(bytes);
  return value;
}

Result<Value> ParseBytesOrPercent(const OptionSpec& row, const std::string& word) {
  if (word.empty() || word.back() != '%') {
    auto value = ParseBytes(row, word);
    if (!value.ok()) return Bad("argument must be a memory or percent value");
    return value;
  }
  Value value;
  if (!ParseInt64(word.substr(0, word.size() - 1), &value.number) || value.number < 0) {
    return Bad("argument must be a memory or percent value");
  }
  if (value.number > 100) return Bad("percentage argument must be less or equal to 100");
  value.text = fmt::format("{}%", value.number);
  return value;
}

Result<Value> ParseOctal(const std::string& word) {
  Value value;
  const char* end = word.data() + word.size();
  const auto parsed = std::from_chars(word.data(), end, value.number, 8);
  if (word.empty() || parsed.ec != std::errc() || parsed.ptr != end) {
    return Bad("argument couldn't be parsed as an octal number");
  }
  if (value.number < 0 || value.number > 0777) {
    return Bad("argument must be between 0 and 777 inclusive");
  }
  value.text = fmt::format("{:o}", value.number);
  return value;
}

Result<Value> ParseChoices(const OptionSpec& row, std::span<const std::string> words) {
  const std::vector<std::string_view> choices = ChoicesOf(row);
  Value value;
  bool fits = !words.empty();
  for (const std::string& word : words) {
    const auto found =
        std::ranges::find_if(choices, [lower = AsciiLower(word)](std::string_view choice) {
          return AsciiLower(choice) == lower;
        });
    fits &= found != choices.end();
    if (!fits) break;
    value.number = found - choices.begin();
    if (!value.text.empty()) value.text += ' ';
    value.text += *found;
    value.words.emplace_back(*found);
  }
  if (fits) return value;
  return Bad("argument(s) must be one of the following: " + ListChoices(row));
}

Value DatabasesValue(int64_t mask) {
  std::vector<int> listed;
  for (int db = 0; db <= kListedDatabaseMax; ++db) {
    if ((mask >> db & 1) != 0) listed.push_back(db);
  }
  return {.text = listed.empty() ? "all" : fmt::to_string(fmt::join(listed, ",")), .number = mask};
}

Result<Value> ParseDatabases(const std::string& word) {
  if (AsciiLower(word) == "all") return DatabasesValue(0);
  int64_t mask = 0;
  std::istringstream list(word + ",");
  for (std::string item; std::getline(list, item, ',');) {
    uint64_t db = 0;
    if (!ParseUint64(item, &db) || db > kListedDatabaseMax) {
      return Bad(fmt::format("argument must be 'all' or a list such as 1,2 of numbers up to {}",
                             kListedDatabaseMax));
    }
    mask |= int64_t{1} << db;
  }
  return DatabasesValue(mask);
}

Value DatabaseSizesValue(std::span<const int64_t> sizes) {
  std::vector<std::string> pairs;
  for (size_t db = 0; db < sizes.size(); ++db) {
    if (sizes[db] != 0) pairs.push_back(fmt::format("{}:{}", db, sizes[db]));
  }
  return {.text = fmt::to_string(fmt::join(pairs, ",")), .sizes = {sizes.begin(), sizes.end()}};
}

Result<Value> ParseDatabaseSizes(const OptionSpec& row, const std::string& word) {
  DatabaseSizes sizes{};
  std::bitset<kListedDatabaseMax + 1> named;
  std::istringstream list(word.empty() ? "" : word + ",");
  for (std::string item; std::getline(list, item, ',');) {
    const size_t colon = item.find(':');
    const Result<Value> size = ParseBytes(row, item.substr(colon + 1));
    uint64_t db = 0;
    if (colon == std::string::npos || !size.ok() || !ParseUint64(item.substr(0, colon), &db) ||
        db > kListedDatabaseMax) {
      return Bad(fmt::format(
          "argument must be a list such as 1:2gb,3:100mb of databases up to {} and their sizes",
          kListedDatabaseMax));
    }
    if (named[db]) return Bad(fmt::format("argument names database {} twice", db));
    named.set(db);
    sizes[db] = size->number;
  }
  return DatabaseSizesValue(sizes);
}

Result<Value> ParseEvents(const std::string& word) {
  constexpr std::string_view kAll = kEventClasses.substr(0, 10);
  constexpr std::string_view kOthers = kEventClasses.substr(10);
  bool set[256] = {};
  for (const char c : word) {
    if (c == 'A') {
      for (const char each : kAll) set[static_cast<unsigned char>(each)] = true;
    } else if (kAll.find(c) != std::string_view::npos ||
               kOthers.find(c) != std::string_view::npos) {
      set[static_cast<unsigned char>(c)] = true;
    } else {
      return Bad("Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.");
    }
  }
  const auto is_set = [&](char c) { return set[static_cast<unsigned char>(c)]; };
  Value value;
  if (std::all_of(kAll.begin(), kAll.end(), is_set)) {
    value.text = "A";
  } else {
    std::copy_if(kAll.begin(), kAll.end(), std::back_inserter(value.text), is_set);
  }
  std::copy_if(kOthers.begin(), kOthers.end(), std::back_inserter(value.text), is_set);
  for (size_t i = 0; i < kEventClasses.size(); ++i) {
    value.number |= int64_t{is_set(kEventClasses[i])} << i;
  }
  return value;
}

Result<Value> ParsePercentiles(std::span<const std::string> words) {
  Value value;
  for (const std::string& word : words) {
    double percentile = 0;
    if (!ParseDouble(word, &percentile)) {
      return Bad("Invalid latency-tracking-info-percentiles parameters");
    }
    if (percentile < 0 || percentile > 100) {
      return Bad("latency-tracking-info-percentiles parameters should sit between [0.0,100.0]");
    }
    value.words.push_back(fmt::format("{}", percentile));
  }
  value.text = fmt::format("{}", fmt::join(value.words, " "));
  return value;
}

Result<Value> ParseSavePoints(std::span<const std::string> words) {
  Value value;
  // As in Redis, a single "" means no save points.
  if (words.size() == 1 && words[0].empty()) words = {};
  bool fits = words.size() % 2 == 0;
  for (size_t i = 0; fits && i < words.size(); ++i) {
    int64_t number = 0;
    fits = ParseInt64(words[i], &number) && number >= (i % 2 == 0 ? 1 : 0);
    value.words.push_back(words[i]);
  }
  if (!fits) return Bad("Invalid save parameters");
  value.text = fmt::format("{}", fmt::join(value.words, " "));
  return value;
}

Result<Value> ParseIntegers(const OptionSpec& row, std::span<const std::string> words) {
  if (words.size() != 3) return Bad("wrong number of arguments");
  Value value;
  int64_t last = row.min;
  for (const std::string& word : words) {
    int64_t number = 0;
    if (!ParseInt64(word, &number) || number < row.min || number > row.max) {
      return Bad(fmt::format("Invalid {}, elements must be between {} and {}.", row.name, row.min,
                             row.max));
    }
    if (number < last) return Bad(fmt::format("Invalid {}, elements must ascend.", row.name));
    last = number;
    value.words.push_back(word);
  }
  value.text = fmt::format("{}", fmt::join(value.words, " "));
  return value;
}

std::string LimitsText(const OutputLimits& limits) {
  std::string text;
  const auto add = [&](std::string_view name, const OutputLimit& limit) {
    text += fmt::format("{}{} {} {} {}", text.empty() ? "" : " ", name, limit.hard_bytes,
                        limit.soft_bytes, limit.soft_seconds);
  };
  add("normal", limits.normal);
  add("slave", limits.replica);
  add("pubsub", limits.pubsub);
  return text;
}

Result<Value> ParseOutputLimits(std::span<const std::string> words, const Value& current) {
  if (words.size() % 4 != 0) {
    return Bad("Wrong number of arguments in buffer limit configuration.");
  }
  Value value;
  value.limits = current.limits;
  for (size_t i = 0; i < words.size(); i += 4) {
    const std::string name = AsciiLower(words[i]);
    OutputLimit* limit = name == "normal"                       ? &value.limits.normal
                         : name == "slave" || name == "replica" ? &value.limits.replica
                         : name == "pubsub"                     ? &value.limits.pubsub
                                                                : nullptr;
    if (limit == nullptr) {
      return Bad("Invalid client class specified in buffer limit configuration.");
    }
    if (!ParseMemorySize(words[i + 1], &limit->hard_bytes) ||
        !ParseMemorySize(words[i + 2], &limit->soft_bytes) ||
        !ParseInt64(words[i + 3], &limit->soft_seconds) || limit->soft_seconds < 0) {
      return Bad("Error in hard, soft or soft_seconds setting in buffer limit configuration.");
    }
  }
  value.text = LimitsText(value.limits);
  return value;
}

Value AddLine(const Value& current, std::string line) {
  std::vector<std::string> lines = current.words;
  if (!line.empty()) lines.push_back(std::move(line));
  return LinesValue(std::move(lines));
}

// Translates "true" and "false" to "yes" and "no" for options that take those words. Files and the
// command line accept both spellings.
std::string WithYesOrNo(const OptionSpec& row, const std::string& word) {
  const std::string lower = AsciiLower(word);
  if (lower != "true" && lower != "false") return word;
  const std::string meant = lower == "true" ? "yes" : "no";
  const std::vector<std::string_view> choices = ChoicesOf(row);
  const bool fits = row.type == OptionType::kBool || std::ranges::count(choices, meant) != 0;
  return fits ? meant : word;
}

Result<Value> ParseByType(const OptionSpec& row, std::span<const std::string> words,
                          const Value& current) {
  switch (row.type) {
    case OptionType::kEnumSet:
      return ParseChoices(row, words);
    case OptionType::kIntegers:
      return ParseIntegers(row, words);
    case OptionType::kPercentiles:
      return ParsePercentiles(words);
    case OptionType::kSavePoints:
      return ParseSavePoints(words);
    case OptionType::kOutputLimits:
      return ParseOutputLimits(words, current);
    case OptionType::kLines: {
      std::string line;
      for (const std::string& word : words) line += (line.empty() ? "" : " ") + QuoteArg(word);
      return AddLine(current, std::move(line));
    }
    case OptionType::kWords: {
      Value value;
      value.words.assign(words.begin(), words.end());
      std::erase(value.words, "");
      value.text = fmt::format("{}", fmt::join(value.words, " "));
      return value;
    }
    default:
      break;
  }
  if (words.size() != 1) return Bad("wrong number of arguments");
  const std::string& word = words[0];
  switch (row.type) {
    case OptionType::kBool: {
      const std::string lower = AsciiLower(word);
      if (lower != "yes" && lower != "no") return Bad("argument must be 'yes' or 'no'");
      return Value{.text = lower, .number = lower == "yes" ? 1 : 0};
    }
    case OptionType::kInt:
      return ParseInt(row, word);
    case OptionType::kBytes:
      return ParseBytes(row, word);
    case OptionType::kBytesOrPercent:
      return ParseBytesOrPercent(row, word);
    case OptionType::kOctal:
      return ParseOctal(word);
    case OptionType::kEnum:
      return ParseChoices(row, words);
    case OptionType::kEvents:
      return ParseEvents(word);
    case OptionType::kDatabases:
      return ParseDatabases(word);
    case OptionType::kDatabaseSizes:
      return ParseDatabaseSizes(row, word);
    default:
      if (word.size() > kMaxStringBytes) {
        return Bad(fmt::format("argument must have at most {} bytes", kMaxStringBytes));
      }
      return Value{.text = word};
  }
}

Result<Value> ParseValue(const OptionSpec& row, std::span<const std::string> words,
                         const Value& current) {
  Result<Value> value = ParseByType(row, words, current);
  if (value.ok() || !row.Has(kRestricted)) return value;
  return Bad(fmt::format("unsupported value. {}", row.doc.substr(0, row.doc.size() - 1)));
}

// Returns the initial value of the row's field, formatted as it would appear in a configuration
// file.
std::string DefaultFromField(const OptionSpec& row) {
  Value value;
  row.field.load(row.field.place, &value);
  if (!value.text.empty()) return value.text;
  const std::string text = FormatNumber(row, value.number);
  return text == kEmptyValue ? "" : text;
}

// --- names ---

bool HasName(const OptionSpec& row, std::string_view name) {
  return row.name == name || (!row.alias.empty() && row.alias == name);
}

std::string Range(const OptionSpec& row, std::string_view what) {
  if (row.min == row.max) return std::to_string(row.min);
  if (row.max == kUnbounded) return fmt::format("{} of at least {}", what, row.min);
  return fmt::format("{} from {} to {}", what, row.min, row.max);
}

std::string VariableOf(const OptionSpec& row) {
  std::string name = "KIWI_";
  for (const char c : row.shown_name())
    name += c == '.' || c == '-' ? '_' : static_cast<char>(std::toupper(c));
  return name;
}

constinit FeatureOptions g_features;

struct Table {
  Table() {
    KIWI_CHECK(g_features.add_rows != nullptr, "the program has not called server::InstallTables");
    g_features.add_rows(&builder);
    builder.AddRows(UnimplementedRedisOptions());
    rows = builder.Build();
    for (size_t i = 0; i < rows.size(); ++i) {
      KIWI_CHECK(by_name.emplace(rows[i].full_name, i).second, "two options have one name");
      by_name.emplace(rows[i].shown_name(), i);
      Result<Value> value = ParseValueText(rows[i], rows[i].fallback, /*verbatim=*/false, {});
      KIWI_CHECK(value.ok(), "an option does not allow its default");
      defaults.push_back(std::move(value).value());
    }
  }

  TableBuilder builder;
  Rows rows;
  std::vector<Value> defaults;
  std::unordered_map<std::string_view, size_t> by_name;
};

const Table& GetTable() {
  static const Table* const kTable =
      // Never destroyed, because other threads may still read it while the process exits.
      new Table;
  return *kTable;
}

}  // namespace

void TableBuilder::AddRows(const Rows& rows) {
  for (OptionSpec row : rows) {
    if (row.fallback == kFromField) row.fallback = Keep(DefaultFromField(row));
    row.field = {};  // The field points into a temporary struct.
    rows_.push_back(row);
    if (!HasFileOption(row)) continue;
    const std::string doc = fmt::format(
        "File from which the server reads {} at start; empty: none. The environment variable {} "
        "may hold the secret instead.",
        row.name, VariableOf(row));
    rows_.push_back(Text(Keep(fmt::format("{}-file", row.full_name)), {}, "", 0, Keep(doc)));
  }
}

Rows TableBuilder::Build() const {
  Rows rows = rows_;
  for (auto next = rows.begin(); next != rows.end();) {
    const auto in_section = [section = next->section](const OptionSpec& row) {
      return row.section == section;
    };
    next = std::stable_partition(next, rows.end(), in_section);
  }
  return rows;
}

std::span<const OptionSpec> Options() { return GetTable().rows; }

std::span<const Value> DefaultValues() { return GetTable().defaults; }

size_t IndexOf(std::string_view name) {
  const auto found = GetTable().by_name.find(name);
  KIWI_CHECK(found != GetTable().by_name.end(), "no option has this name");
  return found->second;
}

std::optional<size_t> FindOption(std::string_view name) {
  const std::string lower = AsciiLower(name);
  std::optional<size_t> own;
  int own_count = 0;
  for (size_t i = 0; i < Options().size(); ++i) {
    const OptionSpec& row = Options()[i];
    if (row.full_name == lower) return i;
    if (!HasName(row, lower)) continue;
    if (row.Has(kRedis)) return i;
    own = i;
    ++own_count;
  }
  return own_count == 1 ? own : std::nullopt;
}

std::optional<size_t> FindOption(std::string_view section, std::string_view name) {
  const std::string lower = AsciiLower(name);
  const std::string qualified = fmt::format("{}.{}", section, lower);
  for (size_t i = 0; i < Options().size(); ++i) {
    if (Options()[i].section == section && HasName(Options()[i], lower)) return i;
    if (Options()[i].alias == qualified) return i;
  }
  return std::nullopt;
}

bool IsSection(std::string_view section) {
  return std::ranges::any_of(Options(), [&](const OptionSpec& row) {
    const size_t dot = row.alias.rfind('.');
    return row.section == section ||
           (dot != std::string_view::npos && row.alias.substr(0, dot) == section);
  });
}

std::string NearestOption(std::string_view name) {
  Nearest nearest(name);
  for (const OptionSpec& row : Options()) {
    if (row.Has(kTestOnly)) continue;
    const std::string_view shown = row.shown_name();
    nearest.Offer(shown, shown);
    nearest.Offer(row.name, shown);
    if (!row.alias.empty()) nearest.Offer(row.alias, row.alias);
  }
  return nearest.Take();
}

std::string NearestOption(std::string_view section, std::string_view name) {
  Nearest nearest(name);
  for (const OptionSpec& row : Options()) {
    if (row.section == section && !row.Has(kTestOnly)) nearest.Offer(row.name, row.name);
  }
  return nearest.Take();
}

std::string NearestSection(std::string_view section) {
  Nearest nearest(section);
  for (const OptionSpec& row : Options()) nearest.Offer(row.section, row.section);
  return nearest.Take();
}

std::string DescribeAllowed(const OptionSpec& row) {
  switch (row.type) {
    case OptionType::kBool:
      return "yes or no";
    case OptionType::kInt:
      return Range(row, "an integer");
    case OptionType::kBytes:
      return Range(row, "a memory size (such as 64mb)");
    case OptionType::kBytesOrPercent:
      return "a memory size (such as 64mb), or 0% to 100%";
    case OptionType::kOctal:
      return "an octal number from 0 to 777";
    case OptionType::kEnum:
      return (ChoicesOf(row).size() == 1 ? "" : "one of ") + ListChoices(row);
    case OptionType::kEnumSet:
      return "one or more of " + ListChoices(row);
    case OptionType::kString:
      return "a single value, quoted if it contains spaces";
    case OptionType::kLines:
      return "text";
    case OptionType::kWords:
      return "any number of values";
    case OptionType::kIntegers:
      return fmt::format("3 ascending integers from {} to {}", row.min, row.max);
    case OptionType::kEvents:
      return "letters from Ag$lshzxeKEtmdnocaSTIV";
    case OptionType::kDatabases:
      return fmt::format("all, or comma-separated numbers up to {}", kListedDatabaseMax);
    case OptionType::kDatabaseSizes:
      return fmt::format("comma-separated pairs such as 1:2gb, for databases up to {}",
                         kListedDatabaseMax);
    case OptionType::kPercentiles:
      return "numbers from 0 to 100";
    case OptionType::kSavePoints:
      return "pairs of seconds and changes";
    case OptionType::kOutputLimits:
      return "groups of class (normal, replica or pubsub), hard limit, soft limit and soft seconds";
  }
  return {};
}

bool TakesSeveralWords(const OptionSpec& row) {
  using enum OptionType;
  constexpr OptionType kTypes[] = {kWords,      kIntegers, kEnumSet,     kPercentiles,
                                   kSavePoints, kLines,    kOutputLimits};
  return std::ranges::count(kTypes, row.type) != 0;
}

// A kLines secret (`user`) gets no NAME-file option, because aclfile already reads users from a
// file.
bool HasFileOption(const OptionSpec& row) {
  return row.Has(kSecret) && !row.Has(kNoEffect) && row.type != OptionType::kLines;
}

std::string VariableName(size_t option) {
  if (option > 0 && HasFileOption(Options()[option - 1]))
    return VariableOf(Options()[option - 1]) + "_FILE";
  return VariableOf(Options()[option]);
}

void StoreValues(const Rows& rows, std::span<const Value> values) {
  for (const OptionSpec& row : rows) {
    if (row.field.place != nullptr)
      row.field.store(values[IndexOf(row.full_name)], row.field.place);
  }
}

std::vector<Conflict> FindConflicts(std::span<const Value> values) {
  std::vector<Conflict> conflicts;
  for (size_t i = 0; i < values.size(); ++i) {
    const OptionSpec& row = Options()[i];
    if (row.bound.empty()) continue;
    const Value& bound = values[IndexOf(row.bound)];
    if (row.strict_bound ? values[i].number < bound.number : values[i].number <= bound.number)
      continue;
    conflicts.push_back(
        {.option = row.shown_name(),
         .reason = fmt::format("must be {} {}, which is {}", row.strict_bound ? "below" : "at most",
                               row.bound, bound.text),
         .with = row.bound});
  }
  if (const Value& primary = values[IndexOf("replicaof")];
      !primary.words.empty() && AsciiLower(primary.text) != "no one") {
    conflicts.push_back(
        {"replicaof",
         "Kiwi replicates by Raft and cannot be the replica of a Redis server; use raft.join to "
         "join other Kiwi nodes, or kiwi-ctl import to copy the data of Redis"});
  }
  std::ranges::move(g_features.find_conflicts(values), std::back_inserter(conflicts));
  return conflicts;
}

std::vector<DerivedDefault> DeriveDefaults(std::span<const Value> values, IsConfigured configured) {
  return g_features.derive_defaults(values, configured);
}

void SetFeatureOptions(FeatureOptions features) { g_features = features; }

Result<Value> ParseNumber(const OptionSpec& row, int64_t number) {
  if (row.type == OptionType::kEvents) {
    std::string letters;
    for (size_t i = 0; i < kEventClasses.size(); ++i) {
      if ((number >> i & 1) != 0) letters += kEventClasses[i];
    }
    return ParseEvents(letters);
  }
  if (row.type == OptionType::kDatabases) return DatabasesValue(number);
  if (row.type == OptionType::kBool)
    return ParseValueText(row, number != 0 ? "yes" : "no", /*verbatim=*/true, {});
  if (row.type == OptionType::kEnum) {
    const std::vector<std::string_view> choices = ChoicesOf(row);
    if (number < 0 || static_cast<size_t>(number) >= choices.size()) return Bad("no such choice");
    return ParseValueText(row, choices[static_cast<size_t>(number)], /*verbatim=*/true, {});
  }
  return ParseValueText(row, std::to_string(number), /*verbatim=*/true, {});
}

Result<Value> ParseNumbers(const OptionSpec& row, std::span<const int64_t> numbers) {
  if (row.type == OptionType::kDatabaseSizes) return DatabaseSizesValue(numbers);
  return ParseNumber(row, numbers.front());
}

Result<Value> ParseValueText(const OptionSpec& row, std::string_view text, bool verbatim,
                             const Value& current) {
  if (!verbatim && HasNoBreakSpaceAtEdge(text)) {
    return Status(StatusCode::kConfig,
                  "begins or ends with a no-break space (U+00A0); remove it, or quote the value");
  }
  if (row.type == OptionType::kLines) return AddLine(current, std::string(text));
  std::vector<std::string> words;
  if (verbatim && !TakesSeveralWords(row)) {
    words.emplace_back(text);
  } else if (!SplitArgs(text, &words)) {
    return Bad("unbalanced quotes");
  }
  if (!verbatim && HasFileOption(row) && TakesSeveralWords(row))
    KIWI_RETURN_IF_ERROR(CheckSecretsAreQuoted(words, text));
  if (!TakesSeveralWords(row) && words.empty()) words.emplace_back();
  // ParseArguments would split a lone quoted word at its blanks. Bypass it for Kiwi's own list
  // options, where a word such as a password may contain blanks.
  if (verbatim || (TakesSeveralWords(row) && !row.Has(kRedis)))
    return ParseValue(row, words, current);
  return ParseArguments(row, words, current);
}

Result<Value> ParseArguments(const OptionSpec& row, std::span<const std::string> words,
                             const Value& current) {
  if (words.size() != 1) return ParseValue(row, words, current);
  return ParseValueText(row, WithYesOrNo(row, words[0]), /*verbatim=*/true, current);
}

Result<Value> ParseSecret(const OptionSpec& row, const std::string& text) {
  if (TakesSeveralWords(row)) {
    KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> secrets, ParseSecretList(text));
    return ParseValue(row, secrets, {});
  }
  if (TrimSpaces(text).empty()) return Status(StatusCode::kConfig, "holds no secret");
  const std::string secret = text.substr(0, text.find_last_not_of("\r\n") + 1);
  return ParseValue(row, std::span(&secret, 1), {});
}

std::string FormatNumber(const OptionSpec& row, int64_t number) {
  if (row.type == OptionType::kBytes && number >= 64 * kKiB) {
    for (const auto& [unit, shift] :
         {std::pair("gb", 30), std::pair("mb", 20), std::pair("kb", 10)}) {
      if (number % (int64_t{1} << shift) == 0) return fmt::format("{}{}", number >> shift, unit);
    }
  }
  const Result<Value> value = ParseNumber(row, number);
  if (!value.ok()) return std::to_string(number);
  return value->text.empty() ? std::string(kEmptyValue) : value->text;
}

std::string FormatNumbers(const OptionSpec& row, std::span<const int64_t> numbers) {
  if (row.type != OptionType::kDatabaseSizes) return FormatNumber(row, numbers.front());
  const std::string text = DatabaseSizesValue(numbers).text;
  return text.empty() ? std::string(kEmptyValue) : text;
}

Value LinesValue(std::vector<std::string> lines) {
  Value value;
  value.text = fmt::format("{}", fmt::join(lines, "\n"));
  value.words = std::move(lines);
  return value;
}

std::vector<std::string> FileWords(const OptionSpec& row, const Value& value) {
  const bool lists_secrets = HasFileOption(row) && value.words.size() > 1;
  const auto quote = [lists_secrets](const std::string& word) {
    const std::string quoted = QuoteArg(word);
    const bool like_comment = quoted[0] == ';' || quoted[0] == '#';
    return like_comment || (lists_secrets && quoted == word) ? "\"" + quoted + "\"" : quoted;
  };
  std::vector<std::string> words;
  if (row.type == OptionType::kOutputLimits) {
    KIWI_CHECK(SplitArgs(value.text, &words), "output limits hold no quotes");
  } else if (row.type == OptionType::kLines) {
    words = value.words;
  } else if (!TakesSeveralWords(row)) {
    if (!value.text.empty()) words.push_back(quote(value.text));
  } else {
    for (const std::string& word : value.words) words.push_back(quote(word));
  }
  return words;
}

}  // namespace kiwi::config
