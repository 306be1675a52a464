// Tests what queries find in segments, and in which order.
#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cmath>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "base/random.h"
#include "search/index/content.h"
#include "search/index/graphs.h"
#include "testing/search_index.h"

namespace kiwi::search::testing {
namespace {

class SegmentTest : public ::testing::Test {
 protected:
  // The keys are "a", "b" and so on.
  void Index(std::string_view definition, const std::vector<std::string>& contents) {
    schema_ = SchemaOf(definition);
    for (const std::string& content : contents) {
      const std::string key(1, static_cast<char>('a' + documents_.size()));
      documents_.push_back(*DocumentOf(*schema_, key, content));
    }
    segment_ = SegmentOf(*schema_, documents_);
  }
  // The arguments are separated by tabs.
  Request Parse(std::string_view args) { return *ParseRequest(schema_, Split(args, '\t')); }
  Page Find(std::string_view args) { return Search(Parse(args), {{{.segment = segment_.get()}}}); }
  std::string Keys(std::string_view args) {
    std::string keys;
    for (const Hit& hit : Find(args).hits) keys += hit.key;
    return keys;
  }
  void ExpectMatches(const std::vector<std::pair<std::string, std::string>>& cases) {
    for (const auto& [query, expected] : cases) {
      std::string keys = Keys(query);
      std::ranges::sort(keys);
      EXPECT_EQ(keys, expected) << query;
    }
  }

  std::shared_ptr<const Schema> schema_;
  std::vector<Document> documents_;
  std::shared_ptr<const Segment> segment_;
  StopCheck never_;
};

TEST_F(SegmentTest, MatchesText) {
  Index("ON JSON SCHEMA $.t AS t TEXT INDEXEMPTY $.u AS u TEXT NOSTEM",
        {R"({"t":"The quick fox of ÉCOLE jumps"})", R"({"t":["quick","fox"],"u":"jumping"})",
         R"({"t":"docs.user_1.123 x\\-ray"})", R"({"t":""})"});
  ExpectMatches({{"quick fox", "ab"},
                 {"\"quick fox\"", "a"},
                 {"\"fox quick\"", ""},
                 {"\"fox of école\"", "a"},
                 {"jumped", "a"},
                 {"jumped\tVERBATIM", ""},
                 {"@u:jumping", "b"},
                 {"@t:jumping", "a"},
                 {"@t|u:jump*", "ab"},
                 {"*ping | *ser*", "bc"},
                 {"%ecole%", "a"},
                 {"%qick% -%%jmp%%", "b"},
                 {"quick école | docs", "ac"},
                 {"@t:(docs user_1 123)", "c"},
                 {"@t:'quick jump*'", "a"},
                 {"x\\-ray", "c"},
                 {"ray", ""},
                 {"the", ""},
                 {"(@t:(a)) docs", "c"},
                 {"(*) ~fox", "abcd"},
                 {"@t:\"\"", "d"},
                 {"$w\tPARAMS\t2\tw\tFOX", "ab"}});
}

TEST_F(SegmentTest, MatchesTagsNumbersAndPlaces) {
  Index("SCHEMA m.g TAG INDEXMISSING c TAG CASESENSITIVE SEPARATOR ; n NUMERIC p GEO",
        {"m.g\tRed, new york\tc\tA,b\tn\t1\tp\t2.35,48.85", "m.g\tre-d\tn\t2\tp\t179.99,0",
         "n\t-inf\tp\t-179.99,0"});
  ExpectMatches({{"@m.g:{ RED }", "a"},
                 {"@m.g:{new york|re\\-d}", "ab"},
                 {"@m.g:({x}|{re*})", "ab"},
                 {"@m.g:{'new york'|\"re-d\"}", "ab"},
                 {"@m.g:{*ork}", "a"},
                 {"@c:{a\\,b}", ""},
                 {"@c:{\"A,b\"}", "a"},
                 {"-@m.g:{red}", "bc"},
                 {"ismissing(@m.g)", "c"},
                 {"@n:[(1 +inf]", "b"},
                 {"@n:[-inf (2]", "ac"},
                 {"@n:[2 1]", ""},
                 {"@n:[-inf (-inf] | @n<-inf", ""},
                 {"@n:[2] | @n<1", "bc"},
                 {"@n!=1", "bc"},
                 {"@p:[2.3 48.85 4 km]", "a"},
                 {"@p:[2.3 48.85 3 km]", ""},
                 {"@p:[180 0 1 mi]", "bc"}});
}

TEST_F(SegmentTest, LeavesOutUnsuitableDocuments) {
  Index(
      "ON JSON SCHEMA $.g TAG $.n NUMERIC $.p GEO "
      "$.v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2",
      {R"({"g":[true,null],"n":null,"v":[]})"});
  for (const std::string& content : std::vector<std::string>{
           R"({"g":1})", R"({"g":[["a"]]})", R"({"n":"1"})", R"({"p":"181,0"})", R"({"v":[1]})",
           R"({"v":[1,1e300]})", R"({"g":")" + std::string(kIndexedBytesMax, 'x') + "\"}"}) {
    EXPECT_FALSE(DocumentOf(*schema_, "k", content).ok()) << content.substr(0, 20);
  }
}

TEST_F(SegmentTest, HidesExpiredFields) {
  Index("SCHEMA g TAG h TAG", {});
  keyspace::Keyspace keys(keyspace::KeyspaceOptions{.databases = 1});
  keyspace::Db db(keys, 0, {.now_ms = 1, .log_index = 1});
  keyspace::HashWriter(db, "k").Set("g", "x", 10);
  keyspace::HashWriter(db, "k").Set("h", "x", 20);
  documents_ = {*CopyDocument(*schema_, *db.FindNoTouch("k"), 10)};
  segment_ = SegmentOf(*schema_, documents_);
  ExpectMatches({{"@g:{x}", ""}, {"@h:{x}", "k"}});
  std::vector<int64_t> due_ms;
  segment_->expiries().ForEachDue(INT64_MIN, 20, [&due_ms](DocId, Due due) {
    due_ms.push_back(due.at_ms);
    return true;
  });
  EXPECT_EQ(due_ms, std::vector<int64_t>{20});
}

TEST_F(SegmentTest, RanksByBm25AndSortKeys) {
  Index("SCHEMA t TEXT n NUMERIC s TAG SORTABLE",
        {"t\tcat dog bird\tn\t10\ts\tB", "t\tcat cat\tn\t9\ts\ta", "t\tdog"});
  // Two of three documents have the word, and their average length is 2.
  EXPECT_DOUBLE_EQ(Find("cat").hits[0].score, std::log(1.6) * 2 * 2.2 / (2 + 1.2));
  EXPECT_EQ(Keys("cat"), "ba");
  EXPECT_EQ(Keys("cat | dog=>{$weight:9}"), "cab");
  EXPECT_EQ(Keys("*\tSORTBY\tn"), "bac");
  EXPECT_EQ(Keys("*\tSORTBY\tn\tDESC"), "abc");
  EXPECT_EQ(Keys("*\tSORTBY\ts\tLIMIT\t1\t1"), "a");
}

TEST_F(SegmentTest, FindsNearestVectors) {
  Index(
      "ON JSON SCHEMA $.n AS n NUMERIC $..v AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC "
      "L2",
      {R"({"n":1,"v":[3]})", R"({"n":2,"v":[9],"o":{"v":[2]}})", R"({"n":3,"v":[1]})", "{}"});
  const std::string zero = "\tPARAMS\t2\tv\t" + std::string(4, '\0');
  EXPECT_EQ(Keys("*=>[KNN 9 @v $v]" + zero), "cba");
  EXPECT_EQ(Find("*=>[KNN 2 @v $v]" + zero).total, 2u);
  EXPECT_EQ(Keys("*=>[KNN 2 @v $v]\tSORTBY\tn" + zero), "bc");
  EXPECT_EQ(Keys("@n:[1 2] => [KNN 1 @v $v]" + zero), "b");
  EXPECT_EQ(Keys("@v:[VECTOR_RANGE 4 $v]=>{$yield_distance_as:d}\tSORTBY\td" + zero), "cb");
}

TEST_F(SegmentTest, VectorRangeComparesOnlyWhatTheFilterLeaves) {
  Index("SCHEMA g TAG v VECTOR FLAT 6 TYPE FLOAT32 DIM 8192 DISTANCE_METRIC L2", {});
  const std::string vector(8'192 * sizeof(float), '\0');
  for (int i = 0; i < 100; ++i) {
    const std::string key = std::to_string(i);
    documents_.push_back(*DocumentOf(*schema_, key, fmt::format("g\t{}\tv\t{}", i, vector)));
  }
  segment_ = SegmentOf(*schema_, documents_);
  StopCheck at_first_check([] { return true; });  // A scan of all vectors would reach it.
  const Result<Matches> matches =
      Evaluate(Parse("@v:[VECTOR_RANGE 1 $v] @g:{7}\tPARAMS\t2\tv\t" + vector),
               {.segment = segment_.get()}, {}, 1, at_first_check);
  ASSERT_TRUE(matches.ok());
  EXPECT_EQ(matches->count(), 1u);
}

TEST_F(SegmentTest, MaskingCorrectsCountAndHits) {
  Index("SCHEMA g TAG", {"g\tx", "g\tx", "g\ty", "g\tx"});
  Matches matches = *Evaluate(Parse("@g:{x}"), {.segment = segment_.get()}, {}, 2, never_);
  for (const DocId doc : {0u, 0u, 2u}) matches.Mask(doc);
  EXPECT_EQ(matches.count(), 2u);
  EXPECT_TRUE(matches.HasBest(1));
  EXPECT_FALSE(matches.HasBest(2));
  EXPECT_EQ(matches.Best(1).at(0).key, "b");
}

TEST_F(SegmentTest, ReturnsFieldsOfJson) {
  Index("ON JSON SCHEMA $.s AS s TAG", {});
  std::string packed;
  json::Meter meter = json::Meter::Unlimited();
  ASSERT_TRUE(json::Parse(R"({"s":"x","o":{"b":true,"d":2.0}})", meter, &packed).ok());
  const Request request = Parse("*\tRETURN\t8\ts\ts\t$.o\t$.o.b\tAS\tb\t$..d\tmissing");
  EXPECT_EQ(*ContentOfJson(request, {}, json::Value(packed.data()), never_),
            (Content{{"s", "x"}, {"$.o", R"({"b":true,"d":2.0})"}, {"b", "1"}, {"$..d", "2"}}));
}

TEST_F(SegmentTest, StopsReturnThatFindsNothing) {
  Index("ON JSON SCHEMA $.s TAG", {});
  std::string text = "[0";
  for (int i = 0; i < 50'000; ++i) text += ",0";
  std::string packed;
  json::Meter meter = json::Meter::Unlimited();
  ASSERT_TRUE(json::Parse(text + "]", meter, &packed).ok());
  StopCheck always([] { return true; });
  const Result<Content> content =
      ContentOfJson(Parse("*\tRETURN\t1\t$[?(@>0)]"), {}, json::Value(packed.data()), always);
  EXPECT_EQ(content.status().message(), "Timeout limit was reached");
}

// The merged segment is large enough for the additional bitmaps, and its parts are not.
TEST_F(SegmentTest, ResultsDoNotDependOnSegments) {
  Index(
      "SCHEMA t TEXT g TAG n NUMERIC m NUMERIC p GEO "
      "v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2",
      {});
  Random random(1);
  const auto word = [&] { return fmt::format("w{}ing", random.Below(1 + random.Below(60))); };
  std::vector<Document> batches[3];
  for (int i = 0; i < 1'800; ++i) {
    std::string content = fmt::format("n\t{}\t", random.Below(300));
    if (!random.OneIn(9)) {
      content += fmt::format("t\t{} {} {}\tg\t{},{}\tm\t{}\tp\t{},{}\tv\t{}A", word(), word(),
                             word(), word(), word(), i, i % 50, i % 70, 100 + random.Below(900));
    }
    batches[random.Below(3)].push_back(*DocumentOf(*schema_, std::to_string(i), content));
  }
  std::shared_ptr<const Segment> segments[3];
  Bitmap dead[3];
  SegmentView parts[3];
  for (size_t i = 0; i < 3; ++i) {
    segments[i] = SegmentOf(*schema_, batches[i]);
    dead[i] = Bitmap(segments[i]->size());
    for (DocId doc = 0; doc < segments[i]->size(); doc += 5) dead[i].Add(doc);
    parts[i] = {.segment = segments[i].get(), .dead = &dead[i]};
  }
  segment_ = *Segment::Merge(*schema_, parts, never_);
  ASSERT_GT(segment_->size(), 1'024u);

  for (int i = 0; i < 20; ++i) {
    const uint64_t low = random.Below(200);
    for (const std::string& query :
         {fmt::format("@n:[{} {}]\tSORTBY\tn\tDESC", low, low + random.Below(200)),
          fmt::format("@m:[{} +inf] -@g:{{{}}}\tSORTBY\tg", 8 * low, word()),
          fmt::format("@m:[{} 1500] (@n:[{}] | @m:[1000 1003])", low, low),
          fmt::format("\"w0ing w1ing\" | {} ~w2*", word()),
          fmt::format("@p:[20 {} 2000 km]\tSORTBY\tm\tLIMIT\t{}\t5", i, i),
          fmt::format("-{}=>[KNN 7 @v $v]\tPARAMS\t2\tv\t{}A", word(), 100 + low)}) {
      const Page expected = Search(Parse(query), parts);
      EXPECT_GT(expected.total, 0u) << query;
      EXPECT_TRUE(Encoded(Find(query)) == Encoded(expected)) << query;
    }
  }

  StopCheck always([] { return true; });
  EXPECT_EQ(Segment::Merge(*schema_, parts, always).status().code(), StatusCode::kAborted);
  EXPECT_EQ(Segment::Build(*schema_, batches[0], always).status().code(), StatusCode::kAborted);
  EXPECT_EQ(Evaluate(Parse("@g:{*w*}"), parts[0], {}, 1, always).status().code(),
            StatusCode::kAborted);
}

class GraphTest : public SegmentTest {
 protected:
  static constexpr size_t kDimensions = 1'000;

  // Repeats `parts` until the vector is full.
  static std::string VectorOf(const std::vector<float>& parts) {
    std::string bytes;
    while (bytes.size() < kDimensions * sizeof(float)) {
      bytes.append(reinterpret_cast<const char*>(parts.data()), parts.size() * sizeof(float));
    }
    return bytes;
  }
  // Returns a vector in four dimensions, far from the origin. No byte of it is a tab.
  std::string RandomVector() {
    std::vector<float> parts(4);
    for (float& part : parts) part = 1'024 + static_cast<float>(random_.Below(256)) / 16;
    return VectorOf(parts);
  }

  // Indexes 1,000 vectors, whose tags are 0 and 1 by turns.
  void IndexVectors(std::string_view metric, FunctionRef<std::string(int)> vector_of) {
    Index(fmt::format("SCHEMA g TAG v VECTOR HNSW 10 TYPE FLOAT32 DIM {} DISTANCE_METRIC {} M 6 "
                      "EF_CONSTRUCTION 20",
                      kDimensions, metric),
          {});
    for (int i = 0; i < 1'000; ++i) {
      const std::string content = fmt::format("g\t{}\tv\t{}", i % 2, vector_of(i));
      documents_.push_back(*DocumentOf(*schema_, std::to_string(i), content));
    }
    segment_ = SegmentOf(*schema_, documents_);
    graphs_ = *Graphs::Build(*schema_, *segment_, never_);
  }

  Random random_{1};
  std::shared_ptr<const Graphs> graphs_;
};

TEST_F(GraphTest, FindsMostNeighboursDespiteFilterAndOutlier) {
  IndexVectors("L2", [&](int i) { return i == 0 ? VectorOf({1e12f}) : RandomVector(); });
  const size_t estimate = Graphs::EstimateBytes(*schema_, *segment_);
  EXPECT_LT(graphs_->memory_bytes(), estimate);
  EXPECT_GT(graphs_->memory_bytes(), estimate / 2);
  const size_t charged = Graphs::FinalBytes(*schema_, *segment_);
  EXPECT_LT(graphs_->memory_bytes(), charged * 5 / 4);
  EXPECT_GT(graphs_->memory_bytes(), charged * 3 / 4);

  size_t found = 0;
  for (int i = 0; i < 10; ++i) {
    const Request request =
        Parse("@g:{1}=>[KNN 10 @v $v EF_RUNTIME 20]\tPARAMS\t2\tv\t" + RandomVector());
    const std::vector<Hit> exact = Search(request, {{{.segment = segment_.get()}}}).hits;
    const std::vector<uint32_t> entries = graphs_->Search(
        1, request.query.distances[0].range.vector, 20, [](uint32_t) { return true; }, never_);
    EXPECT_EQ(entries.size(), 20u);  // Otherwise the evaluation would fall back on a scan.
    for (const Hit& hit : Search(request, {{{segment_.get(), nullptr, graphs_.get()}}}).hits) {
      EXPECT_EQ(std::stoi(hit.key) % 2, 1);
      found += hit.distance <= exact.back().distance;
    }
  }
  EXPECT_GE(found, 95u);

  StopCheck always([] { return true; });
  EXPECT_EQ(Graphs::Build(*schema_, *segment_, always).status().code(), StatusCode::kAborted);
}

TEST_F(GraphTest, ZeroVectorsDoNotDisplaceNeighbours) {
  // The neighbours of these vectors have a cosine of about 0.3.
  const auto random_signs = [&] {
    std::vector<float> parts(100);
    for (float& part : parts) part = random_.OneIn(2) ? 1 : -1;
    return VectorOf(parts);
  };
  IndexVectors("COSINE", [&](int i) { return i % 20 == 0 ? VectorOf({0}) : random_signs(); });
  const Request request = Parse("*=>[KNN 10 @v $v]\tPARAMS\t2\tv\t" + random_signs());
  const std::vector<uint32_t> entries = graphs_->Search(
      1, request.query.distances[0].range.vector, 10, [](uint32_t) { return true; }, never_);
  ASSERT_EQ(entries.size(), 10u);
  for (const DocId doc : entries) EXPECT_NE(std::stoi(std::string(segment_->key(doc))) % 20, 0);
}

}  // namespace
}  // namespace kiwi::search::testing
