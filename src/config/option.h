// Declares options. A feature lists its options in a function that takes its options struct and
// returns one row for each field:
//
//   config::Rows FeedRows(FeedOptions& o) {
//     using namespace config;
//     return {Int("network.repl-backlog-ttl", &o.backlog_ttl_s, "3600", 0, kUnbounded,
//                 kRedis | kMutable, "Help.")};
//   }
//
// The row is all that is needed to set the option from a file, the environment, the command line or
// CONFIG, and to list it in the reference. This header needs no library, so using it adds no link
// dependency.
#pragma once

#include <algorithm>
#include <array>
#include <cstdint>
#include <limits>
#include <string>
#include <string_view>
#include <type_traits>
#include <vector>

namespace kiwi::config {

enum class OptionType : uint8_t {
  kBool,            // yes or no
  kInt,             // from min to max
  kBytes,           // a memory size (100mb, 1gb), from min to max
  kBytesOrPercent,  // a memory size, or 0% to 100%
  kOctal,           // a file mode
  kEnum,            // one of `choices`
  kEnumSet,         // one or more of `choices`
  kString,          // any single value
  kWords,           // any number of values
  kIntegers,        // three integers from min to max, in ascending order
  kEvents,          // letters of kEventClasses
  kDatabases,       // all, or numbers up to kListedDatabaseMax that commas separate
  kDatabaseSizes,   // pairs of a database and a memory size, as in 1:2gb,3:100mb
  kPercentiles,     // numbers from 0 to 100
  kSavePoints,      // pairs of seconds and changes
  kLines,           // text; the option is repeatable, and each occurrence adds a line
  kOutputLimits,    // class, hard limit, soft limit and soft seconds, repeated for each class
};

enum OptionFlag : uint16_t {
  kMutable = 1,  // CONFIG SET may change the option.
  kRedis = 2,    // Redis has the option or its family, so its name is shown without the section.
  kBasic = 4,    // One of the twenty options that most users need; the reference shows them first.
  // The value is hidden in messages, the process list, SLOWLOG and CONFIG GET. The option
  // automatically gets a companion, NAME-file, which reads the secret from a file.
  kSecret = 8,
  kShown = 16,      // CONFIG GET shows this secret, because Redis does.
  kPath = 32,       // In a redis.conf, a relative path is resolved against `dir`.
  kReread = 64,     // Each restart reads the named file again, so it must not be a pipe.
  kNoEffect = 128,  // A Redis option or an obsolete one: validated and stored, but ignored.
  // Kiwi allows fewer values than Redis. The error message for any other value quotes the option's
  // help text.
  kRestricted = 256,
  // The option exists for tests. The reference, --print-config, patterns of CONFIG GET and the
  // suggestions for mistyped names leave it out. Its exact name works like that of any option.
  kTestOnly = 512,
};

inline constexpr int64_t kUnbounded = std::numeric_limits<int64_t>::max();
inline constexpr int64_t kIntMax = std::numeric_limits<int32_t>::max();
inline constexpr int64_t kUint32Max = std::numeric_limits<uint32_t>::max();
inline constexpr int64_t kKiB = 1024;
inline constexpr int64_t kMiB = 1024 * kKiB;

// Pass this as a row's default to take the default from the field's initializer. Useful for structs
// that are also used without a Config.
inline constexpr std::string_view kFromField = "<field>";

// The event class letters of notify-keyspace-events, in the order in which Redis shows them. The
// letter 'A' is shorthand for the first ten.
inline constexpr std::string_view kEventClasses = "g$lshzxetdKEmnocaSTIV";

// A list of databases is stored as a non-negative bit mask, in which 0 stands for all databases.
inline constexpr int kListedDatabaseMax = 62;
// The bytes for each database; 0 for one that the option does not name.
using DatabaseSizes = std::array<int64_t, kListedDatabaseMax + 1>;

// The client-output-buffer-limit of one class of clients. 0 means no limit.
struct OutputLimit {
  uint64_t hard_bytes = 0;
  uint64_t soft_bytes = 0;
  int64_t soft_seconds = 0;
};

struct OutputLimits {
  OutputLimit normal;
  OutputLimit replica;
  OutputLimit pubsub;
};

struct Value {
  std::string text = {};  // The canonical form, which CONFIG GET shows.
  // The numeric value, the index of an enum's choice, or a bit mask of event classes or databases.
  int64_t number = 0;
  std::vector<std::string> words = {};  // For the types with several words or lines.
  OutputLimits limits = {};             // For kOutputLimits.
  std::vector<int64_t> sizes = {};      // For kDatabaseSizes: all elements of DatabaseSizes.

  // Returns the value of a replicated option: its sizes, or else its one number.
  std::vector<int64_t> numbers() const { return sizes.empty() ? std::vector{number} : sizes; }
};

// Points to the variable that an option sets. A numeric, bool or enum variable receives
// Value::number, so an enum option must list its choices in the same order as the enum's constants.
// An option that has no Field must be read by name, for example with Config::GetText.
struct Field {
  constexpr Field() = default;
  template <typename T>
  constexpr Field(T* variable)  // NOLINT(google-explicit-constructor)
      : place(variable), store(Store<T>), load(Load<T>) {}

  template <typename T>
  static void Store(const Value& value, void* place) {
    T& variable = *static_cast<T*>(place);
    if constexpr (std::is_same_v<T, std::string>) {
      variable = value.text;
    } else if constexpr (std::is_same_v<T, std::vector<std::string>>) {
      variable = value.words;
    } else if constexpr (std::is_same_v<T, OutputLimits>) {
      variable = value.limits;
    } else if constexpr (std::is_same_v<T, DatabaseSizes>) {
      std::ranges::copy(value.sizes, variable.begin());
    } else {
      variable = static_cast<T>(value.number);
    }
  }
  template <typename T>
  static void Load(const void* place, Value* value) {
    if constexpr (std::is_same_v<T, std::string>) {
      value->text = *static_cast<const T*>(place);
    } else if constexpr (std::is_scalar_v<T>) {
      value->number = static_cast<int64_t>(*static_cast<const T*>(place));
    }
  }

  void* place = nullptr;
  void (*store)(const Value&, void*) = nullptr;
  void (*load)(const void*, Value*) = nullptr;
};

// Returns a Field that sets `variable` by calling kConvert(value, variable). A row with such a
// field cannot use kFromField.
template <auto kConvert, typename T>
Field Via(T* variable) {
  Field field;
  field.place = variable;
  field.store = [](const Value& value, void* place) { kConvert(value, static_cast<T*>(place)); };
  return field;
}

struct OptionSpec {
  OptionType type = OptionType::kString;
  std::string_view full_name = {};  // "section.name"
  std::string_view section = {};
  std::string_view name = {};
  Field field = {};
  std::string_view fallback = {};  // The default, as written in a file.
  unsigned flags = 0;
  int64_t min = 0;
  int64_t max = kUnbounded;
  std::string_view choices = {};                 // Separated by '|'.
  std::string_view (*more_choices)() = nullptr;  // Choices that depend on the build.
  // An older name. Includes its section if that differs from the current one.
  std::string_view alias = {};
  std::string_view doc = {};    // Help text, including units and special values.
  std::string_view bound = {};  // The option that gives the upper bound; see AtMost and Below.
  bool strict_bound = false;

  constexpr bool Has(OptionFlag flag) const { return (flags & flag) != 0; }
  // Returns the name that CONFIG GET shows: "port", "raft.fsync".
  constexpr std::string_view shown_name() const { return Has(kRedis) ? name : full_name; }

  // AtMost and Below return a copy of the row whose upper bound is the value of another option.
  constexpr OptionSpec AtMost(std::string_view option) const {
    OptionSpec row = *this;
    row.bound = option;
    return row;
  }
  constexpr OptionSpec Below(std::string_view option) const {
    OptionSpec row = AtMost(option);
    row.strict_bound = true;
    return row;
  }
};

using Rows = std::vector<OptionSpec>;

// Describes option values that are valid individually, but not in combination. Options are
// identified by the names that CONFIG GET shows.
struct Conflict {
  std::string_view option;  // The option to change.
  std::string reason;
  // The values to suggest, worded to follow "use" in the error message. Empty if `reason` already
  // says what to do.
  std::string allowed = {};
  // The other option in the conflict. Its location is reported if `option` was never set.
  std::string_view with = {};
};

// The functions below build rows. `name` has the form "section.name".

constexpr OptionSpec Row(OptionType type, std::string_view name, Field field,
                         std::string_view fallback, unsigned flags, std::string_view doc,
                         std::string_view alias = {}) {
  const size_t dot = name.rfind('.');
  return {.type = type,
          .full_name = name,
          .section = name.substr(0, dot),
          .name = name.substr(dot + 1),
          .field = field,
          .fallback = fallback,
          .flags = flags,
          .alias = alias,
          .doc = doc};
}
constexpr OptionSpec Bool(std::string_view name, Field field, std::string_view fallback,
                          unsigned flags, std::string_view doc, std::string_view alias = {}) {
  return Row(OptionType::kBool, name, field, fallback, flags, doc, alias);
}
constexpr OptionSpec Text(std::string_view name, Field field, std::string_view fallback,
                          unsigned flags, std::string_view doc, std::string_view alias = {}) {
  return Row(OptionType::kString, name, field, fallback, flags, doc, alias);
}
constexpr OptionSpec Words(std::string_view name, Field field, std::string_view fallback,
                           unsigned flags, std::string_view doc, std::string_view alias = {}) {
  return Row(OptionType::kWords, name, field, fallback, flags, doc, alias);
}
constexpr OptionSpec Int(std::string_view name, Field field, std::string_view fallback, int64_t min,
                         int64_t max, unsigned flags, std::string_view doc,
                         std::string_view alias = {}) {
  OptionSpec row = Row(OptionType::kInt, name, field, fallback, flags, doc, alias);
  row.min = min;
  row.max = max;
  return row;
}
constexpr OptionSpec Bytes(std::string_view name, Field field, std::string_view fallback,
                           int64_t min, int64_t max, unsigned flags, std::string_view doc,
                           std::string_view alias = {}) {
  OptionSpec row = Int(name, field, fallback, min, max, flags, doc, alias);
  row.type = OptionType::kBytes;
  return row;
}
constexpr OptionSpec Enum(std::string_view name, Field field, std::string_view fallback,
                          std::string_view choices, unsigned flags, std::string_view doc,
                          std::string_view alias = {},
                          std::string_view (*more_choices)() = nullptr) {
  OptionSpec row = Row(OptionType::kEnum, name, field, fallback, flags, doc, alias);
  row.choices = choices;
  row.more_choices = more_choices;
  row.max = 0;
  for (const char c : choices) row.max += c == '|' ? 1 : 0;
  return row;
}
constexpr OptionSpec EnumSet(std::string_view name, Field field, std::string_view fallback,
                             std::string_view choices, unsigned flags, std::string_view doc) {
  OptionSpec row = Enum(name, field, fallback, choices, flags, doc);
  row.type = OptionType::kEnumSet;
  return row;
}

}  // namespace kiwi::config
