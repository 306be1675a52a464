// The constants with which Redis measures distances, in the GEO commands and in search.
#pragma once

#include <optional>
#include <string_view>

#include "base/text.h"

namespace kiwi {

inline constexpr double kEarthRadiusM = 6372797.560856;

// `unit` is m, km, ft or mi, in any case. Returns nullopt for any other text.
constexpr std::optional<double> MetersPerUnit(std::string_view unit) {
  if (EqualsLower(unit, "m")) return 1;
  if (EqualsLower(unit, "km")) return 1000;
  if (EqualsLower(unit, "ft")) return 0.3048;
  if (EqualsLower(unit, "mi")) return 1609.34;
  return std::nullopt;
}

}  // namespace kiwi
