#include <gtest/gtest.h>

#include "unit/commands/harness.h"

namespace kiwi::commands {
namespace {

class GeoTest : public CommandTest {
 protected:
  void SetUp() override {
    Run("GEOADD sicily 13.361389 38.115556 Palermo 15.087269 37.502669 Catania");
  }
};

TEST_F(GeoTest, PositionsHaveTheSameDigitsAsInRedis) {
  EXPECT_EQ(Run("ZSCORE sicily Palermo"), "\"3479099956230698\"");
  EXPECT_EQ(Run("GEOPOS sicily Palermo x"),
            "[[\"13.36138933897018433\", \"38.11555639549629859\"], nil]");
  EXPECT_EQ(Run("GEOHASH sicily Palermo x"), "[\"sqc8b49rny0\", nil]");
  EXPECT_EQ(Run("GEODIST sicily Palermo Catania"), "\"166274.1516\"");
  EXPECT_EQ(Run("GEODIST sicily Palermo Catania mi"), "\"103.3182\"");
  EXPECT_EQ(Run("GEOADD sicily 200 1 x"),
            "-ERR invalid longitude,latitude pair 200.000000,1.000000");
}

TEST_F(GeoTest, SearchesCirclesAndBoxes) {
  EXPECT_EQ(Run("GEOSEARCH sicily FROMLONLAT 15 37 BYRADIUS 200 km ASC"),
            "[\"Catania\", \"Palermo\"]");
  EXPECT_EQ(Run("GEOSEARCH sicily FROMMEMBER Palermo BYBOX 10 10 km WITHDIST"),
            "[[\"Palermo\", \"0.0000\"]]");
  EXPECT_EQ(Run("GEORADIUS sicily 15 37 200 km COUNT 1"), "[\"Catania\"]");
  EXPECT_EQ(Run("GEOSEARCH nosuch FROMMEMBER x BYRADIUS 1 km"), "[]");
  EXPECT_EQ(Run("GEOSEARCH sicily FROMMEMBER x BYRADIUS 1 km"), "-ERR member x does not exist");
}

TEST_F(GeoTest, SearchesAcrossTheDateLine) {
  Run("GEOADD pacific 179.5 36 west -179.5 36 east");
  EXPECT_EQ(Run("GEOSEARCH pacific FROMLONLAT 179 37 BYBOX 400 400 km ASC"),
            "[\"west\", \"east\"]");
}

TEST_F(GeoTest, StoresOverTheSource) {
  EXPECT_EQ(Run("GEOSEARCHSTORE sicily sicily FROMLONLAT 15 37 BYRADIUS 100 km"), "1");
  EXPECT_EQ(Run("ZRANGE sicily 0 -1"), "[\"Catania\"]");
  EXPECT_EQ(Run("GEORADIUS sicily 0 0 1 km STORE sicily"), "0");
  EXPECT_EQ(Run("EXISTS sicily"), "0");
}

// A search of many members is deferred, and gives the same result.
TEST_F(GeoTest, DefersLargeSearches) {
  std::vector<std::string> add = {"GEOADD", "many"};
  for (int i = 0; i < 6000; ++i) {
    add.insert(add.end(),
               {std::to_string(i * 0.001), std::to_string(i * 0.002), std::to_string(i)});
  }
  RunArgs(add);
  const std::string search =
      "GEOSEARCH many FROMLONLAT 3 6 BYRADIUS 500 km WITHDIST DESC COUNT 4500";
  const std::string at_once = Run(search);
  ReadInSteps(true);
  EXPECT_EQ(Run(search), at_once);
  EXPECT_GT(left(), 0);
}

}  // namespace
}  // namespace kiwi::commands
