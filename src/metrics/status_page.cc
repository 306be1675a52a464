#include "metrics/status_page.h"

#include <string>
#include <string_view>
#include <utility>

namespace kiwi::metrics {
namespace {

using std::string_view_literals::operator""sv;

struct PageFile {
  std::string_view name;
  std::string_view content;
};

constexpr PageFile kPageFiles[] = {
#include <status_page_files.inc>
};

std::string ContentTypeOf(std::string_view name) {
  if (name.ends_with(".svg")) return "image/svg+xml";
  if (name.ends_with(".css")) return "text/css; charset=utf-8";
  if (name.ends_with(".js")) return "text/javascript; charset=utf-8";
  return "text/html; charset=utf-8";
}

}  // namespace

std::vector<HttpEndpoint::Route> StatusPageRoutes(std::function<HttpAnswer()> scrape) {
  constexpr auto kBrowsers = HttpEndpoint::Audience::kBrowsers;
  std::vector<HttpEndpoint::Route> routes = {{"/page/metrics", std::move(scrape), kBrowsers}};
  for (const PageFile& file : kPageFiles) {
    const auto answer = [file] {
      return HttpAnswer{.content_type = ContentTypeOf(file.name),
                        .body = std::string(file.content)};
    };
    std::string path = file.name == "index.html" ? "/" : "/page/" + std::string(file.name);
    routes.push_back({std::move(path), answer, kBrowsers});
  }
  return routes;
}

}  // namespace kiwi::metrics
