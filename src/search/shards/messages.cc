#include "search/shards/messages.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "base/coding.h"
#include "base/fields.h"
#include "base/hash.h"
#include "search/aggregate/rows.h"
#include "search/index/content.h"
#include "search/index/hits.h"

namespace kiwi::search {
namespace {

// No shard holds more documents, and the sum over all shards cannot overflow.
constexpr uint64_t kShardMatchesMax = uint64_t{1} << 48;

Status MalformedShardReply() {
  return {StatusCode::kSerialization, "ERR another shard has sent a malformed reply"};
}

}  // namespace

size_t ShardRequest::ArgumentBytes() const {
  size_t bytes = 0;
  for (const std::string& argument : args) bytes += sizeof(std::string) + argument.size();
  return bytes;
}

Result<std::string> EncodeAnswer(const Request& request, const Answer& answer) {
  std::string out;
  PutVarint(&out, answer.total);
  for (const Hit& hit : answer.hits) {
    const std::string fields = request.no_content ? "" : EncodeContent(answer.contents[hit.origin]);
    EncodeHit(hit, &out);
    if (out.size() + fields.size() > kShardAnswerBytesMax) {
      return Status(StatusCode::kInvalidArgument,
                    "ERR the results of one shard up to the end of the page exceed 256 MB; "
                    "lower LIMIT's offset or count, or use RETURN or NOCONTENT");
    }
    PutLengthPrefixed(&out, fields);
  }
  return out;
}

Result<Answer> MergeAnswers(const Request& request, std::span<const ShardReply> replies,
                            StopCheck& stop) {
  size_t matches = 0;
  std::vector<Hit> hits;
  std::vector<std::string_view> fields;  // By Hit::origin. Only those of the page are decoded.
  for (const ShardReply& reply : replies) {
    std::string_view in = reply.body;
    uint64_t total = 0;
    if (!GetVarint(&in, &total) || total > kShardMatchesMax) return MalformedShardReply();
    matches += total;
    for (uint64_t left = std::min<uint64_t>(total, request.depth()); !in.empty(); --left) {
      Hit& hit = hits.emplace_back();
      if (left == 0 || !DecodeHit(&in, &hit) || !reply.slots.Contains(KeySlot(hit.key)) ||
          !GetLengthPrefixed(&in, &fields.emplace_back()))
        return MalformedShardReply();
      if (!stop.Hold(2 * hit.memory_bytes())) return stop.status();  // The vectors double.
      hit.origin = fields.size() - 1;
    }
    KeepBest(request, request.depth(), &hits);  // A deep page has a million hits of each shard.
  }
  Page page = MakePage(request, std::move(hits), matches);
  Answer answer{.total = page.total, .hits = std::move(page.hits)};
  if (request.no_content) return answer;
  for (Hit& hit : answer.hits) {
    const std::string_view encoded = fields[std::exchange(hit.origin, answer.contents.size())];
    if (!DecodeContent(encoded, &answer.contents.emplace_back())) return MalformedShardReply();
    if (!stop.Hold(BytesOfContent(answer.contents.back()))) return stop.status();
  }
  return answer;
}

Result<Table> MergeTables(const Plan& plan, std::span<const ShardReply> replies, size_t bytes_max,
                          StopCheck& stop) {
  Execution execution(&plan, plan.ranked ? Execution::Role::kWhole : Execution::Role::kMerge,
                      bytes_max, &stop);
  if (!plan.ranked) {
    for (const ShardReply& reply : replies) {
      WorkingMemory decoded(stop);
      if (!decoded.Grow(2 * reply.body.size())) return stop.status();
      const std::optional<Table> part = Decode<Table>(reply.body);
      KIWI_RETURN_IF_ERROR(part && part->total <= kShardMatchesMax ? execution.Merge(*part)
                                                                   : MalformedShardReply());
    }
    return execution.Finish();
  }
  std::vector<Answer> pages;
  for (const Request& search : plan.searches) {
    std::vector<ShardReply> own(replies.begin(), replies.end());
    for (ShardReply& reply : own) {
      const auto bodies = Decode<std::vector<std::string_view>>(reply.body);
      if (!bodies || bodies->size() != plan.searches.size()) return MalformedShardReply();
      reply.body = (*bodies)[pages.size()];
    }
    KIWI_ASSIGN_OR_RETURN(pages.emplace_back(), MergeAnswers(search, own, stop));
  }
  KIWI_RETURN_IF_ERROR(AddRankedRows(plan, pages, execution));
  return execution.Finish();
}

Result<IndexInfo> MergeInfos(std::span<const ShardReply> replies) {
  IndexInfo sum{.scanned_slots = kSlotCount};
  for (const ShardReply& reply : replies) {
    const std::optional<IndexInfo> info = Decode<IndexInfo>(reply.body);
    if (!info) return MalformedShardReply();
    for (const auto counter :
         {&IndexInfo::documents, &IndexInfo::terms, &IndexInfo::records, &IndexInfo::bytes,
          &IndexInfo::segments, &IndexInfo::pending_graphs, &IndexInfo::failures})
      sum.*counter += (*info).*counter;
    sum.scanned_slots = std::min(sum.scanned_slots, info->scanned_slots);
    if (info->last_error.empty()) continue;
    sum.last_error = info->last_error;
    sum.last_error_key = info->last_error_key;
  }
  return sum;
}

}  // namespace kiwi::search
