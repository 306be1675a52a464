// The status page: static files from the folder `page`, and Chart.js, which the build embeds in the
// program. The page runs in the browser, and takes all its figures from /metrics.
#pragma once

#include <vector>

#include "metrics/http_endpoint.h"

namespace kiwi::metrics {

// Returns the route of "/", and one for each file that the page loads.
std::vector<HttpEndpoint::Route> StatusPageRoutes();

}  // namespace kiwi::metrics
