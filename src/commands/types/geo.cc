// The geospatial commands. A geospatial index is a sorted set whose scores are geohashes.
//
// A location is stored exactly as in Redis. The score interleaves 26 bits of longitude with 26 bits
// of latitude, so the members in one cell of the map have adjacent scores. A search chooses a cell
// size such that the center's cell and its eight neighbours cover the search area. It then reads
// the score ranges of those cells, and measures the distance to each member found.
#include <algorithm>
#include <array>
#include <charconv>
#include <cmath>
#include <cstdint>
#include <limits>
#include <memory>
#include <numbers>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/earth.h"
#include "base/numbers.h"
#include "base/portable_math.h"
#include "commands/core/budget.h"
#include "commands/core/command.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/spec.h"
#include "commands/core/working_memory.h"
#include "commands/types/collection.h"
#include "commands/types/effects.h"
#include "commands/types/zset.h"

namespace kiwi::commands {
namespace {

using keyspace::Object;
using keyspace::ScoredMember;
using keyspace::ScoredRange;
using keyspace::Type;
using keyspace::ZsetReader;
using resp::ReplyWriter;

// --- places and cells ---

// A longitude and a latitude, in degrees.
struct Place {
  double longitude = 0;
  double latitude = 0;
};

constexpr double kLongitudeMax = 180;
constexpr double kLatitudeMax = 85.05112878;  // Makes the Mercator map square.

constexpr bool IsOnMap(const Place& place) {
  return place.longitude >= -kLongitudeMax && place.longitude <= kLongitudeMax &&
         place.latitude >= -kLatitudeMax && place.latitude <= kLatitudeMax;
}

// One cell of a grid that divides the map into 2^depth columns and 2^depth rows.
class Cell {
 public:
  struct Edges {
    double west, south, east, north;
  };
  struct Scores {
    double begin, end;  // `end` is exclusive.
    friend bool operator==(const Scores&, const Scores&) = default;
  };

  Cell(const Place& place, int depth, double latitude_max = kLatitudeMax);

  // Returns the adjacent cell at the offsets `east` and `north`, each of which is -1, 0 or 1. The
  // map wraps around at its edges.
  Cell Neighbour(int east, int north) const;
  Edges edges() const;
  Scores scores() const;
  // Returns the geohash: 2 * depth bits, or more for a place on the map's eastern or northern edge.
  uint64_t bits() const;

 private:
  int depth_;
  uint64_t column_;  // Counted from the western edge.
  uint64_t row_;     // Counted from the southern edge.
};

constexpr int kDepthMax = 26;

// Spreads the low 32 bits over the even bit positions, with zeros in between.
uint64_t SpreadBits(uint64_t bits) {
  bits &= 0xffffffff;
  bits = (bits | (bits << 16)) & 0x0000ffff0000ffff;
  bits = (bits | (bits << 8)) & 0x00ff00ff00ff00ff;
  bits = (bits | (bits << 4)) & 0x0f0f0f0f0f0f0f0f;
  bits = (bits | (bits << 2)) & 0x3333333333333333;
  return (bits | (bits << 1)) & 0x5555555555555555;
}

// The inverse of SpreadBits: packs the bits at even positions into the low 32 bits.
uint64_t Gather(uint64_t bits) {
  bits &= 0x5555555555555555;
  bits = (bits | (bits >> 1)) & 0x3333333333333333;
  bits = (bits | (bits >> 2)) & 0x0f0f0f0f0f0f0f0f;
  bits = (bits | (bits >> 4)) & 0x00ff00ff00ff00ff;
  bits = (bits | (bits >> 8)) & 0x0000ffff0000ffff;
  return (bits | (bits >> 16)) & 0x00000000ffffffff;
}

// Divides [-max, max] into 2^depth equal parts, and returns the start of part `n`.
double Edge(uint64_t n, int depth, double max) {
  return -max + static_cast<double>(n) / static_cast<double>(uint64_t{1} << depth) * (2 * max);
}

uint64_t PartOf(double degrees, int depth, double max) {
  return static_cast<uint64_t>((degrees + max) / (2 * max) *
                               static_cast<double>(uint64_t{1} << depth));
}

double Middle(uint64_t n, double max) {
  const double middle = (Edge(n, kDepthMax, max) + Edge(n + 1, kDepthMax, max)) / 2;
  return std::clamp(middle, -max, max);
}

// Converts a score to geohash bits. ZADD can store any score in the set, so scores outside the
// 64-bit range are converted as Redis does on x86-64.
uint64_t BitsOf(double score) {
  constexpr double kSignBit = 0x1p63;
  if (score >= -kSignBit && score < kSignBit) {
    return static_cast<uint64_t>(static_cast<int64_t>(score));
  }
  if (score >= kSignBit) return score < 2 * kSignBit ? static_cast<uint64_t>(score) : 0;
  return uint64_t{1} << 63;
}

// Returns the sorted set score that stores `place`, which must be on the map (IsOnMap).
double ScoreOf(const Place& place) { return Cell(place, kDepthMax).scores().begin; }

// Returns the center of the smallest cell that `score` encodes. Accepts any score.
Place PlaceOf(double score) {
  const uint64_t bits = BitsOf(score);
  return {Middle(Gather(bits >> 1), kLongitudeMax), Middle(Gather(bits), kLatitudeMax)};
}

// Returns the standard 11-character geohash string.
std::string GeohashText(const Place& place) {
  constexpr std::string_view kLetters = "0123456789bcdefghjkmnpqrstuvwxyz";
  constexpr int kLetterBits = 5;
  constexpr int kWholeLetters = 2 * kDepthMax / kLetterBits;
  // A standard geohash covers latitudes from -90 to 90, whereas scores stop at kLatitudeMax.
  const uint64_t bits = Cell(place, kDepthMax, 90).bits();
  std::string text;
  for (int i = 1; i <= kWholeLetters; ++i) {
    text += kLetters[(bits >> (2 * kDepthMax - i * kLetterBits)) & 31];
  }
  return text + '0';  // As in Redis, the eleventh letter is always '0'.
}

Cell::Cell(const Place& place, int depth, double latitude_max)
    : depth_(depth),
      column_(PartOf(place.longitude, depth, kLongitudeMax)),
      row_(PartOf(place.latitude, depth, latitude_max)) {}

Cell Cell::Neighbour(int east, int north) const {
  const uint64_t mask = (uint64_t{1} << depth_) - 1;
  Cell cell = *this;
  if (east != 0) cell.column_ = (column_ + static_cast<uint64_t>(east)) & mask;
  if (north != 0) cell.row_ = (row_ + static_cast<uint64_t>(north)) & mask;
  return cell;
}

Cell::Edges Cell::edges() const {
  return {.west = Edge(column_, depth_, kLongitudeMax),
          .south = Edge(row_, depth_, kLatitudeMax),
          .east = Edge(column_ + 1, depth_, kLongitudeMax),
          .north = Edge(row_ + 1, depth_, kLatitudeMax)};
}

uint64_t Cell::bits() const { return SpreadBits(column_) << 1 | SpreadBits(row_); }

Cell::Scores Cell::scores() const {
  const int shift = 2 * (kDepthMax - depth_);
  return {static_cast<double>(bits() << shift), static_cast<double>((bits() + 1) << shift)};
}

// --- distances and areas ---

// Selects an implementation of the trigonometric functions. Writes use kPortable, because the C
// library's results can differ between nodes in the last bit. Reads use kLibrary (the C library),
// which is faster and gives the same results as Redis.
enum class Trigonometry : uint8_t { kLibrary, kPortable };

// Measures distances in metres from one place, on a sphere.
class DistanceFrom {
 public:
  DistanceFrom(const Place& from, Trigonometry trigonometry);
  double To(const Place& place) const;

 private:
  Trigonometry trigonometry_;
  double longitude_;  // In radians.
  double latitude_;
  double cosine_;  // The cosine of the latitude.
};

// A search area: a circle, a box aligned with the meridians, or a polygon.
class GeoArea {
 public:
  static GeoArea Circle(const Place& center, double radius_m, Trigonometry trigonometry);
  static GeoArea Box(const Place& center, double width_m, double height_m,
                     Trigonometry trigonometry);

  // The polygon's sides are straight lines in longitude and latitude. Its center is the mean of the
  // vertices on the sphere. There must be at least one vertex.
  static GeoArea Polygon(std::vector<Place> vertices, Trigonometry trigonometry);

  // Returns the extra work, in Budget units, that each DistanceTo call needs if the area is a
  // polygon.
  int64_t extra_work() const { return static_cast<int64_t>(vertices_.size() / 2); }
  // Returns the score ranges of up to nine cells that cover the area, in the order in which Redis
  // searches them.
  std::vector<Cell::Scores> Scores() const;
  // Returns the distance from the center in metres, or nullopt if the place lies outside.
  std::optional<double> DistanceTo(const Place& place) const;

 private:
  GeoArea(const Place& center, bool is_box, double half_width_m, double half_height_m,
          Trigonometry trigonometry);
  Cell::Edges edges() const;
  int Depth() const;
  std::optional<double> DistanceTo(const Place& place, const DistanceFrom& center,
                                   Trigonometry trigonometry, double slack) const;

  Place center_;
  bool is_box_;
  double half_width_m_;  // For a circle, both this and the half height are the radius.
  double half_height_m_;
  Trigonometry trigonometry_;
  DistanceFrom quick_;
  DistanceFrom exact_;
  std::vector<Place> vertices_;  // Empty unless the area is a polygon.
};

constexpr double kRadian = std::numbers::pi / 180;  // Radians in one degree.

double Radians(double degrees) { return degrees * kRadian; }
double Degrees(double radians) { return radians / kRadian; }

double Sin(Trigonometry how, double x) {
  return how == Trigonometry::kLibrary ? std::sin(x) : PortableSin(x);
}
double Cos(Trigonometry how, double x) {
  return how == Trigonometry::kLibrary ? std::cos(x) : PortableCos(x);
}
double Asin(Trigonometry how, double x) {
  return how == Trigonometry::kLibrary ? std::asin(x) : PortableAsin(x);
}

// Computes atan2(y, x). The kPortable version takes the arcsine of the angle from the nearer axis,
// because the arcsine is precise only for small angles.
double Atan2(Trigonometry how, double y, double x) {
  if (how == Trigonometry::kLibrary) return std::atan2(y, x);
  const double length = std::sqrt(x * x + y * y);
  if (length == 0) return 0;
  const double acute = PortableAsin(std::min(std::min(std::abs(x), std::abs(y)) / length, 1.0));
  const double angle = std::abs(y) <= std::abs(x) ? acute : std::numbers::pi / 2 - acute;
  return std::copysign(x < 0 ? std::numbers::pi - angle : angle, y);
}

// Returns the mean position of the places on the sphere, clamped to the bounds of the map.
Place Centroid(std::span<const Place> places, Trigonometry how) {
  double x = 0;
  double y = 0;
  double z = 0;
  for (const Place& place : places) {
    const double cosine = Cos(how, Radians(place.latitude));
    x += cosine * Cos(how, Radians(place.longitude));
    y += cosine * Sin(how, Radians(place.longitude));
    z += Sin(how, Radians(place.latitude));
  }
  // Keeps the result off the map's eastern and northern edges, which belong to no cell.
  constexpr double kMargin = 1e-9;
  const double latitude = Degrees(Atan2(how, z, std::sqrt(x * x + y * y)));
  return {std::clamp(Degrees(Atan2(how, y, x)), -kLongitudeMax, kLongitudeMax - kMargin),
          std::clamp(latitude, -kLatitudeMax, kLatitudeMax - kMargin)};
}

Cell::Edges BoundsOf(std::span<const Place> places) {
  const auto [west, east] = std::ranges::minmax(places, {}, &Place::longitude);
  const auto [south, north] = std::ranges::minmax(places, {}, &Place::latitude);
  return {west.longitude, south.latitude, east.longitude, north.latitude};
}

// Returns true if the polygon contains `place`, that is, if a ray going east from `place` crosses
// an odd number of the polygon's sides.
bool Encloses(std::span<const Place> vertices, const Place& place) {
  bool inside = false;
  const Place* previous = &vertices.back();
  for (const Place& vertex : vertices) {
    const Place& other = *std::exchange(previous, &vertex);
    if ((vertex.latitude > place.latitude) == (other.latitude > place.latitude)) continue;
    const double shift = (other.longitude - vertex.longitude) * (place.latitude - vertex.latitude) /
                         (other.latitude - vertex.latitude);
    if (place.longitude < vertex.longitude + shift) inside = !inside;
  }
  return inside;
}

// Returns true if the cell and its neighbours contain the area without wrapping around the map.
bool NeighboursSpan(const Cell::Edges& cell, const Cell::Edges& area) {
  const double width = cell.east - cell.west;
  const double height = cell.north - cell.south;
  return cell.west - width <= area.west && cell.east + width >= area.east &&
         cell.south - height <= area.south && cell.north + height >= area.north;
}

DistanceFrom::DistanceFrom(const Place& from, Trigonometry trigonometry)
    : trigonometry_(trigonometry),
      longitude_(Radians(from.longitude)),
      latitude_(Radians(from.latitude)),
      cosine_(Cos(trigonometry, latitude_)) {}

// Uses the haversine formula, with the operations ordered so that the result matches Redis's to the
// last digit.
double DistanceFrom::To(const Place& place) const {
  const double latitude = Radians(place.latitude);
  const double v = Sin(trigonometry_, (Radians(place.longitude) - longitude_) / 2);
  if (v == 0) return kEarthRadiusM * std::abs(latitude - latitude_);
  const double u = Sin(trigonometry_, (latitude - latitude_) / 2);
  const double square = u * u + cosine_ * Cos(trigonometry_, latitude) * v * v;
  // Clamp the square root to 1, which rounding can make it exceed for antipodal places.
  return 2 * kEarthRadiusM * Asin(trigonometry_, std::min(std::sqrt(square), 1.0));
}

GeoArea::GeoArea(const Place& center, bool is_box, double half_width_m, double half_height_m,
                 Trigonometry trigonometry)
    : center_(center),
      is_box_(is_box),
      half_width_m_(half_width_m),
      half_height_m_(half_height_m),
      trigonometry_(trigonometry),
      quick_(center, Trigonometry::kLibrary),
      exact_(center, trigonometry) {}

GeoArea GeoArea::Circle(const Place& center, double radius_m, Trigonometry trigonometry) {
  return {center, /*is_box=*/false, radius_m, radius_m, trigonometry};
}

GeoArea GeoArea::Box(const Place& center, double width_m, double height_m,
                     Trigonometry trigonometry) {
  return {center, /*is_box=*/true, width_m / 2, height_m / 2, trigonometry};
}

GeoArea GeoArea::Polygon(std::vector<Place> vertices, Trigonometry trigonometry) {
  const Place center = Centroid(vertices, trigonometry);
  const DistanceFrom from(center, trigonometry);
  const auto [west, south, east, north] = BoundsOf(vertices);
  const double reach_m = std::max({from.To({west, south}), from.To({west, north}),
                                   from.To({east, south}), from.To({east, north})});
  GeoArea area = Circle(center, reach_m, trigonometry);
  area.vertices_ = std::move(vertices);
  return area;
}

std::optional<double> GeoArea::DistanceTo(const Place& place) const {
  if (!vertices_.empty()) {
    return Encloses(vertices_, place) ? std::optional(exact_.To(place)) : std::nullopt;
  }
  if (trigonometry_ == Trigonometry::kLibrary) return DistanceTo(place, quick_, trigonometry_, 1);
  // Rule out distant places with the faster C library first. kSlack covers that library's error:
  // near the antipode, one wrong bit in a sine causes a relative error of 1e-8 in the distance.
  constexpr double kSlack = 1 + 1e-6;
  if (!DistanceTo(place, quick_, Trigonometry::kLibrary, kSlack)) return std::nullopt;
  return DistanceTo(place, exact_, trigonometry_, 1);
}

std::optional<double> GeoArea::DistanceTo(const Place& place, const DistanceFrom& center,
                                          Trigonometry trigonometry, double slack) const {
  // Reject distant places cheaply: apart from rounding errors, a distance is never shorter than its
  // north-south component.
  constexpr double kRounding = 1 + 1e-9;
  const double north_m =
      kEarthRadiusM * std::abs(Radians(place.latitude) - Radians(center_.latitude));
  if (north_m > half_height_m_ * (is_box_ ? slack : kRounding)) return std::nullopt;
  if (is_box_) {
    const double east_m = DistanceFrom(place, trigonometry).To({center_.longitude, place.latitude});
    if (east_m > half_width_m_ * slack) return std::nullopt;
    return center.To(place);
  }
  const double distance_m = center.To(place);
  return distance_m > half_width_m_ * slack ? std::nullopt : std::optional(distance_m);
}

// Returns the area's bounding box. The width is measured on the side nearer to the pole, where the
// same distance spans more degrees of longitude.
Cell::Edges GeoArea::edges() const {
  if (!vertices_.empty()) return BoundsOf(vertices_);
  const double north = Degrees(half_height_m_ / kEarthRadiusM);
  const double widest = center_.latitude + (center_.latitude < 0 ? -north : north);
  const double east = Degrees(half_width_m_ / kEarthRadiusM / Cos(trigonometry_, Radians(widest)));
  return {.west = center_.longitude - east,
          .south = center_.latitude - north,
          .east = center_.longitude + east,
          .north = center_.latitude + north};
}

// Estimates the greatest depth at which one cell and its neighbours cover the area.
int GeoArea::Depth() const {
  constexpr double kMapM = 20037726.37;  // Half the width of the Mercator map.
  const double reach_m =
      is_box_ ? std::sqrt(half_width_m_ * half_width_m_ + half_height_m_ * half_height_m_)
              : half_width_m_;
  if (reach_m == 0) return kDepthMax;
  int depth = -1;
  for (double m = reach_m; m < kMapM && depth <= kDepthMax + 2; m *= 2) ++depth;
  // Cells get narrower towards the poles, so use larger cells at high latitudes.
  const double latitude = std::abs(center_.latitude);
  depth -= (latitude > 66) + (latitude > 80);
  return std::clamp(depth, 1, kDepthMax);
}

std::vector<Cell::Scores> GeoArea::Scores() const {
  struct Direction {
    int east, north;
  };
  constexpr Direction kDirections[] = {{0, 0}, {0, 1},  {0, -1}, {1, 0},  {-1, 0},
                                       {1, 1}, {-1, 1}, {1, -1}, {-1, -1}};
  int depth = Depth();
  Cell::Edges area = {};
  Cell middle(center_, depth);
  if (depth > 1) {  // At depth 1 the neighbours cover the whole map.
    area = edges();
    const bool covered = middle.Neighbour(0, 1).edges().north >= area.north &&
                         middle.Neighbour(0, -1).edges().south <= area.south &&
                         middle.Neighbour(1, 0).edges().east >= area.east &&
                         middle.Neighbour(-1, 0).edges().west <= area.west;
    if (!covered) middle = Cell(center_, --depth);
  }
  // A polygon can be far wider in degrees than its radius suggests, so enlarge the cells until they
  // cover it.
  while (!vertices_.empty() && depth > 1 && !NeighboursSpan(middle.edges(), area)) {
    middle = Cell(center_, --depth);
  }
  const Cell::Edges cell = middle.edges();
  std::vector<Cell::Scores> scores;
  for (const Direction& direction : kDirections) {
    const bool needless = depth > 1 && ((direction.north < 0 && cell.south < area.south) ||
                                        (direction.north > 0 && cell.north > area.north) ||
                                        (direction.east < 0 && cell.west < area.west) ||
                                        (direction.east > 0 && cell.east > area.east));
    const Cell::Scores next = middle.Neighbour(direction.east, direction.north).scores();
    // Skip duplicates: if the grid is only two cells wide, opposite neighbours are the same cell.
    const bool known = std::find(scores.begin(), scores.end(), next) != scores.end();
    if (!needless && !known) scores.push_back(next);
  }
  return scores;
}

// Returns kPortable for calls that run on every node, namely writes and the reads inside a script
// that writes. Such calls are recognized by having no session.
Trigonometry TrigonometryFor(const Context& ctx) {
  return ctx.session == nullptr ? Trigonometry::kPortable : Trigonometry::kLibrary;
}

// --- arguments and replies ---

Place NextPlace(ArgParser& parser) {
  const Place place = {parser.Double(), parser.Double()};
  if (!IsOnMap(place)) {
    parser.Fail("ERR invalid longitude,latitude pair " + std::to_string(place.longitude) + "," +
                std::to_string(place.latitude));
  }
  return place;
}

// Parses a distance unit (m, km, ft or mi), and returns its length in metres.
double NextUnit(ArgParser& parser) {
  const std::optional<double> meters = MetersPerUnit(parser.Next());
  parser.Require(meters.has_value(), "ERR unsupported unit provided. please use M, KM, FT, MI");
  return meters.value_or(1);
}

void ReplyPlace(ReplyWriter& reply, const Place& place) {
  constexpr int kDecimals = 17;
  reply.Array(2);
  for (const double degrees : {place.longitude, place.latitude}) {
    char text[kMaxDoubleChars];
    const char* end =
        std::to_chars(text, text + sizeof(text), degrees, std::chars_format::fixed, kDecimals).ptr;
    while (end[-1] == '0') --end;
    if (end[-1] == '.') --end;
    reply.DoubleText({text, static_cast<size_t>(end - text)});
  }
}

void ReplyDistance(ReplyWriter& reply, double distance) {
  char text[kMaxDoubleChars];
  const auto end =
      std::to_chars(text, text + sizeof(text), distance, std::chars_format::fixed, 4).ptr;
  reply.Bulk({text, static_cast<size_t>(end - text)});
}

bool GeoaddArgs(Context& ctx, AddOptions* options, std::vector<ScoredMember>* items) {
  ArgParser parser(ctx.args, 2);
  while (parser.EatFlag("nx", &options->only_new) ||
         parser.EatFlag("xx", &options->only_existing) ||
         parser.EatFlag("ch", &options->count_changed)) {
  }
  parser.Require(!parser.done() && parser.rest().size() % 3 == 0);
  parser.Require(!options->only_new || !options->only_existing);
  items->reserve(parser.rest().size() / 3);
  while (parser.More()) {
    const Place place = NextPlace(parser);
    if (parser.ok()) items->push_back({parser.Next(), ScoreOf(place)});
  }
  return parser.Check(ctx);
}

void Geoadd(Context& ctx) {
  AddOptions options;
  std::vector<ScoredMember> items;
  if (GeoaddArgs(ctx, &options, &items)) AddMembers(ctx, options, items);
}

bool GeoaddChangesNothing(Context& ctx) {
  AddOptions options;
  std::vector<ScoredMember> items;
  return !GeoaddArgs(ctx, &options, &items) || AddsNothing(ctx, options, items);
}

// Calls reply(place) for each member named in the arguments. Writes a null reply for each member
// that does not exist.
template <typename Reply>
void ForEachPlace(Context& ctx, bool null_is_array, Reply reply) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kZset, &object)) return;
  ctx.reply.Array(ctx.args.size() - 2);
  std::optional<ZsetReader> set;
  if (object != nullptr) set.emplace(*object);
  for (const std::string_view member : ctx.args.subspan(2)) {
    const auto score = set ? set->Score(member) : std::nullopt;
    if (score) {
      reply(PlaceOf(*score));
    } else {
      null_is_array ? ctx.reply.NullArray() : ctx.reply.Null();
    }
  }
}

void Geopos(Context& ctx) {
  ForEachPlace(ctx, /*null_is_array=*/true,
               [&](const Place& place) { ReplyPlace(ctx.reply, place); });
}

void Geohash(Context& ctx) {
  ForEachPlace(ctx, /*null_is_array=*/false,
               [&](const Place& place) { ctx.reply.Bulk(GeohashText(place)); });
}

void Geodist(Context& ctx) {
  ArgParser parser(ctx.args, 4);
  parser.Require(parser.rest().size() <= 1);
  const double unit_m = parser.More() ? NextUnit(parser) : 1;
  if (!parser.Check(ctx)) return;
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kZset, &object)) return;
  if (object == nullptr) return ctx.reply.Null();
  const ZsetReader set(*object);
  const auto from = set.Score(ctx.args[2]);
  const auto to = set.Score(ctx.args[3]);
  if (!from || !to) return ctx.reply.Null();
  const DistanceFrom origin(PlaceOf(*from), TrigonometryFor(ctx));
  ReplyDistance(ctx.reply, origin.To(PlaceOf(*to)) / unit_m);
}

constexpr std::string_view kPerMember = "O(1) for each member";

// --- GEOSEARCH, and the older GEORADIUS ---

enum class Order : uint8_t { kAsFound, kNearestFirst, kFarthestFirst };

// The options that shape the result of a search.
struct Wanted {
  Order order = Order::kAsFound;
  size_t count = 0;  // 0 for all.
  bool any = false;  // ANY: stop at the first `count` matches instead of finding the nearest.
  double unit_m = 1;
  bool distance = false;
  bool score = false;
  bool place = false;
};

struct GeoMatch {
  std::string_view member;
  double score;
  double distance_m;
  size_t number;  // Position in the order of discovery.
};

// Collects the members that lie in an area. They are incomplete if `memory` is refused.
class Finder {
 public:
  Finder(const GeoArea& area, const Wanted& wanted, WorkingMemory& memory)
      : area_(area),
        memory_(memory),
        most_(wanted.any ? wanted.count : std::numeric_limits<size_t>::max()) {}

  bool full() const { return found_.size() >= most_ || memory_.refused(); }
  void Try(const ScoredMember& item) {
    if (full()) return;
    const auto distance_m = area_.DistanceTo(PlaceOf(item.score));
    if (distance_m && memory_.Add(2 * sizeof(GeoMatch)))
      found_.push_back({item.member, item.score, *distance_m, found_.size()});
  }

  // Returns the matches, sorted and limited as `wanted` says.
  std::vector<GeoMatch> Take(const Wanted& wanted) {
    const size_t count = wanted.count == 0 ? found_.size() : std::min(wanted.count, found_.size());
    const auto end = found_.begin() + static_cast<std::ptrdiff_t>(count);
    const bool reverse = wanted.order == Order::kFarthestFirst;
    const auto before = [&](const GeoMatch& a, const GeoMatch& b) {
      if (a.distance_m == b.distance_m) return a.number < b.number;
      return (a.distance_m < b.distance_m) != reverse;
    };
    if (wanted.order != Order::kAsFound) {
      end == found_.end() ? std::sort(found_.begin(), end, before)
                          : std::partial_sort(found_.begin(), end, found_.end(), before);
    }
    found_.resize(count);
    return std::move(found_);
  }

 private:
  const GeoArea& area_;
  WorkingMemory& memory_;
  const size_t most_;
  std::vector<GeoMatch> found_;
};

// Passes to `finder` every member in the cells that cover `area`. Returns false if there are more
// than `steps_max` such members.
bool SearchCells(const ZsetReader& set, const GeoArea& area, size_t steps_max, Finder& finder,
                 Budget* budget) {
  size_t steps = 0;
  for (const Cell::Scores& cell : area.Scores()) {
    set.VisitFrom(cell.begin, [&](const ScoredMember& item) {
      if (item.score >= cell.end || finder.full() || ++steps > steps_max) return false;
      Spend(budget, {.work = kElementWork + area.extra_work()});
      finder.Try(item);
      return true;
    });
    if (steps > steps_max) return false;
  }
  return true;
}

// Returns false after replying with an error if testing the candidates against a polygon would
// exceed the budget.
bool AffordsSearch(Context& ctx, const ZsetReader& set, const GeoArea& area) {
  if (area.extra_work() <= kElementWork) return true;
  size_t members = 0;
  for (const auto& [begin, end] : area.Scores()) {
    members += set.CountBelow(end, false) - set.CountBelow(begin, false);
  }
  if (std::cmp_less_equal(members, BudgetWith(ctx, {}).work_left() / area.extra_work()))
    return true;
  RefuseOverBudget(ctx);
  return false;
}

void ReplyFound(ReplyWriter& reply, const std::vector<GeoMatch>& found, const Wanted& wanted) {
  reply.Array(found.size());
  const int extras = wanted.distance + wanted.score + wanted.place;
  for (const GeoMatch& one : found) {
    if (extras > 0) reply.Array(static_cast<size_t>(extras) + 1);
    reply.Bulk(one.member);
    if (wanted.distance) ReplyDistance(reply, one.distance_m / wanted.unit_m);
    if (wanted.score) reply.Integer(static_cast<int64_t>(one.score));
    if (wanted.place) ReplyPlace(reply, PlaceOf(one.score));
  }
}

// Defers the search until the stripe locks are released. The search then runs on a snapshot of the
// cells that cover the area.
void DeferSearch(Context& ctx, const ZsetReader& set, const GeoArea& area, const Wanted& wanted) {
  if (!ctx.deferred->Accepts()) return;
  const auto held = std::make_shared<std::vector<ScoredRange>>();
  for (const auto& [begin, end] : area.Scores()) {
    held->push_back(set.tree()->Range(set.CountBelow(begin, false), set.CountBelow(end, false)));
  }
  ctx.deferred->Add(ctx.reply, 0, [held, area, wanted](ReplyWriter& reply) {
    WorkingMemory memory;
    Finder finder(area, wanted, memory);
    for (const ScoredRange& range : *held) {
      range.ForEach(/*reverse=*/false, [&](const ScoredMember& item) { finder.Try(item); });
    }
    if (memory.Check(reply)) ReplyFound(reply, finder.Take(wanted), wanted);
    return true;
  });
}

enum class Form : uint8_t { kRadius, kRadiusByMember, kSearch };

// The parsed arguments of a search.
class Query {
 public:
  // `parser` must be at the argument after the source key. `source` is null if that key is missing,
  // or if the caller only wants to find the destination key. Parsing continues after an error, so
  // that the destination key is still found.
  Query(ArgParser& parser, Form form, bool may_store, const Object* source);

  // Checks that the options are valid together. `command` is the command name to use in error
  // messages.
  void Validate(std::string_view command);

  GeoArea Area(Trigonometry trigonometry) const {
    if (from_ == From::kPolygon) return GeoArea::Polygon(vertices_, trigonometry);
    return is_box_ ? GeoArea::Box(center_, width_ * wanted.unit_m, height_ * wanted.unit_m,
                                  trigonometry)
                   : GeoArea::Circle(center_, width_ * wanted.unit_m, trigonometry);
  }

  Wanted wanted;
  size_t target = 0;  // The argument index of the destination key, or 0 if there is none.
  bool stores_distance = false;

 private:
  enum class From : uint8_t { kNowhere, kMember, kPlace, kPolygon };

  bool EatCommonOption();
  bool EatStoreOption();
  bool EatAreaOption();
  void ParseMember();
  void ParsePlace();
  void ParseRadius();
  void ParseBox();
  void ParsePolygon();

  ArgParser& parser_;
  const Form form_;
  const Object* const source_;
  From from_ = From::kNowhere;
  Place center_;
  bool has_area_ = false;
  bool is_box_ = false;
  double width_ = 0;  // In the distance unit given by the client. For a circle, the radius.
  double height_ = 0;
  std::vector<Place> vertices_;
};

Query::Query(ArgParser& parser, Form form, bool may_store, const Object* source)
    : parser_(parser), form_(form), source_(source) {
  if (form == Form::kSearch) {
    target = may_store ? 1 : 0;
  } else if (form == Form::kRadius) {
    ParsePlace();
    ParseRadius();
  } else {
    ParseMember();
    has_area_ = true;
    // Redis ignores a malformed radius if the key is missing.
    source != nullptr ? ParseRadius() : void(parser.Take(2));
  }
  while (!parser.done()) {
    const bool known = EatCommonOption() || (may_store && EatStoreOption()) ||
                       (form == Form::kSearch && EatAreaOption());
    if (!known) parser.Reject();
  }
  // COUNT without ANY asks for the nearest members.
  if (wanted.count != 0 && !wanted.any && wanted.order == Order::kAsFound) {
    wanted.order = Order::kNearestFirst;
  }
}

bool Query::EatCommonOption() {
  static constexpr Keyword<Order> kOrders[] = {{"asc", Order::kNearestFirst},
                                               {"desc", Order::kFarthestFirst}};
  if (const std::optional<Order> order = parser_.Eat(kOrders)) {
    wanted.order = *order;
    return true;
  }
  if (parser_.Eat("count", 1)) {
    const int64_t count = parser_.Int();
    parser_.Require(count > 0, "ERR COUNT must be > 0");
    wanted.count = static_cast<size_t>(count);
    return true;
  }
  return parser_.EatFlag("withdist", &wanted.distance) ||
         parser_.EatFlag("withhash", &wanted.score) ||
         parser_.EatFlag("withcoord", &wanted.place) || parser_.EatFlag("any", &wanted.any);
}

bool Query::EatStoreOption() {
  if (form_ == Form::kSearch) return parser_.EatFlag("storedist", &stores_distance);
  static constexpr Keyword<bool> kStoresDistance[] = {{"store", false}, {"storedist", true}};
  const std::optional<bool> distance = parser_.Eat(kStoresDistance, 1);
  if (!distance) return false;
  stores_distance = *distance;
  target = parser_.position();
  parser_.Next();
  return true;
}

bool Query::EatAreaOption() {
  if (from_ == From::kPolygon) return false;
  if (from_ != From::kPlace && parser_.Eat("frommember", 1)) {
    ParseMember();
  } else if (from_ != From::kMember && parser_.Eat("fromlonlat", 2)) {
    ParsePlace();
  } else if (!is_box_ && parser_.Eat("byradius", 2)) {
    ParseRadius();
  } else if ((is_box_ || !has_area_) && parser_.Eat("bybox", 3)) {
    ParseBox();
  } else if (!has_area_ && from_ == From::kNowhere && parser_.Eat("bypolygon", 2)) {
    ParsePolygon();
  } else {
    return false;
  }
  return true;
}

void Query::ParseMember() {
  from_ = From::kMember;
  const std::string_view member = parser_.Next();
  if (source_ == nullptr) return;
  const auto score = ZsetReader(*source_).Score(member);
  if (!score) return parser_.Fail("ERR member " + std::string(UpToNul(member)) + " does not exist");
  center_ = PlaceOf(*score);
}

void Query::ParsePlace() {
  from_ = From::kPlace;
  center_ = NextPlace(parser_);
}

void Query::ParseRadius() {
  has_area_ = true;
  width_ = parser_.Double("ERR need numeric radius");
  parser_.Require(width_ >= 0, "ERR radius cannot be negative");
  wanted.unit_m = NextUnit(parser_);
}

void Query::ParseBox() {
  has_area_ = is_box_ = true;
  width_ = parser_.Double("ERR need numeric width");
  height_ = parser_.Double("ERR need numeric height");
  parser_.Require(width_ >= 0 && height_ >= 0, "ERR height or width cannot be negative");
  wanted.unit_m = NextUnit(parser_);
}

void Query::ParsePolygon() {
  from_ = From::kPolygon;
  has_area_ = true;
  const int64_t count = parser_.Int("ERR invalid number of vertices");
  parser_.Require(count >= 3 && std::cmp_less_equal(count, parser_.rest().size() / 2),
                  "ERR GEOSEARCH BYPOLYGON must have at least 3 vertices");
  for (int64_t i = 0; i < count && parser_.ok(); ++i) vertices_.push_back(NextPlace(parser_));
}

void Query::Validate(std::string_view command) {
  const auto require_one = [&](bool given, std::string_view options) {
    if (given) return;
    parser_.Fail("ERR exactly one of " + std::string(options) + " can be specified for " +
                 std::string(UpToNul(command)));
  };
  if (target != 0 && (wanted.distance || wanted.score || wanted.place)) {
    parser_.Fail(std::string(form_ == Form::kSearch ? "ERR GEOSEARCHSTORE"
                                                    : "ERR STORE option in GEORADIUS") +
                 " is not compatible with WITHDIST, WITHHASH and WITHCOORD options");
  }
  require_one(from_ != From::kNowhere, "FROMMEMBER or FROMLONLAT");
  require_one(has_area_, "BYRADIUS, BYBOX and BYPOLYGON");
  parser_.Require(!wanted.any || wanted.count != 0, "ERR the ANY argument requires COUNT argument");
}

// --- commands ---

void StoreMatches(Context& ctx, const Object* source, const Query& query) {
  // Copy the members, because the destination key may be the same as the source key.
  std::vector<std::pair<std::string, double>> items;
  if (source != nullptr) {
    const GeoArea area = query.Area(TrigonometryFor(ctx));
    if (!AffordsSearch(ctx, ZsetReader(*source), area)) return;
    WorkingMemory memory(ctx);
    Finder finder(area, query.wanted, memory);
    SearchCells(ZsetReader(*source), area, std::numeric_limits<size_t>::max(), finder, ctx.budget);
    for (const GeoMatch& one : finder.Take(query.wanted)) {
      items.emplace_back(one.member,
                         query.stores_distance ? one.distance_m / query.wanted.unit_m : one.score);
    }
  }
  Spend(ctx.budget, CostOfMembers(items));
  StoreMembers(ctx, ctx.args[query.target], items);
}

template <Form kForm, bool kMayStore>
void Search(Context& ctx) {
  const size_t source_at = kForm == Form::kSearch && kMayStore ? 2 : 1;
  const Object* source = nullptr;
  if (!FindOfType(ctx, ctx.args[source_at], Type::kZset, &source)) return;
  ArgParser parser(ctx.args, source_at + 1);
  Query query(parser, kForm, kMayStore, source);
  query.Validate(ctx.args[0]);
  if (!parser.Check(ctx)) return;
  if (query.target != 0) return StoreMatches(ctx, source, query);
  if (source == nullptr) return ctx.reply.Array(0);
  const ZsetReader set(*source);
  const GeoArea area = query.Area(TrigonometryFor(ctx));
  if (!AffordsSearch(ctx, set, area)) return;
  WorkingMemory memory(ctx);
  Finder finder(area, query.wanted, memory);
  const auto steps_per_member = static_cast<size_t>(1 + area.extra_work() / kElementWork);
  const bool may_defer = ctx.deferred != nullptr && set.tree() != nullptr;
  const size_t members_max = may_defer ? ctx.deferred->steps_max() / steps_per_member : set.size();
  if (!SearchCells(set, area, members_max, finder, ctx.budget)) {
    return DeferSearch(ctx, set, area, query.wanted);
  }
  if (memory.Check(ctx.reply)) ReplyFound(ctx.reply, finder.Take(query.wanted), query.wanted);
}

template <Form kForm>
bool FindRadiusKeys(Args args, std::vector<int>* positions) {
  ArgParser parser(args, 2);
  const Query query(parser, kForm, /*may_store=*/true, /*source=*/nullptr);
  positions->push_back(1);
  if (query.target != 0) positions->push_back(static_cast<int>(query.target));
  return true;
}

uint64_t GrowthOfGeoStore(std::string_view source, const keyspace::Db* db) {
  if (db == nullptr) return kUnknownGrowth;
  const Object* const object = db->FindNoTouch(source);
  if (object == nullptr || object->type() != Type::kZset) return 0;
  return 2 * object->memory_bytes() + ZsetReader(*object).size() * kMemberBytesMax;
}
uint64_t GrowthOfRadius(Args args, const keyspace::Db* db) { return GrowthOfGeoStore(args[1], db); }
uint64_t GrowthOfSearchstore(Args args, const keyspace::Db* db) {
  return GrowthOfGeoStore(args[2], db);
}

constexpr uint16_t kTargetFlags = kKeyOW | kKeyUpdate;
constexpr KeySpec kSearchstoreKeys[] = {
    {.flags = kTargetFlags, .begin = 1},
    {.flags = kKeyRO | kKeyAccess, .begin = 2},
};
constexpr KeySpec kRadiusKeys[] = {
    {.flags = kKeyRO | kKeyAccess, .begin = 1},
    {.flags = kTargetFlags, .begin = 6, .keyword = "STORE"},
    {.flags = kTargetFlags, .begin = 6, .keyword = "STOREDIST"},
};
constexpr KeySpec kRadiusByMemberKeys[] = {
    {.flags = kKeyRO | kKeyAccess, .begin = 1},
    {.flags = kTargetFlags, .begin = 5, .keyword = "STORE"},
    {.flags = kTargetFlags, .begin = 5, .keyword = "STOREDIST"},
};

constexpr std::string_view kGeoSearchCost =
    "O(N+log(M)) where N is the number of members in the cells that cover the area and M that of "
    "all";

constexpr std::string_view kAroundPlace = "Returns the members within a distance of a position.";
constexpr std::string_view kAroundMember = "Returns the members within a distance of a member.";

constexpr CommandSpec kGeoCommands[] = {
    Spec("geoadd", Geoadd, -5, kWrite | kDenyOom | kCheap, kUpdatesKey,
         {"key [NX | XX] [CH] (longitude latitude member)...", "3.2.0", "O(log(N)) for each member",
          "Adds members with their coordinates to a sorted set, or updates their coordinates."},
         {.no_op = {GeoaddChangesNothing}, .events = {'z'}}),
    Spec("geopos", Geopos, -2, kReadOnly, kReadsKey,
         {"key [member...]", "3.2.0", kPerMember,
          "Returns the longitudes and latitudes of members."},
         {.cost = NoCost}),
    Spec("geohash", Geohash, -2, kReadOnly, kReadsKey,
         {"key [member...]", "3.2.0", kPerMember,
          "Returns the positions of members as geohash strings."},
         {.cost = NoCost}),
    Spec("geodist", Geodist, -4, kReadOnly, kReadsKey,
         {"key member1 member2 [M | KM | FT | MI]", "3.2.0", "O(1)",
          "Returns the distance between two members."},
         {.cost = NoCost}),
    Spec("geosearch", Search<Form::kSearch, false>, -7, kReadOnly, kReadsKey,
         {"key ((FROMMEMBER member | FROMLONLAT longitude latitude) (BYRADIUS radius (M | KM | FT "
          "| MI) | BYBOX width height (M | KM | FT | MI)) | BYPOLYGON count longitude latitude "
          "longitude latitude (longitude latitude)...) [COUNT count [ANY]] [ASC | DESC] "
          "[WITHCOORD] [WITHDIST] [WITHHASH]",
          "6.2.0", kGeoSearchCost, "Returns the members inside a circle, a box or a polygon."},
         {.cost = NoCost}),
    Spec("geosearchstore", Search<Form::kSearch, true>, -8, kWrite | kDenyOom,
         {.keys = {1, 2, 1}, .key_specs = kSearchstoreKeys},
         {"destination source ((FROMMEMBER member | FROMLONLAT longitude latitude) (BYRADIUS "
          "radius (M | KM | FT | MI) | BYBOX width height (M | KM | FT | MI)) | BYPOLYGON count "
          "longitude latitude longitude latitude (longitude latitude)...) [COUNT count [ANY]] [ASC "
          "| DESC] [STOREDIST]",
          "6.2.0", kGeoSearchCost,
          "Stores the members inside a circle, a box or a polygon in another sorted set."},
         {.growth = GrowthOfSearchstore,
          .events = {'z', "geosearchstore", EventRule::kStores},
          .effect = effects::State,
          .cost = MeteredCost}),
    Spec("georadius", Search<Form::kRadius, true>, -6,
         kWrite | kDenyOom | kMovableKeys | kWritesIfStored,
         {.keys = {1, 1, 1}, .key_specs = kRadiusKeys, .find_keys = FindRadiusKeys<Form::kRadius>},
         {"key longitude latitude radius (M | KM | FT | MI) [WITHCOORD] [WITHDIST] [WITHHASH] "
          "[COUNT count [ANY]] [ASC | DESC] [STORE key | STOREDIST key]",
          "3.2.0", kGeoSearchCost, kAroundPlace},
         {.growth = GrowthOfRadius,
          .events = {'z', "georadiusstore", EventRule::kStores},
          .effect = effects::State,
          .cost = MeteredCost}),
    Spec("georadiusbymember", Search<Form::kRadiusByMember, true>, -5,
         kWrite | kDenyOom | kMovableKeys | kWritesIfStored,
         {.keys = {1, 1, 1},
          .key_specs = kRadiusByMemberKeys,
          .find_keys = FindRadiusKeys<Form::kRadiusByMember>},
         {"key member radius (M | KM | FT | MI) [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count "
          "[ANY]] [ASC | DESC] [STORE key | STOREDIST key]",
          "3.2.0", kGeoSearchCost, kAroundMember},
         {.growth = GrowthOfRadius,
          .events = {'z', "georadiusstore", EventRule::kStores},
          .effect = effects::State,
          .cost = MeteredCost}),
    Spec("georadius_ro", Search<Form::kRadius, false>, -6, kReadOnly, kReadsKey,
         {"key longitude latitude radius (M | KM | FT | MI) [WITHCOORD] [WITHDIST] [WITHHASH] "
          "[COUNT count [ANY]] [ASC | DESC]",
          "3.2.10", kGeoSearchCost, kAroundPlace},
         {.cost = NoCost}),
    Spec("georadiusbymember_ro", Search<Form::kRadiusByMember, false>, -5, kReadOnly, kReadsKey,
         {"key member radius (M | KM | FT | MI) [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count "
          "[ANY]] [ASC | DESC]",
          "3.2.10", kGeoSearchCost, kAroundMember},
         {.cost = NoCost}),
};

}  // namespace

Family GeoCommands() { return {Group::kGeo, kGeoCommands}; }

}  // namespace kiwi::commands
