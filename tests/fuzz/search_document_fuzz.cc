// Any document is left out with a reason, or can be indexed, and a merge does not change what
// queries find in it. The input is a JSON text, or else a hash as in DocumentOf.
#include <cstdint>
#include <memory>
#include <string_view>
#include <vector>

#include "base/check.h"
#include "testing/search_index.h"

namespace kiwi::search::testing {
namespace {

constexpr std::string_view kQueries[] = {
    "%fox% | \"quick fox\" | jumps | *e* | @g:{a*}\tWITHSCORES\tSORTBY\tt",
    "@n:[0 inf] | @p:[0 0 9000 km]\tSORTBY\tn",
    "*=>[KNN 1 @v $v]\tPARAMS\t2\tv\t12345678\tSORTBY\tg",
};

std::vector<Request> RequestsFor(std::string_view definition) {
  std::vector<Request> requests;
  const std::shared_ptr<const Schema> schema = SchemaOf(definition);
  for (const std::string_view query : kQueries) {
    requests.push_back(*ParseRequest(schema, Split(query, '\t')));
  }
  return requests;
}

void Check(std::string_view input) {
  static const std::vector<Request> on_json = RequestsFor(
      "ON JSON SCHEMA $..t AS t TEXT SORTABLE $.g[*] AS g TAG $.n AS n NUMERIC $.p AS p GEO "
      "$..v AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC COSINE");
  static const std::vector<Request> on_hash = RequestsFor(
      "LANGUAGE russian SCHEMA t TEXT INDEXEMPTY g TAG INDEXEMPTY n NUMERIC p GEO "
      "v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2");
  const std::vector<Request>& requests = input.starts_with('{') ? on_json : on_hash;
  const Schema& schema = *requests[0].schema;
  const Result<Document> document = DocumentOf(schema, "k", input);
  if (!document) {
    KIWI_CHECK(!document.status().message().empty(), "the failure has no reason");
    return;
  }
  const std::shared_ptr<const Segment> built = SegmentOf(schema, {&*document, 1});
  const SegmentView before{.segment = built.get()};
  StopCheck never;
  const std::shared_ptr<const Segment> merged = *Segment::Merge(schema, {&before, 1}, never);
  const SegmentView after{.segment = merged.get()};
  for (const Request& request : requests) {
    KIWI_CHECK(Encoded(Search(request, {&before, 1})) == Encoded(Search(request, {&after, 1})),
               "a merge changes a result");
  }
}

}  // namespace
}  // namespace kiwi::search::testing

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  kiwi::search::testing::Check({reinterpret_cast<const char*>(data), size});
  return 0;
}
