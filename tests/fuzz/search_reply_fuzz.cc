// Fuzzes the messages of a search across shards. A merged page respects LIMIT, has only keys of the
// slots that the reply covers, and can be written to a client.
#include <cstddef>
#include <cstdint>
#include <cstdlib>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/fields.h"
#include "base/hash.h"
#include "net/resp/reply_writer.h"
#include "search/language/request.h"
#include "search/language/schema.h"
#include "search/node/replies.h"
#include "search/shards/messages.h"

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace kiwi::search;  // NOLINT(google-build-using-namespace)
  using Words = std::vector<std::string_view>;
  static const auto schema =
      ParseSchema(Words{"SCHEMA", "n", "NUMERIC", "v", "VECTOR", "FLAT", "6", "TYPE", "FLOAT32",
                        "DIM", "1", "DISTANCE_METRIC", "L2"})
          .value();
  static const Request requests[] = {
      ParseRequest(schema, Words{"*", "WITHSCORES", "LIMIT", "1", "2"}).value(),
      ParseRequest(schema, Words{"*", "NOCONTENT", "SORTBY", "n", "WITHSORTKEYS"}).value(),
      ParseRequest(schema, Words{"*=>[KNN 3 @v $v]", "SORTBY", "n", "PARAMS", "2", "v", "abcd"})
          .value()};

  const std::string_view bytes(reinterpret_cast<const char*>(data), size);
  (void)kiwi::Decode<ShardRequest>(bytes);
  // Few mutations keep the length of the whole reply right, so the bytes also serve as its body.
  const ShardReply replies[] = {kiwi::Decode<ShardReply>(bytes).value_or(
      ShardReply{.slots = kiwi::shards::SlotSet({0, 16'000}), .body = bytes})};
  std::string out;
  kiwi::resp::ReplyWriter writer(&out, 2 + static_cast<int>(size % 2));
  if (const auto info = MergeInfos(replies); info.ok()) ReplyInfo("i", *schema, *info, writer);
  for (const Request& request : requests) {
    StopCheck never;
    const kiwi::Result<Answer> page = MergeAnswers(request, replies, never);
    if (!page.ok()) continue;
    if (page->hits.size() > request.limit || page->hits.size() > page->total) std::abort();
    for (const Hit& hit : page->hits) {
      if (!replies[0].slots.Contains(kiwi::KeySlot(hit.key))) std::abort();
    }
    ReplyAnswer(request, *page, writer);
  }
  return 0;
}
