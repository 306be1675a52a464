#include "search/import/index_copier.h"

#include <gtest/gtest.h>

#include <nlohmann/json.hpp>
#include <string>
#include <string_view>
#include <vector>

#include "search/language/schema.h"

namespace kiwi::search {
namespace {

client::Value ReplyOfJson(const nlohmann::json& json) {
  client::Value value{.list = json.is_array()};
  if (!value.list) value.text = json.is_string() ? json.get<std::string>() : json.dump();
  for (size_t i = 0; value.list && i < json.size(); ++i)
    value.items.push_back(ReplyOfJson(json[i]));
  return value;
}

// Copies an index with this reply to FT.INFO. Returns its definition in Kiwi, or the report.
std::vector<std::string> CopyOfInfo(std::string_view info) {
  std::vector<std::string> result;
  IndexCopier copier(
      [&](const auto& command) {
        return ReplyOfJson(nlohmann::json::parse(command[0] == "FT._LIST" ? R"(["i"])" : info));
      },
      [&](const auto& command) {
        if (command[0] == "FT.CREATE") result.assign(command.begin() + 2, command.end());
        return client::Value();
      },
      [&](const std::string& /*what*/, const std::string& why) { result = {why}; });
  EXPECT_TRUE(copier.Read().ok() && copier.Copy().ok());
  return result;
}

std::vector<std::string> CanonicalDefinition(const std::vector<std::string_view>& args) {
  return PrintSchema(*ParseSchema(args).value());
}

TEST(IndexCopier, ReadsRediSearch) {
  EXPECT_EQ(CopyOfInfo(R"(["index_name", "i", "index_options", [], "index_definition",
      ["key_type", "JSON", "prefixes", ["a:", "b:"], "default_language", "german",
       "language_field", "__language", "default_score", "0.5", "indexes_all", "false"],
      "attributes", [
        ["identifier", "$.t", "attribute", "type", "type", "TAG", "SEPARATOR", "", "CASESENSITIVE",
         "SORTABLE", "UNF"],
        ["identifier", "$.x", "attribute", "SORTABLE", "type", "TEXT", "WEIGHT", "2", "NOSTEM"],
        ["identifier", "$.v", "attribute", "v", "type", "VECTOR", "algorithm", "HNSW", "data_type",
         "FLOAT32", "dim", 3, "distance_metric", "IP", "M", 8, "ef_construction", 50,
         "INDEXMISSING"]],
      "num_docs", 0, "stopwords_list", []])"),
            CanonicalDefinition({"ON",        "JSON",
                                 "PREFIX",    "2",
                                 "a:",        "b:",
                                 "LANGUAGE",  "german",
                                 "SCORE",     "0.5",
                                 "STOPWORDS", "0",
                                 "SCHEMA",    "$.t",
                                 "AS",        "type",
                                 "TAG",       "CASESENSITIVE",
                                 "SORTABLE",  "UNF",
                                 "$.x",       "AS",
                                 "SORTABLE",  "TEXT",
                                 "WEIGHT",    "2",
                                 "NOSTEM",    "$.v",
                                 "AS",        "v",
                                 "VECTOR",    "HNSW",
                                 "10",        "TYPE",
                                 "FLOAT32",   "DIM",
                                 "3",         "DISTANCE_METRIC",
                                 "IP",        "M",
                                 "8",         "EF_CONSTRUCTION",
                                 "50",        "INDEXMISSING"}));
}

TEST(IndexCopier, ReadsValkeySearch) {
  EXPECT_EQ(CopyOfInfo(R"(["index_name", "i", "index_definition",
      ["key_type", "HASH", "prefixes", [""], "default_score", "1"], "attributes", [
        ["identifier", "t", "attribute", "t", "type", "TAG", "SEPARATOR", ";", "CASESENSITIVE", "0",
         "size", "4"],
        ["identifier", "v", "attribute", "v", "type", "VECTOR", "index",
         ["capacity", 10240, "dimensions", 3, "distance_metric", "L2", "size", "4", "data_type",
          "FLOAT32", "algorithm", ["name", "FLAT", "block_size", 1024]]]]])"),
            CanonicalDefinition({"SCHEMA", "t", "TAG", "SEPARATOR", ";", "v", "VECTOR", "FLAT", "6",
                                 "TYPE", "FLOAT32", "DIM", "3", "DISTANCE_METRIC", "L2"}));
}

TEST(IndexCopier, ReportsOptionsByName) {
  const auto reports = [](std::string_view info, std::string_view option) {
    const std::vector<std::string> result = CopyOfInfo(info);
    return result.size() == 1 && result[0].find(option) != std::string::npos;
  };
  EXPECT_TRUE(reports(R"(["index_definition", ["key_type", "HASH", "filter", "@a>1"],
      "attributes", [["identifier", "a", "type", "NUMERIC"]]])",
                      "FILTER"));
  EXPECT_TRUE(reports(R"(["index_definition", ["key_type", "HASH"],
      "attributes", [["identifier", "a", "type", "TEXT", "NOVELTY"]]])",
                      "NOVELTY"));
}

TEST(IndexCopier, LeavesOtherReplicatedCommandsToTheImport) {
  EXPECT_TRUE(ChangesDefinition("FT._CREATEIFNX"));
  EXPECT_TRUE(ChangesDefinition("_FT._DROPINDEXIFX"));
  EXPECT_FALSE(ChangesDefinition("FT._ALIASADDIFNX"));
  EXPECT_FALSE(ChangesDefinition(""));
}

}  // namespace
}  // namespace kiwi::search
