// Places: adding members, and reading what is known of them. Searches are in geo_search.cc.
#include <charconv>
#include <string>
#include <vector>

#include "base/numbers.h"
#include "commands/core/budget.h"
#include "commands/core/spec.h"
#include "commands/types/geo_area.h"
#include "commands/types/geo_args.h"
#include "commands/types/zset_args.h"

namespace kiwi::commands {

using keyspace::Object;
using keyspace::ScoredMember;
using keyspace::Type;
using keyspace::ZsetReader;
using protocol::ReplyWriter;

// --- arguments and replies ---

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

void ReplyDistance(ReplyWriter& reply, double distance) {
  char text[kMaxDoubleChars];
  const auto end =
      std::to_chars(text, text + sizeof(text), distance, std::chars_format::fixed, 4).ptr;
  reply.Bulk({text, static_cast<size_t>(end - text)});
}

namespace {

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
};

}  // namespace

Family GeoCommands() { return {Group::kGeo, kGeoCommands}; }

}  // namespace kiwi::commands
