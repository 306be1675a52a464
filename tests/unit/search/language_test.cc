// Tests the stored form of definitions, and the errors of FT.CREATE and FT.SEARCH.
#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <spdlog/fmt/fmt.h>

#include <string>
#include <string_view>
#include <utility>

#include "testing/search_index.h"

namespace kiwi::search::testing {
namespace {

using ::testing::HasSubstr;

std::string Repeated(std::string_view text, size_t times) {
  std::string all;
  while (times-- > 0) all += text;
  return all;
}

TEST(SearchLanguageTest, StoredFormIsStable) {
  const auto schema = SchemaOf(
      "prefix 1 a: stopwords 2 Y x schema t text sortable weight 2.5 nostem g as h tag separator ; "
      "v vector hnsw 8 dim 4 initial_cap 9 type float32 distance_metric ip indexmissing");
  std::string stored;
  for (const std::string& arg : PrintSchema(*schema)) stored += arg + " ";
  EXPECT_EQ(stored,
            "ON HASH LANGUAGE english SCORE 1 PREFIX 1 a: STOPWORDS 2 x y SCHEMA "
            "t AS t TEXT WEIGHT 2.5 NOSTEM SORTABLE g AS h TAG SEPARATOR ; "
            "v AS v VECTOR HNSW 14 TYPE FLOAT32 DIM 4 DISTANCE_METRIC IP M 16 EF_CONSTRUCTION 200 "
            "EF_RUNTIME 10 EPSILON 0.01 INDEXMISSING ");
}

TEST(SearchLanguageTest, StopwordsIgnoreCaseBeyondAscii) {
  EXPECT_TRUE(SchemaOf("STOPWORDS 2 Über ça SCHEMA t TEXT")->IsStopword("über"));
}

TEST(SearchLanguageTest, RefusesBadSchemas) {
  std::string wide = "SCHEMA";
  for (size_t i = 0; i <= kFieldsMax; ++i) wide += fmt::format(" f{} TAG", i);
  const std::pair<std::string, std::string> cases[] = {
      {"ON HASH", "No schema found"},
      {"SCHEMA", "Fields arguments are missing"},
      {"SCHEMA a", "Field `a` does not have a type"},
      {"SCHEMA a BLOB", "Invalid field type for field `a`"},
      {"SCHEMA a TAG b AS a TEXT", "Duplicate field in schema - a"},
      {"PREFIX 9 a SCHEMA a TAG", "Bad arguments for PREFIX"},
      {"ON JSON SCHEMA $[ TAG", "Invalid JSONPath"},
      {"SCHEMA a TEXT WEIGHT nan", "Bad arguments for weight"},
      {"SCHEMA a VECTOR FLAT 4 TYPE FLOAT32 DIM 2", "without specifying DISTANCE_METRIC"},
      {"SCHEMA a VECTOR FLAT 2 DIM 32769", "between 1 and 32768"},
      {"SCHEMA a VECTOR FLAT 2 TYPE INT32", "INT32 is not supported"},
      {"SKIPINITIALSCAN SCHEMA a TAG", "SKIPINITIALSCAN is not supported"},
      {"SCHEMA a TEXT PHONETIC dm:en", "PHONETIC is not supported"},
      {"SCHEMA a GEOSHAPE", "GEOSHAPE is not supported"},
      {wide, "limited to 256 fields"},
      {"ON JSON SCHEMA $." + std::string(20'000, 'a') + " TAG $." + std::string(20'000, 'b') +
           " TAG",
       "limited to 32768 bytes"},
      // Only the stored form, which repeats the name, is too long.
      {"SCHEMA " + std::string(kDefinitionBytesMax / 2, 'a') + " TAG", "limited to 262144 bytes"},
  };
  for (const auto& [args, error] : cases) {
    EXPECT_THAT(std::string(ParseSchema(Split(args)).status().message()), HasSubstr(error));
  }
}

// FT.ALTER compares the printed form with the one that version 0.11 has stored.
TEST(SearchLanguageTest, DoesNotStoreImpliedUnf) {
  EXPECT_EQ(PrintSchema(*SchemaOf("ON JSON SCHEMA $.s TAG SORTABLE")).back(), "SORTABLE");
}

TEST(SearchLanguageTest, RefusesBadRequests) {
  const auto schema = SchemaOf(
      "SCHEMA t TEXT g TAG n NUMERIC p GEO "
      "v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2");
  const std::pair<std::string, std::string> cases[] = {
      {"(x", "Syntax error at offset 2"},
      {"x |", "Syntax error"},
      {"@g:{}", "Syntax error"},
      {"@n:[1 nan]", "Syntax error"},
      {"@zz:{a}", "Unknown field"},
      {"@g:word", "Expected a TEXT field"},
      {"@g:{\"\"}", "INDEXEMPTY"},
      {"ismissing(@g)", "INDEXMISSING"},
      {"@p:[0 0 1 parsec]", "Invalid GeoFilter unit"},
      {"$q", "No such parameter `q`"},
      {"*=>[KNN 1 @v $v]\tPARAMS\t2\tv\t12345", "blob size (5)"},
      {"*=>[KNN 1 @v $v]\tPARAMS\t2\tv\t\xff\xff\xff\xff", "not finite"},
      {"*=>[KNN 10001 @v $v]\tPARAMS\t2\tv\t1234", "from 0 to 10000"},
      {"x=>{$phonetic:true}", "$phonetic is not supported"},
      {"x\tSUMMARIZE", "SUMMARIZE is not supported"},
      {"x\tSCORER\tDISMAX", "SCORER DISMAX is not supported"},
      {"x\tLIMIT\t0\t1000001", "LIMIT exceeds maximum of 1000000"},
      {"x\tSORTBY\tzz", "Property `zz` not loaded nor in schema"},
      {Repeated("(", 100'000), "limited to 256 levels"},
      {Repeated("-", 100'000), "limited to 256 levels"},
      {Repeated("@t:", 100'000), "limited to 256 levels"},
      {"@g:{" + Repeated("x|", kQueryClausesMax) + "x}", "limited to 65536 clauses"},
      {Repeated("@n:[$p] ", 20) + "\tPARAMS\t2\tp\t" + std::string(kQueryBytesMax / 8, '0'),
       "parameters is limited to 16777216 bytes"},
      {"*\tPARAMS\t2\tunused\t" + std::string(kQueryBytesMax, '0'),
       "options is limited to 16777216 bytes"},
  };
  for (const auto& [args, error] : cases) {
    EXPECT_THAT(std::string(ParseRequest(schema, Split(args, '\t')).status().message()),
                HasSubstr(error));
  }
}

}  // namespace
}  // namespace kiwi::search::testing
