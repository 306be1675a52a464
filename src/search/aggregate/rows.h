// Makes the first rows of an aggregation, and adds them to its execution.
#pragma once

#include <span>

#include "base/status.h"
#include "search/aggregate/execution.h"
#include "search/aggregate/plan.h"
#include "search/index/content.h"
#include "search/index/evaluate.h"
#include "search/index/stop_check.h"

namespace kiwi::search {

// For a plan that is not ranked.
Status AddMatchedRows(const Plan& plan, const MatchedSegment& matched, Execution& execution,
                      StopCheck& stop);
// For a ranked plan. `pages` has the answer to each of its searches.
Status AddRankedRows(const Plan& plan, std::span<const Answer> pages, Execution& execution);

}  // namespace kiwi::search
