// The geospatial commands. An index is a sorted set whose scores are geohashes (geo_index.h).
#include <algorithm>
#include <charconv>
#include <limits>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/numbers.h"
#include "base/thresholds.h"
#include "commands/core/budget.h"
#include "commands/core/command.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/growth.h"
#include "commands/core/spec.h"
#include "commands/types/effects.h"
#include "commands/types/geo_area.h"
#include "commands/types/geo_index.h"
#include "commands/types/member_table.h"
#include "commands/types/zset_args.h"

namespace kiwi::commands {
namespace {

using keyspace::Object;
using keyspace::ScoredMember;
using keyspace::ScoredRange;
using keyspace::Type;
using keyspace::ZsetReader;
using protocol::ReplyWriter;

// Writes, and the reads of a script that writes, run on every node and have no session.
Trigonometry TrigonometryFor(const Context& ctx) {
  return ctx.session == nullptr ? Trigonometry::kPortable : Trigonometry::kLibrary;
}

// --- arguments and replies ---

// Each returns false where it has written the error.
bool PlaceArg(Context& ctx, std::string_view longitude, std::string_view latitude, Place* place) {
  if (!ParseDouble(longitude, &place->longitude) || !ParseDouble(latitude, &place->latitude)) {
    ctx.reply.Error(kNotFloat);
    return false;
  }
  if (IsOnMap(*place)) return true;
  ctx.reply.Error("ERR invalid longitude,latitude pair " + std::to_string(place->longitude) + "," +
                  std::to_string(place->latitude));
  return false;
}

// How many metres the unit has.
bool UnitArg(Context& ctx, std::string_view unit, double* metres) {
  struct Unit {
    std::string_view name;
    double metres;
  };
  for (const Unit& known : {Unit{"m", 1}, {"km", 1000}, {"ft", 0.3048}, {"mi", 1609.34}}) {
    if (!EqualsIgnoreCase(unit, known.name)) continue;
    *metres = known.metres;
    return true;
  }
  ctx.reply.Error("ERR unsupported unit provided. please use M, KM, FT, MI");
  return false;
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

// with four decimals
void ReplyDistance(ReplyWriter& reply, double distance) {
  char text[kMaxDoubleChars];
  const auto end =
      std::to_chars(text, text + sizeof(text), distance, std::chars_format::fixed, 4).ptr;
  reply.Bulk({text, static_cast<size_t>(end - text)});
}

// False: the error is written.
bool GeoaddArgs(Context& ctx, AddOptions* options, std::vector<ScoredMember>* items) {
  size_t at = 2;
  for (; at < ctx.args.size(); ++at) {
    if (EqualsIgnoreCase(ctx.args[at], "nx")) {
      options->only_new = true;
    } else if (EqualsIgnoreCase(ctx.args[at], "xx")) {
      options->only_existing = true;
    } else if (EqualsIgnoreCase(ctx.args[at], "ch")) {
      options->count_changed = true;
    } else {
      break;
    }
  }
  const Args triples = ctx.args.subspan(at);
  if (triples.empty() || triples.size() % 3 != 0 || (options->only_new && options->only_existing)) {
    ctx.reply.Error(kSyntaxError);
    return false;
  }
  items->resize(triples.size() / 3);
  for (size_t i = 0; i < items->size(); ++i) {
    Place place;
    if (!PlaceArg(ctx, triples[3 * i], triples[3 * i + 1], &place)) return false;
    (*items)[i] = {triples[3 * i + 2], ScoreOf(place)};
  }
  return true;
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

// Replies with something of each member that the arguments name.
template <typename Reply>  // reply(place)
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
  double unit_m = 1;
  if (ctx.args.size() > 5) return ctx.reply.Error(kSyntaxError);
  if (ctx.args.size() == 5 && !UnitArg(ctx, ctx.args[4], &unit_m)) return;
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

// What is wanted of the members in an area.
struct Wanted {
  Order order = Order::kAsFound;
  size_t count = 0;   // 0: all
  bool any = false;   // the first ones that are found, not the nearest ones
  double unit_m = 1;  // of distances
  bool distance = false;
  bool score = false;
  bool place = false;
};

struct GeoMatch {
  std::string_view member;
  double score;
  double distance_m;
  size_t number;  // as they are found
};

// Collects the members that lie in an area.
class Finder {
 public:
  Finder(const GeoArea& area, const Wanted& wanted)
      : area_(area), most_(wanted.any ? wanted.count : std::numeric_limits<size_t>::max()) {}

  bool full() const { return found_.size() >= most_; }
  void Try(const ScoredMember& item) {
    if (full()) return;
    const auto distance_m = area_.DistanceTo(PlaceOf(item.score));
    if (distance_m) found_.push_back({item.member, item.score, *distance_m, found_.size()});
  }

  // In order, and no more than wanted.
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
  const size_t most_;
  std::vector<GeoMatch> found_;
};

// Tries the members of the cells that cover the area. False: there are more than `steps_max`.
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

// Refuses a search that would compare too many members with too many sides of a polygon.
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

// Defers the search until the locks are released. Holds the members of the cells as they are now.
void LeaveSearch(Context& ctx, const ZsetReader& set, const GeoArea& area, const Wanted& wanted) {
  if (!ctx.deferred->Accepts()) return;
  const auto held = std::make_shared<std::vector<ScoredRange>>();
  for (const auto& [begin, end] : area.Scores()) {
    held->push_back(set.tree()->Range(set.CountBelow(begin, false), set.CountBelow(end, false)));
  }
  ctx.deferred->Add(ctx.reply, 0, [held, area, wanted](ReplyWriter& reply) {
    Finder finder(area, wanted);
    for (const ScoredRange& range : *held) {
      range.ForEach(/*reverse=*/false, [&](const ScoredMember& item) { finder.Try(item); });
    }
    ReplyFound(reply, finder.Take(wanted), wanted);
    return true;
  });
}

// --- arguments ---

enum class Form : uint8_t { kRadius, kRadiusByMember, kSearch };

// The arguments of one call.
class Query {
 public:
  // False: the reply is written.
  bool Parse(Context& ctx, Form form, bool may_store, size_t source_at);

  const Object* source = nullptr;  // null: the key is missing
  Wanted wanted;
  std::string_view target;  // of a call that stores
  bool stores = false;
  bool stores_distance = false;

  GeoArea Area(Trigonometry trigonometry) const {
    if (from_ == From::kPolygon) return GeoArea::Polygon(vertices_, trigonometry);
    return is_box_ ? GeoArea::Box(center_, width_ * wanted.unit_m, height_ * wanted.unit_m,
                                  trigonometry)
                   : GeoArea::Circle(center_, width_ * wanted.unit_m, trigonometry);
  }

 private:
  bool Fail(Context& ctx, std::string_view error) {
    ctx.reply.Error(error);
    return false;
  }
  bool ParseOption(Context& ctx, Form form, bool may_store, size_t* at);
  bool ParseCount(Context& ctx, std::string_view text);
  bool ParseSearchOption(Context& ctx, bool may_store, size_t* at);
  bool MemberArg(Context& ctx, std::string_view member);
  bool RadiusArg(Context& ctx, std::string_view radius, std::string_view unit);
  bool BoxArg(Context& ctx, Args args);
  bool PolygonArg(Context& ctx, Args args);
  bool Check(Context& ctx, Form form);

  enum class From : uint8_t { kNowhere, kMember, kPlace, kPolygon };
  From from_ = From::kNowhere;
  Place center_;
  bool has_area_ = false;
  bool is_box_ = false;
  double width_ = 0;  // in the unit; the radius of a circle
  double height_ = 0;
  std::vector<Place> vertices_;
};

bool Query::MemberArg(Context& ctx, std::string_view member) {
  from_ = From::kMember;
  if (source == nullptr) return true;  // nothing will be found
  const auto score = ZsetReader(*source).Score(member);
  if (!score) return Fail(ctx, "ERR member " + std::string(UpToNul(member)) + " does not exist");
  center_ = PlaceOf(*score);
  return true;
}

bool Query::RadiusArg(Context& ctx, std::string_view radius, std::string_view unit) {
  has_area_ = true;
  if (!ParseDouble(radius, &width_)) return Fail(ctx, "ERR need numeric radius");
  if (width_ < 0) return Fail(ctx, "ERR radius cannot be negative");
  return UnitArg(ctx, unit, &wanted.unit_m);
}

bool Query::BoxArg(Context& ctx, Args args) {
  has_area_ = is_box_ = true;
  if (!ParseDouble(args[0], &width_)) return Fail(ctx, "ERR need numeric width");
  if (!ParseDouble(args[1], &height_)) return Fail(ctx, "ERR need numeric height");
  if (width_ < 0 || height_ < 0) return Fail(ctx, "ERR height or width cannot be negative");
  return UnitArg(ctx, args[2], &wanted.unit_m);
}

bool Query::PolygonArg(Context& ctx, Args args) {
  from_ = From::kPolygon;
  has_area_ = true;
  int64_t count = 0;
  if (!ParseInt64(args[0], &count)) return Fail(ctx, "ERR invalid number of vertices");
  if (count < 3 || std::cmp_greater(count, (args.size() - 1) / 2)) {
    return Fail(ctx, "ERR GEOSEARCH BYPOLYGON must have at least 3 vertices");
  }
  vertices_.resize(static_cast<size_t>(count));
  for (size_t i = 0; i < vertices_.size(); ++i) {
    if (!PlaceArg(ctx, args[1 + 2 * i], args[2 + 2 * i], &vertices_[i])) return false;
  }
  return true;
}

bool Query::ParseCount(Context& ctx, std::string_view text) {
  int64_t count = 0;
  if (!IntArg(ctx, text, &count)) return false;
  if (count <= 0) return Fail(ctx, "ERR COUNT must be > 0");
  wanted.count = static_cast<size_t>(count);
  return true;
}

// The options of GEOSEARCH alone.
bool Query::ParseSearchOption(Context& ctx, bool may_store, size_t* at) {
  const std::string_view option = ctx.args[*at];
  const Args values = ctx.args.subspan(*at + 1);
  if (may_store && EqualsIgnoreCase(option, "storedist")) {
    stores_distance = true;
    return true;
  }
  if (from_ == From::kPolygon) return Fail(ctx, kSyntaxError);
  if (EqualsIgnoreCase(option, "frommember") && !values.empty() && from_ != From::kPlace) {
    *at += 1;
    return MemberArg(ctx, values[0]);
  }
  if (EqualsIgnoreCase(option, "fromlonlat") && values.size() >= 2 && from_ != From::kMember) {
    *at += 2;
    from_ = From::kPlace;
    return PlaceArg(ctx, values[0], values[1], &center_);
  }
  if (EqualsIgnoreCase(option, "byradius") && values.size() >= 2 && !is_box_) {
    *at += 2;
    return RadiusArg(ctx, values[0], values[1]);
  }
  if (EqualsIgnoreCase(option, "bybox") && values.size() >= 3 && (is_box_ || !has_area_)) {
    *at += 3;
    return BoxArg(ctx, values);
  }
  if (!EqualsIgnoreCase(option, "bypolygon") || values.size() < 2 || has_area_ ||
      from_ != From::kNowhere) {
    return Fail(ctx, kSyntaxError);
  }
  const bool valid = PolygonArg(ctx, values);
  *at += 1 + 2 * vertices_.size();
  return valid;
}

// Reads the option at *at, and leaves *at at its last argument.
bool Query::ParseOption(Context& ctx, Form form, bool may_store, size_t* at) {
  const std::string_view option = ctx.args[*at];
  const bool has_value = *at + 1 < ctx.args.size();
  if (EqualsIgnoreCase(option, "withdist")) {
    wanted.distance = true;
  } else if (EqualsIgnoreCase(option, "withhash")) {
    wanted.score = true;
  } else if (EqualsIgnoreCase(option, "withcoord")) {
    wanted.place = true;
  } else if (EqualsIgnoreCase(option, "any")) {
    wanted.any = true;
  } else if (EqualsIgnoreCase(option, "asc")) {
    wanted.order = Order::kNearestFirst;
  } else if (EqualsIgnoreCase(option, "desc")) {
    wanted.order = Order::kFarthestFirst;
  } else if (EqualsIgnoreCase(option, "count") && has_value) {
    return ParseCount(ctx, ctx.args[++*at]);
  } else if (form == Form::kSearch) {
    return ParseSearchOption(ctx, may_store, at);
  } else if (may_store && has_value &&
             (EqualsIgnoreCase(option, "store") || EqualsIgnoreCase(option, "storedist"))) {
    stores = true;
    stores_distance = EqualsIgnoreCase(option, "storedist");
    target = ctx.args[++*at];
  } else {
    return Fail(ctx, kSyntaxError);
  }
  return true;
}

bool Query::Check(Context& ctx, Form form) {
  const std::string name(UpToNul(ctx.args[0]));
  if (stores && (wanted.distance || wanted.score || wanted.place)) {
    return Fail(ctx, std::string(form == Form::kSearch ? "ERR GEOSEARCHSTORE"
                                                       : "ERR STORE option in GEORADIUS") +
                         " is not compatible with WITHDIST, WITHHASH and WITHCOORD options");
  }
  if (from_ == From::kNowhere) {
    return Fail(ctx, "ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for " + name);
  }
  if (!has_area_) {
    return Fail(ctx,
                "ERR exactly one of BYRADIUS, BYBOX and BYPOLYGON can be specified for " + name);
  }
  if (wanted.any && wanted.count == 0) {
    return Fail(ctx, "ERR the ANY argument requires COUNT argument");
  }
  // The nearest ones are wanted, unless any will do.
  if (wanted.count != 0 && !wanted.any && wanted.order == Order::kAsFound) {
    wanted.order = Order::kNearestFirst;
  }
  return true;
}

bool Query::Parse(Context& ctx, Form form, bool may_store, size_t source_at) {
  if (!FindOfType(ctx, ctx.args[source_at], Type::kZset, &source)) return false;
  size_t at = source_at + 1;
  if (form == Form::kSearch) {
    stores = may_store;
    if (stores) target = ctx.args[1];
  } else if (form == Form::kRadius) {
    from_ = From::kPlace;
    if (!PlaceArg(ctx, ctx.args[2], ctx.args[3], &center_) ||
        !RadiusArg(ctx, ctx.args[4], ctx.args[5])) {
      return false;
    }
    at = 6;
  } else {
    if (!MemberArg(ctx, ctx.args[2])) return false;
    has_area_ = true;
    if (source != nullptr && !RadiusArg(ctx, ctx.args[3], ctx.args[4])) return false;
    at = 5;
  }
  for (; at < ctx.args.size(); ++at) {
    if (!ParseOption(ctx, form, may_store, &at)) return false;
  }
  return Check(ctx, form);
}

// --- commands ---

void StoreMatches(Context& ctx, const Query& query) {
  std::vector<std::pair<std::string, double>> items;  // copies: they may lie in the target
  if (query.source != nullptr) {
    const GeoArea area = query.Area(TrigonometryFor(ctx));
    if (!AffordsSearch(ctx, ZsetReader(*query.source), area)) return;
    Finder finder(area, query.wanted);
    SearchCells(ZsetReader(*query.source), area, std::numeric_limits<size_t>::max(), finder,
                ctx.budget);
    for (const GeoMatch& one : finder.Take(query.wanted)) {
      items.emplace_back(one.member,
                         query.stores_distance ? one.distance_m / query.wanted.unit_m : one.score);
    }
  }
  Spend(ctx.budget, CostOfMembers(items));
  StoreMembers(ctx, query.target, items);
}

template <Form kForm, bool kMayStore>
void Search(Context& ctx) {
  Query query;
  const bool has_target = kForm == Form::kSearch && kMayStore;  // the first key
  if (!query.Parse(ctx, kForm, kMayStore, has_target ? 2 : 1)) return;
  if (query.stores) return StoreMatches(ctx, query);
  if (query.source == nullptr) return ctx.reply.Array(0);
  const ZsetReader set(*query.source);
  const GeoArea area = query.Area(TrigonometryFor(ctx));
  if (!AffordsSearch(ctx, set, area)) return;
  Finder finder(area, query.wanted);
  const size_t steps_max =
      kMaxStepsAtOnce / static_cast<size_t>(1 + area.extra_work() / kElementWork);
  const bool may_leave = ctx.deferred != nullptr && set.tree() != nullptr;
  if (!SearchCells(set, area, may_leave ? steps_max : set.size(), finder, ctx.budget)) {
    return LeaveSearch(ctx, set, area, query.wanted);
  }
  ReplyFound(ctx.reply, finder.Take(query.wanted), query.wanted);
}

// Where GEORADIUS and GEORADIUSBYMEMBER store; 0: they do not. The last option counts.
int TargetPosition(Args args) {
  int position = 0;
  for (size_t i = 5; i + 1 < args.size(); ++i) {
    if (!EqualsIgnoreCase(args[i], "store") && !EqualsIgnoreCase(args[i], "storedist")) continue;
    position = static_cast<int>(++i);
  }
  return position;
}

bool FindRadiusKeys(Args args, std::vector<int>* positions) {
  positions->push_back(1);
  if (const int target = TargetPosition(args); target != 0) positions->push_back(target);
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

constexpr std::string_view kAroundPlace = "Returns the members within a distance of a place.";
constexpr std::string_view kAroundMember = "Returns the members within a distance of a member.";

constexpr CommandSpec kGeoCommands[] = {
    Spec("geoadd", Geoadd, -5, kWrite | kDenyOom | kCheap, kUpdatesKey,
         {"key [NX | XX] [CH] (longitude latitude member)...", "3.2.0", "O(log(N)) for each member",
          "Adds members with their places to a sorted set, or moves them."},
         {.no_op = {GeoaddChangesNothing}, .events = {'z', "zadd"}}),
    Spec("geopos", Geopos, -2, kReadOnly, kReadsKey,
         {"key [member...]", "3.2.0", kPerMember,
          "Returns the longitudes and latitudes of members."},
         {.cost = NoCost}),
    Spec("geohash", Geohash, -2, kReadOnly, kReadsKey,
         {"key [member...]", "3.2.0", kPerMember,
          "Returns the places of members as geohash strings."},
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
         {.keys = {1, 1, 1}, .key_specs = kRadiusKeys, .find_keys = FindRadiusKeys},
         {"key longitude latitude radius (M | KM | FT | MI) [WITHCOORD] [WITHDIST] [WITHHASH] "
          "[COUNT count [ANY]] [ASC | DESC] [STORE key | STOREDIST key]",
          "3.2.0", kGeoSearchCost, kAroundPlace},
         {.growth = GrowthOfRadius,
          .events = {'z', "georadiusstore", EventRule::kStores},
          .effect = effects::State,
          .cost = MeteredCost}),
    Spec("georadiusbymember", Search<Form::kRadiusByMember, true>, -5,
         kWrite | kDenyOom | kMovableKeys | kWritesIfStored,
         {.keys = {1, 1, 1}, .key_specs = kRadiusByMemberKeys, .find_keys = FindRadiusKeys},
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
