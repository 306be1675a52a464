// The replies of FT.SEARCH and FT.INFO, in the forms of RediSearch 2.10.
#pragma once

#include <string_view>

#include "net/resp/reply_writer.h"
#include "search/aggregate/execution.h"
#include "search/language/request.h"
#include "search/language/schema.h"
#include "search/node/index.h"
#include "search/node/local_query.h"

namespace kiwi::search {

// `answer` must hold the page.
void ReplyAnswer(const Request& request, const Answer& answer, resp::ReplyWriter& reply);
void ReplyInfo(std::string_view name, const Schema& schema, const IndexInfo& info,
               resp::ReplyWriter& reply);

// These write the final results of FT.AGGREGATE or its cursor, of FT.HYBRID, and of FT.TAGVALS.
void ReplyTable(const Table& table, resp::ReplyWriter& reply);
void ReplyHybrid(const Table& table, double elapsed_ms, resp::ReplyWriter& reply);
void ReplyTagValues(const Table& table, resp::ReplyWriter& reply);

}  // namespace kiwi::search
