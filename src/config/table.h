// The table of all options, and the conversion of their values from and to text. The table is built
// on first use and never changes, so all functions are thread-safe. An option is identified by its
// index in Options().
//
// Redis's options are shown without their section ("port"), and Kiwi's own with it ("raft.fsync").
// On input, the section is optional unless the name is ambiguous, so "fsync" and "network.port"
// work too.
#pragma once

#include <cstddef>
#include <deque>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "config/option.h"

namespace kiwi::config {

// A function that returns the option rows for the fields of an options struct T.
template <typename T>
using RowsOf = Rows (*)(T&);

class TableBuilder {
 public:
  template <typename T>
  void Add(RowsOf<T> rows_of) {
    T defaults{};
    AddRows(rows_of(defaults));
  }
  void AddRows(const Rows& rows);
  // Groups the rows by section, in the order of first appearance. The builder must outlive the
  // result.
  Rows Build() const;

 private:
  std::string_view Keep(std::string text) { return texts_.emplace_back(std::move(text)); }

  Rows rows_;
  std::deque<std::string> texts_;
};

// Returns true if a file, the environment or the command line sets the option.
using IsConfigured = FunctionRef<bool(std::string_view option)>;

// Replaces the table's default of an option that no source sets, unless that would cause a
// conflict. `text` must be a valid value.
struct DerivedDefault {
  std::string_view option;
  std::string text;
};

// The options of Kiwi's features. Code in src/config is not allowed to include the features'
// headers, so the program supplies their options at startup (server/tables.h).
struct FeatureOptions {
  void (*add_rows)(TableBuilder* table) = nullptr;
  // Checks the rules that span several options, and returns the violations.
  std::vector<Conflict> (*find_conflicts)(std::span<const Value> values) = nullptr;
  // Returns the defaults that depend on the values of other options.
  std::vector<DerivedDefault> (*derive_defaults)(std::span<const Value> values,
                                                 IsConfigured configured) = nullptr;
};
// Call this before any other function in this file.
void SetFeatureOptions(FeatureOptions features);

// Returns the options of Redis and Valkey that no feature of Kiwi implements.
Rows UnimplementedRedisOptions();

std::span<const OptionSpec> Options();
std::span<const Value> DefaultValues();

// Returns the index of an option, given its full name or the name that CONFIG GET shows. The option
// must exist.
size_t IndexOf(std::string_view name);
// Returns the index of the option with this name or alias, ignoring case, or nullopt if there is
// none.
std::optional<size_t> FindOption(std::string_view name);
// Looks up a key of an INI file.
std::optional<size_t> FindOption(std::string_view section, std::string_view name);
bool IsSection(std::string_view section);

// These functions return the most similar known name, or an empty string if none is close.
// They never suggest a kTestOnly option.
std::string NearestOption(std::string_view name);
std::string NearestOption(std::string_view section, std::string_view name);
std::string NearestSection(std::string_view section);

// Returns a phrase that completes "must be", such as "an integer from 0 to 65535".
std::string DescribeAllowed(const OptionSpec& row);
// Returns true if more than one word may follow the option's name.
bool TakesSeveralWords(const OptionSpec& row);
// Returns true if this is a secret option with a companion, NAME-file, which reads the secret from
// a file. The companion is the next row in the table.
bool HasFileOption(const OptionSpec& row);
// Returns the name of the environment variable that sets the option, such as KIWI_PORT,
// KIWI_RAFT_SECRET or KIWI_REQUIREPASS_FILE.
std::string VariableName(size_t option);

// Assigns the values to the fields that `rows` point to. Here and below, `values` has an element
// for each of Options().
void StoreValues(const Rows& rows, std::span<const Value> values);
template <typename T>
T ReadValues(RowsOf<T> rows_of, std::span<const Value> values) {
  T options{};
  StoreValues(rows_of(options), values);
  return options;
}
std::vector<DerivedDefault> DeriveDefaults(std::span<const Value> values, IsConfigured configured);
// Returns the conflicts between the values.
std::vector<Conflict> FindConflicts(std::span<const Value> values);

// The parsers below return kInvalidArgument, with the message that Redis uses for CONFIG SET.
// `current` supplies whatever the input leaves out: the earlier lines of a kLines option, and the
// output limits of the other client classes.

// Parses an option's value from `text`. If `verbatim` is true, a single value is taken literally,
// as in CONFIG SET. Otherwise quotes are interpreted, as in a file.
Result<Value> ParseValueText(const OptionSpec& row, std::string_view text, bool verbatim,
                             const Value& current);
// Parses the command-line arguments that follow --name. One argument may hold several words
// (`--bind "a b"`), and "true" and "false" are accepted for "yes" and "no".
Result<Value> ParseArguments(const OptionSpec& row, std::span<const std::string> words,
                             const Value& current);
// Converts `number` to a Value for this option (see Value::number). Returns an error if the option
// does not allow that number.
Result<Value> ParseNumber(const OptionSpec& row, int64_t number);
// Works like ParseNumber for the result of Value::numbers.
Result<Value> ParseNumbers(const OptionSpec& row, std::span<const int64_t> numbers);
// Parses a secret from a file or an environment variable. Quotes have no special meaning. Trailing
// line breaks are removed from a single value, and a list goes to ParseSecretList. Errors never
// quote `text`.
Result<Value> ParseSecret(const OptionSpec& row, const std::string& text);

// Returns a Value::number as an operator would write it, such as 50mb, allkeys-lru or "".
std::string FormatNumber(const OptionSpec& row, int64_t number);
// Works like FormatNumber for the result of Value::numbers.
std::string FormatNumbers(const OptionSpec& row, std::span<const int64_t> numbers);
// Builds the Value of a kLines option from its lines.
Value LinesValue(std::vector<std::string> lines);
// Returns the words of a value, quoted as needed for a configuration file. An empty value yields no
// words.
std::vector<std::string> FileWords(const OptionSpec& row, const Value& value);

}  // namespace kiwi::config
