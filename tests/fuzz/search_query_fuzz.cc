// Any arguments of FT.SEARCH are refused with a message of one line, or have the same result on one
// segment and on a segment for each document. The arguments are separated by tabs.
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/check.h"
#include "keyspace/json/parser.h"
#include "search/index/content.h"
#include "testing/search_index.h"

namespace kiwi::search::testing {
namespace {

constexpr std::string_view kDocuments[] = {
    R"({"t":"The quick foxes jump","u":"é\\-x","g":["a","B c"],"n":1,"p":"2,48","v":[1,0]})",
    R"({"t":["quick","fox jumping"],"u":"","g":"","n":[-3,7],"p":"-179.9,0","v":[0,0]})",
    R"({"t":"lazy dog","g":true,"n":1,"v":[3e38,-3e38]})",
    "{}",
};

struct Fixture {
  Fixture() {
    std::vector<Document> documents;
    for (const std::string_view text : kDocuments) {
      documents.push_back(*DocumentOf(*schema, std::to_string(documents.size()), text));
      segments.push_back(SegmentOf(*schema, {&documents.back(), 1}));
      parts.push_back({.segment = segments.back().get()});
    }
    segments.push_back(SegmentOf(*schema, documents));
    whole.push_back({.segment = segments.back().get()});
    json::Meter meter = json::Meter::Unlimited();
    KIWI_CHECK(json::Parse(kDocuments[0], meter, &packed).ok(), "the document is malformed");
  }

  const std::shared_ptr<const Schema> schema = SchemaOf(
      "ON JSON SCHEMA $.t AS t TEXT WEIGHT 2 $.u AS u TEXT NOSTEM INDEXEMPTY SORTABLE "
      "$.g AS g TAG INDEXEMPTY INDEXMISSING $.n AS n NUMERIC $.p AS p GEO "
      "$.v AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC IP");
  std::vector<std::shared_ptr<const Segment>> segments;
  std::vector<SegmentView> parts;
  std::vector<SegmentView> whole;
  std::string packed;
};

void Check(std::string_view input) {
  static const Fixture fixture;
  const Result<Request> request = ParseRequest(fixture.schema, Split(input, '\t'));
  if (!request) {
    const std::string_view message = request.status().message();
    KIWI_CHECK(!message.empty() && message.find_first_of("\r\n") == std::string_view::npos,
               "the error is no reply");
    return;
  }
  const Page page = Search(*request, fixture.whole);
  KIWI_CHECK(Encoded(page) == Encoded(Search(*request, fixture.parts)), "segments change a result");
  for (const Hit& hit : page.hits) {
    std::string bytes;
    EncodeHit(hit, &bytes);
    std::string_view rest = bytes;
    Hit decoded;
    KIWI_CHECK(DecodeHit(&rest, &decoded) && rest.empty(), "another shard would refuse the hit");
  }
  if (page.hits.empty()) return;
  StopCheck unlimited;
  (void)ContentOfJson(*request, page.hits[0], json::Value(fixture.packed.data()), unlimited);
}

}  // namespace
}  // namespace kiwi::search::testing

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  kiwi::search::testing::Check({reinterpret_cast<const char*>(data), size});
  return 0;
}
