#include "search/node/replies.h"

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "base/hash.h"

namespace kiwi::search {
namespace {

using resp::ReplyWriter;

void ReplyStrings(ReplyWriter& reply, std::span<const std::string> strings) {
  reply.Array(strings.size());
  for (const std::string& string : strings) reply.Bulk(string);
}

// Writes the pairs of a map whose size is not known in advance.
class MapReply {
 public:
  explicit MapReply(ReplyWriter* reply)
      : reply_(*reply), pairs_writer_(&pairs_, reply->resp3() ? 3 : 2) {}

  // Returns the writer for the pair's value.
  ReplyWriter& Add(std::string_view name) {
    ++count_;
    pairs_writer_.Simple(name);
    return pairs_writer_;
  }
  void Count(std::string_view name, uint64_t count) {
    Add(name).Integer(static_cast<int64_t>(count));
  }
  void Finish() {
    reply_.Map(count_);
    reply_.buffer().append(pairs_);
  }
  // In RESP2 the flags follow the pairs in the same array. In RESP3 they are one more pair.
  void Finish(std::span<const std::string> flags) {
    if (reply_.resp3()) {
      ReplyStrings(Add("flags"), flags);
      return Finish();
    }
    reply_.Array(2 * count_ + flags.size());
    reply_.buffer().append(pairs_);
    for (const std::string& flag : flags) reply_.Bulk(flag);
  }

 private:
  ReplyWriter& reply_;
  std::string pairs_;
  ReplyWriter pairs_writer_;
  size_t count_ = 0;
};

// Writes the parts of a hit. In RESP3 they are the pairs of a map.
void ReplyHit(const Request& request, const Answer& answer, const Hit& hit, ReplyWriter& reply) {
  const auto name = [&reply](std::string_view text) {
    if (reply.resp3()) reply.Simple(text);
  };
  name("id");
  reply.Bulk(hit.key);
  if (request.with_scores) {
    name("score");
    reply.Double(hit.score);
  }
  if (request.with_sort_keys) {
    name("sortkey");
    const std::optional<std::string> text = SortKeyText(request, hit);
    text ? reply.Bulk(*text) : reply.Null();
  }
  if (request.no_content) return;
  name("extra_attributes");
  const Content& content = answer.contents[hit.origin];
  reply.Map(content.size());
  for (const auto& [field, value] : content) {
    reply.Bulk(field);
    reply.Bulk(value);
  }
}

// Writes the frame of a result in RESP3. `write` must begin the map of an entry, and leave room for
// one more pair.
void ReplyResults(uint64_t total, size_t count, ReplyWriter& reply,
                  FunctionRef<void(size_t)> write) {
  reply.Map(5);
  reply.Simple("attributes");
  reply.Array(0);
  reply.Simple("format");
  reply.Simple("STRING");
  reply.Simple("results");
  reply.Array(count);
  for (size_t i = 0; i < count; ++i) {
    write(i);
    reply.Simple("values");
    reply.Array(0);
  }
  reply.Simple("total_results");
  reply.Integer(static_cast<int64_t>(total));
  reply.Simple("warning");
  reply.Array(0);
}

void ReplyValue(const Value& value, ReplyWriter& reply) {
  if (value.list() == nullptr)
    return value.text() != nullptr ? reply.Bulk(*value.text()) : reply.Null();
  reply.Array(value.list()->size());
  for (const Value& element : *value.list()) ReplyValue(element, reply);
}

// Writes the rows of a final result as maps. The reply is well formed even if the table, which may
// come from another node, is not.
class RowWriter {
 public:
  RowWriter(const Table& table, ReplyWriter* reply)
      : reply_(*reply), rest_(table.rows), count_(std::min(table.count, rest_.size())) {}

  size_t count() const { return count_; }
  void WriteNext() {
    Value row;
    const size_t pairs = row.Decode(&rest_) && row.list() != nullptr ? row.list()->size() / 2 : 0;
    reply_.Map(pairs);
    for (size_t i = 0; i < 2 * pairs; ++i) ReplyValue((*row.list())[i], reply_);
  }
  void WriteAll() {
    for (size_t i = 0; i < count_; ++i) WriteNext();
  }

 private:
  ReplyWriter& reply_;
  std::string_view rest_;
  const size_t count_;
};

void ReplyDefinition(const Schema& schema, ReplyWriter& reply) {
  MapReply map(&reply);
  map.Add("key_type").Bulk(schema.on_json ? "JSON" : "HASH");
  ReplyStrings(map.Add("prefixes"), schema.prefixes);
  if (schema.language != Schema().language) map.Add("default_language").Bulk(schema.language);
  map.Add("default_score").Double(schema.score);
  map.Finish();
}

void ReplyAttribute(const Field& field, ReplyWriter& reply) {
  MapReply map(&reply);
  map.Add("identifier").Bulk(field.identifier);
  map.Add("attribute").Bulk(field.name);
  map.Add("type").Bulk(NameOf(field.type));
  if (field.type == FieldType::kText) map.Add("WEIGHT").Double(field.weight);
  if (field.type == FieldType::kTag)
    map.Add("SEPARATOR").Bulk({&field.separator, field.separator == 0 ? 0U : 1U});
  if (const VectorOptions& vector = field.vector; field.type == FieldType::kVector) {
    map.Add("algorithm").Bulk(vector.hnsw ? "HNSW" : "FLAT");
    map.Add("data_type").Bulk(NameOf(vector.type));
    map.Count("dim", vector.dimensions);
    map.Add("distance_metric").Bulk(NameOf(vector.metric));
    if (vector.hnsw) map.Count("M", vector.m);
    if (vector.hnsw) map.Count("ef_construction", vector.ef_construction);
    // RediSearch 2.10 omits these two, but an import from this cluster needs them.
    if (vector.ef_runtime != VectorOptions().ef_runtime) map.Count("ef_runtime", vector.ef_runtime);
    if (vector.epsilon != VectorOptions().epsilon) map.Add("epsilon").Double(vector.epsilon);
  }
  const std::pair<bool, std::string_view> options[] = {{field.case_sensitive, "CASESENSITIVE"},
                                                       {field.sortable, "SORTABLE"},
                                                       {field.unnormalized, "UNF"},
                                                       {field.no_stem, "NOSTEM"},
                                                       {field.no_index, "NOINDEX"},
                                                       {field.with_suffix_trie, "WITHSUFFIXTRIE"},
                                                       {field.index_empty, "INDEXEMPTY"},
                                                       {field.index_missing, "INDEXMISSING"}};
  std::vector<std::string> flags;
  for (const auto& [set, flag] : options) {
    if (set) flags.emplace_back(flag);
  }
  map.Finish(flags);
}

void ReplyIndexErrors(const IndexInfo& info, ReplyWriter& reply) {
  MapReply map(&reply);
  map.Count("indexing failures", info.failures);
  map.Add("last indexing error").Bulk(info.last_error.empty() ? "N/A" : info.last_error);
  map.Add("last indexing error key").Bulk(info.failures == 0 ? "N/A" : info.last_error_key);
  map.Finish();
}

}  // namespace

void ReplyAnswer(const Request& request, const Answer& answer, ReplyWriter& reply) {
  // A buffer that grows step by step would hold a large page twice.
  constexpr size_t kFramingBytes = 32;
  size_t bytes = 0;
  for (const Hit& hit : answer.hits) bytes += hit.key.size() + 4 * kFramingBytes;
  for (const Content& content : answer.contents) {
    for (const auto& [field, value] : content) bytes += field.size() + value.size() + kFramingBytes;
  }
  if (!reply.discards()) reply.buffer().reserve(reply.buffer().size() + bytes);

  const size_t parts =
      size_t{1} + request.with_scores + request.with_sort_keys + !request.no_content;
  if (!reply.resp3()) {
    reply.Array(1 + answer.hits.size() * parts);
    reply.Integer(static_cast<int64_t>(answer.total));
    for (const Hit& hit : answer.hits) ReplyHit(request, answer, hit, reply);
    return;
  }
  ReplyResults(answer.total, answer.hits.size(), reply, [&](size_t i) {
    reply.Map(parts + 1);
    ReplyHit(request, answer, answer.hits[i], reply);
  });
}

void ReplyTable(const Table& table, ReplyWriter& reply) {
  RowWriter rows(table, &reply);
  if (!reply.resp3()) {
    reply.Array(1 + rows.count());
    reply.Integer(static_cast<int64_t>(table.total));
    return rows.WriteAll();
  }
  ReplyResults(table.total, rows.count(), reply, [&](size_t) {
    reply.Map(2);
    reply.Simple("extra_attributes");
    rows.WriteNext();
  });
}

void ReplyHybrid(const Table& table, double elapsed_ms, ReplyWriter& reply) {
  RowWriter rows(table, &reply);
  reply.Map(4);
  reply.Bulk("total_results");
  reply.Integer(static_cast<int64_t>(table.total));
  reply.Bulk("results");
  reply.Array(rows.count());
  rows.WriteAll();
  reply.Bulk("warnings");
  reply.Array(0);
  reply.Bulk("execution_time");
  reply.Double(elapsed_ms);
}

void ReplyTagValues(const Table& table, ReplyWriter& reply) {
  reply.Set(table.count);
  Value row;
  for (std::string_view in = table.rows; row.Decode(&in);) ReplyValue(row.list()->back(), reply);
}

// Clients read the fields up to cursor_stats by position, so those that mean nothing here are kept,
// with the value 0.
void ReplyInfo(std::string_view name, const Schema& schema, const IndexInfo& info,
               ReplyWriter& reply) {
  MapReply map(&reply);
  map.Add("index_name").Bulk(name);
  map.Add("index_options").Array(0);
  ReplyDefinition(schema, map.Add("index_definition"));
  ReplyWriter& attributes = map.Add("attributes");
  attributes.Array(schema.fields.size());
  for (const Field& field : schema.fields) ReplyAttribute(field, attributes);
  map.Count("num_docs", info.documents);
  map.Count("max_doc_id", info.documents);
  map.Count("num_terms", info.terms);
  map.Count("num_records", info.records);
  for (const std::string_view unused :
       {"inverted_sz_mb", "vector_index_sz_mb", "total_inverted_index_blocks",
        "offset_vectors_sz_mb", "doc_table_size_mb", "sortable_values_size_mb", "key_table_size_mb",
        "records_per_doc_avg", "bytes_per_record_avg", "offsets_per_term_avg",
        "offset_bits_per_record_avg"}) {
    map.Add(unused).Double(0);
  }
  map.Count("hash_indexing_failures", info.failures);
  map.Count("indexing", info.building() ? 1 : 0);
  map.Add("percent_indexed").Double(static_cast<double>(info.scanned_slots) / kSlotCount);
  map.Add("gc_stats").Map(0);
  map.Add("cursor_stats").Map(0);
  if (schema.stopwords) ReplyStrings(map.Add("stopwords_list"), *schema.stopwords);
  ReplyIndexErrors(info, map.Add("Index Errors"));
  map.Add("total_index_memory_sz_mb").Double(static_cast<double>(info.bytes) / (1 << 20));
  map.Count("segments", info.segments);
  map.Count("pending_graphs", info.pending_graphs);
  map.Finish();
}

}  // namespace kiwi::search
