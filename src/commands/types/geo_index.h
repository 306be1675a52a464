// Places on Earth as scores of a sorted set, the same ones as in Redis: longitude and latitude give 26
// bits each, in turns, so that the members of a cell of the map have neighbouring scores.
#pragma once

#include <array>
#include <cstdint>
#include <string>

namespace kiwi::commands {

// In degrees.
struct Place {
  double longitude = 0;
  double latitude = 0;
};

inline constexpr double kLongitudeMax = 180;
inline constexpr double kLatitudeMax = 85.05112878;  // there the map is as high as it is wide

constexpr bool IsOnMap(const Place& place) {
  return place.longitude >= -kLongitudeMax && place.longitude <= kLongitudeMax &&
         place.latitude >= -kLatitudeMax && place.latitude <= kLatitudeMax;
}

double ScoreOf(const Place& place);  // which is on the map
Place PlaceOf(double score);         // the middle of the smallest cell; any score gives some place
// The eleven letters under which other systems know the place.
std::string GeohashText(const Place& place);

// One of 4^depth parts of the map.
class Cell {
 public:
  struct Edges {
    double west, south, east, north;
  };
  struct Scores {
    double begin, end;  // the end is outside
    friend bool operator==(const Scores&, const Scores&) = default;
  };

  Cell(const Place& place, int depth, double latitude_max = kLatitudeMax);

  // So many cells away (-1, 0 or 1). Behind each edge of the map lies the opposite one.
  Cell Neighbour(int east, int north) const;
  Edges edges() const;
  Scores scores() const;
  uint64_t bits() const;  // 2 * depth of them, and more at the map's eastern and northern edges

 private:
  int depth_;
  uint64_t column_;  // from the west
  uint64_t row_;     // from the south
};

}  // namespace kiwi::commands
