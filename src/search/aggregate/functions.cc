#include "search/aggregate/functions.h"

#include <algorithm>
#include <array>
#include <cmath>
#include <cstdint>
#include <cstring>
#include <ctime>
#include <limits>
#include <numbers>
#include <optional>
#include <string>
#include <utility>

#include "base/earth.h"
#include "base/numbers.h"
#include "search/language/arguments.h"
#include "search/language/text.h"

namespace kiwi::search {
namespace {

using Values = std::span<const Value>;

constexpr double kNotANumber = std::numeric_limits<double>::quiet_NaN();

template <double (*kCompute)(double)>
Result<Value> OfNumber(Values args) {
  return Value(kCompute(args[0].ToNumber().value_or(kNotANumber)));
}

// --- texts ---

template <void (*kConvert)(std::string*)>
Result<Value> ChangeCase(Values args) {
  if (args[0].text() == nullptr) return Value::Null();
  std::string text = *args[0].text();
  kConvert(&text);
  return Value(std::move(text));
}

// A negative offset counts from the end, and a negative count says how many bytes to leave there.
Result<Value> Substring(Values args) {
  if (args[1].number() == nullptr || args[2].number() == nullptr)
    return Refusal("Invalid type for an argument of the function 'substr'");
  const std::string& text = *args[0].text();
  const auto size = static_cast<double>(text.size());
  const auto whole = [](const Value& arg) {
    return std::isnan(*arg.number()) ? 0 : std::trunc(*arg.number());
  };
  const double wanted = whole(args[1]) + (whole(args[1]) < 0 ? size : 0);
  const double offset = wanted < 0 ? size : std::min(wanted, size);
  const double count =
      std::clamp(whole(args[2]) + (whole(args[2]) < 0 ? size - offset : 0), 0.0, size);
  return Value(text.substr(static_cast<size_t>(offset), static_cast<size_t>(count)));
}

Result<Value> FormatText(Values args) {
  const std::string& format = *args[0].text();
  std::string text;
  for (size_t at = 0, used = 1; at < format.size(); ++at) {
    const bool specifies = format[at] == '%';
    if (specifies && ++at == format.size()) return Refusal("Bad format string!");
    if (!specifies || format[at] == '%') {
      text.push_back(format[at]);
    } else if (format[at] != 's') {
      return Refusal("Unknown format specifier passed");
    } else if (used == args.size()) {
      return Refusal("Not enough arguments for format");
    } else {
      text += args[used].present() ? args[used].ToText() : "(null)";
      ++used;
    }
  }
  return Value(std::move(text));
}

Result<Value> SplitText(Values args) {
  constexpr size_t kPiecesMax = 1024;
  const auto bytes_of = [args](size_t i, const char* otherwise) {
    std::array<bool, 256> has = {};
    for (const char c : i < args.size() ? args[i].ToText() : otherwise)
      has[static_cast<uint8_t>(c)] = true;
    return [has](char c) { return has[static_cast<uint8_t>(c)]; };
  };
  const auto separates = bytes_of(1, ",");
  const auto stripped = bytes_of(2, " ");
  Value::List pieces;
  for (std::string_view rest = *args[0].text(); !rest.empty() && pieces.size() < kPiecesMax;) {
    std::string_view piece(rest.begin(), std::ranges::find_if(rest, separates));
    rest.remove_prefix(std::min(rest.size(), piece.size() + 1));
    while (!piece.empty() && stripped(piece.front())) piece.remove_prefix(1);
    while (!piece.empty() && stripped(piece.back())) piece.remove_suffix(1);
    if (!piece.empty()) pieces.emplace_back(std::string(piece));
  }
  return Value(std::move(pieces));
}

// Counts overlapping occurrences too.
Result<Value> CountOccurrences(Values args) {
  const std::string& text = *args[0].text();
  const std::string& part = *args[1].text();
  if (part.empty()) return Value(static_cast<double>(text.size() + 1));
  // Knuth, Morris and Pratt's search, because repeated memmem takes quadratic time on "aaaa...".
  std::vector<uint32_t> border(part.size() + 1);
  for (uint32_t i = 1, matched = 0; i < part.size(); border[++i] = matched) {
    while (matched > 0 && part[i] != part[matched]) matched = border[matched];
    if (part[i] == part[matched]) ++matched;
  }
  double count = 0;
  for (size_t i = 0, matched = 0; i < text.size(); ++i) {
    while (matched > 0 && (matched == part.size() || text[i] != part[matched]))
      matched = border[matched];
    if (text[i] == part[matched]) ++matched;
    if (matched == part.size()) ++count;
  }
  return Value(count);
}

Result<Value> ConvertToNumber(Values args) {
  if (const std::optional<double> number = args[0].ToNumber()) return Value(*number);
  return Refusal("to_number: cannot convert string '{}'", args[0].ToText().substr(0, 64));
}

// --- times, in Unix seconds and UTC ---

std::optional<tm> CalendarOf(const Value& time) {
  const std::optional<double> seconds = time.ToNumber();
  if (!seconds || !(std::abs(*seconds) < 0x1p54)) return std::nullopt;
  const auto whole = static_cast<time_t>(*seconds);
  tm calendar{};
  return gmtime_r(&whole, &calendar) != nullptr ? std::optional(calendar) : std::nullopt;
}

template <int tm::* kField, int kBase = 0>
Result<Value> CalendarField(Values args) {
  const std::optional<tm> calendar = CalendarOf(args[0]);
  return calendar && args[0].ToNumber() >= 0 ? Value(double{kBase} + (*calendar).*kField)
                                             : Value::Null();
}

// Rounds down to a multiple of kSeconds, or to the first of the month if that is 0.
template <int kSeconds>
Result<Value> RoundTime(Values args) {
  constexpr double kDayS = 86'400;
  const std::optional<tm> calendar = CalendarOf(args[0]);
  const double seconds = args[0].ToNumber().value_or(-1);
  if (!calendar || seconds < 0) return Value::Null();
  if constexpr (kSeconds != 0) return Value(std::floor(seconds / kSeconds) * kSeconds);
  return Value((std::floor(seconds / kDayS) - (calendar->tm_mday - 1)) * kDayS);
}

Result<Value> FormatTime(Values args) {
  if (args.size() > 1 && args[1].text() == nullptr)
    return Refusal("Invalid type for argument 1 of the function 'timefmt'");
  const std::optional<tm> calendar = CalendarOf(args[0]);
  if (!calendar) return Value::Null();
  std::array<char, 1024> text;
  const char* const format = args.size() > 1 ? args[1].text()->c_str() : "%FT%TZ";
  const size_t size = strftime(text.data(), text.size(), format, &*calendar);
  return size == 0 ? Value::Null() : Value(std::string(text.data(), size));
}

Result<Value> ParseTime(Values args) {
  constexpr size_t kFormatBytesMax = 1024;
  tm calendar{};
  if (args[1].text()->size() > kFormatBytesMax ||
      strptime(args[0].text()->c_str(), args[1].text()->c_str(), &calendar) == nullptr)
    return Value::Null();
  return Value(static_cast<double>(timegm(&calendar)));
}

// --- locations ---

// Takes "longitude,latitude" or two numbers from the front of *args. Returns NaN if that fails.
std::pair<double, double> TakeLocation(Values* args, size_t count) {
  const Values taken = args->first(count);
  *args = args->subspan(count);
  const auto number = [](const Value& value) { return value.ToNumber().value_or(kNotANumber); };
  if (count == 2) return {number(taken[0]), number(taken[1])};
  const std::string text = taken[0].ToText();
  const size_t comma = text.find_first_of(", ");
  if (comma == std::string::npos) return {kNotANumber, kNotANumber};
  return {number(Value(text.substr(0, comma))), number(Value(text.substr(comma + 1)))};
}

Result<Value> GeoDistance(Values args) {
  constexpr double kRadian = std::numbers::pi / 180;
  const bool begins_with_pair = args.size() == 4 || (args.size() == 3 && args[0].ToNumber());
  const auto [lon1, lat1] = TakeLocation(&args, begins_with_pair ? 2 : 1);
  const auto [lon2, lat2] = TakeLocation(&args, args.size());
  const double u = std::sin((lat2 - lat1) * kRadian / 2);
  const double v = std::sin((lon2 - lon1) * kRadian / 2);
  const double angle =
      std::asin(std::sqrt(u * u + std::cos(lat1 * kRadian) * std::cos(lat2 * kRadian) * v * v));
  return Value(std::round(2 * kEarthRadiusM * angle * 100) / 100);
}

constexpr Function kFunctions[] = {
    {"abs", 1, 1, 0, OfNumber<std::fabs>},
    {"ceil", 1, 1, 0, OfNumber<std::ceil>},
    {"exp", 1, 1, 0, OfNumber<std::exp>},
    {"floor", 1, 1, 0, OfNumber<std::floor>},
    {"log", 1, 1, 0, OfNumber<std::log>},
    {"log2", 1, 1, 0, OfNumber<std::log2>},
    {"sqrt", 1, 1, 0, OfNumber<std::sqrt>},

    {"contains", 2, 2, 2, CountOccurrences},
    {"format", 1, SIZE_MAX, 1, FormatText},
    {"lower", 1, 1, 0, ChangeCase<ToLowerCase>},
    {"split", 1, 3, 1, SplitText},
    {"startswith", 2, 2, 2,
     [](Values args) -> Result<Value> {
       return Value(args[0].text()->starts_with(*args[1].text()) ? 1 : 0);
     }},
    {"strlen", 1, 1, 1,
     [](Values args) -> Result<Value> {
       return Value(static_cast<double>(args[0].text()->size()));
     }},
    {"substr", 3, 3, 1, Substring},
    {"to_number", 1, 1, 0, ConvertToNumber},
    {"to_str", 1, 1, 0, [](Values args) -> Result<Value> { return Value(args[0].ToText()); }},
    {"upper", 1, 1, 0, ChangeCase<ToUpperCase>},

    {"day", 1, 1, 0, RoundTime<86'400>},
    {"dayofmonth", 1, 1, 0, CalendarField<&tm::tm_mday>},
    {"dayofweek", 1, 1, 0, CalendarField<&tm::tm_wday>},
    {"dayofyear", 1, 1, 0, CalendarField<&tm::tm_yday>},
    {"hour", 1, 1, 0, RoundTime<3600>},
    {"minute", 1, 1, 0, RoundTime<60>},
    {"month", 1, 1, 0, RoundTime<0>},
    {"monthofyear", 1, 1, 0, CalendarField<&tm::tm_mon>},
    {"parsetime", 2, 2, 2, ParseTime},
    {"timefmt", 1, 2, 0, FormatTime},
    {"year", 1, 1, 0, CalendarField<&tm::tm_year, 1900>},

    {"geodistance", 2, 4, 0, GeoDistance},
};

}  // namespace

const Function* FindFunction(std::string_view name) {
  const Function* const found = std::ranges::find(kFunctions, name, &Function::name);
  return found != std::end(kFunctions) ? found : nullptr;
}

}  // namespace kiwi::search
