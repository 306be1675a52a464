// The status page: static files from the folder `page`, and Chart.js, which the build embeds in the
// program. The page runs in the browser, and takes all its figures from the metrics.
#pragma once

#include <functional>
#include <vector>

#include "metrics/http_endpoint.h"

namespace kiwi::metrics {

// Returns the route of "/", one for each file that the page loads, and one at which it polls `scrape`.
std::vector<HttpEndpoint::Route> StatusPageRoutes(std::function<HttpAnswer()> scrape);

}  // namespace kiwi::metrics
