#include "metrics/otlp_client.h"

#include <curl/curl.h>
#include <unistd.h>

#include <algorithm>
#include <cctype>
#include <sstream>

namespace kiwi::metrics {
namespace {

constexpr long kOtlpTimeoutMs = 10'000;
constexpr int kOtlpPollMs = 50;
constexpr size_t kOtlpAnswerBytesMax = 16 << 10;

// Returns a part of the URL, or an empty string if it has none.
std::string UrlPart(CURLU* url, CURLUPart part) {
  char* text = nullptr;
  if (curl_url_get(url, part, &text, 0) != CURLUE_OK) return {};
  std::string copy(text);
  curl_free(text);
  return copy;
}

// Removes the blanks around `text`, and decodes %20 and the like.
std::string DecodeHeaderPart(std::string text) {
  text.erase(0, text.find_first_not_of(' '));
  text.erase(text.find_last_not_of(' ') + 1);
  int size = 0;
  char* const decoded = curl_easy_unescape(nullptr, text.c_str(), 0, &size);
  text = decoded == nullptr ? "" : std::string(decoded, static_cast<size_t>(size));
  curl_free(decoded);
  return text;
}

bool IsHeader(std::string_view name, std::string_view value) {
  const auto in_name = [](unsigned char c) { return std::isalnum(c) != 0 || c == '-' || c == '_'; };
  const auto in_value = [](unsigned char c) { return std::iscntrl(c) == 0; };
  return !name.empty() && !value.empty() && std::ranges::all_of(name, in_name) &&
         std::ranges::all_of(value, in_value);
}

// Returning less than was given makes libcurl end the request.
size_t KeepAnswer(char* bytes, size_t /*unit*/, size_t size, void* body) {
  std::string& kept = *static_cast<std::string*>(body);
  if (kept.size() + size > kOtlpAnswerBytesMax) return 0;
  kept.append(bytes, size);
  return size;
}

}  // namespace

struct OtlpClient::Handles {
  Handles() = default;
  Handles(const Handles&) = delete;
  Handles& operator=(const Handles&) = delete;
  ~Handles() {
    curl_easy_cleanup(easy);
    curl_multi_cleanup(multi);
    curl_slist_free_all(headers);
    curl_url_cleanup(url);
  }

  CURL* const easy = curl_easy_init();
  CURLM* const multi = curl_multi_init();
  CURLU* const url = curl_url();
  curl_slist* headers = nullptr;
};

OtlpClient::OtlpClient() : curl_(std::make_unique<Handles>()) {}
OtlpClient::~OtlpClient() = default;

Result<std::unique_ptr<OtlpClient>> OtlpClient::Create(const OtlpTarget& target) {
  std::unique_ptr<OtlpClient> client(new OtlpClient);
  CURL* const easy = client->curl_->easy;
  if (easy == nullptr || client->curl_->multi == nullptr) {
    return Status(StatusCode::kUnavailable, "cannot initialise libcurl for tracing.endpoint");
  }
  KIWI_RETURN_IF_ERROR(client->SetUrl(target.url));
  KIWI_RETURN_IF_ERROR(client->SetHeaders(target.headers));
  if (!target.ca_cert_file.empty()) {
    if (access(target.ca_cert_file.c_str(), R_OK) != 0) {
      return Status(StatusCode::kConfig, "cannot read tracing.ca-cert-file " + target.ca_cert_file);
    }
    curl_easy_setopt(easy, CURLOPT_CAINFO, target.ca_cert_file.c_str());
    curl_easy_setopt(easy, CURLOPT_CAPATH, static_cast<const char*>(nullptr));
  }
  curl_easy_setopt(easy, CURLOPT_PROXY, "");
  curl_easy_setopt(easy, CURLOPT_USERAGENT, "kiwi");
  curl_easy_setopt(easy, CURLOPT_NOSIGNAL, 1L);
  curl_easy_setopt(easy, CURLOPT_TIMEOUT_MS, kOtlpTimeoutMs);
  curl_easy_setopt(easy, CURLOPT_QUICK_EXIT, 1L);  // Giving up does not wait for a name server.
  curl_easy_setopt(easy, CURLOPT_WRITEFUNCTION, KeepAnswer);
  return client;
}

Status OtlpClient::SetUrl(const std::string& url) {
  const bool parsed = curl_url_set(curl_->url, CURLUPART_URL, url.c_str(), 0) == CURLUE_OK;
  const std::string scheme = UrlPart(curl_->url, CURLUPART_SCHEME);
  if (!parsed || (scheme != "http" && scheme != "https")) {
    return {StatusCode::kConfig,
            "tracing.endpoint must be a URL such as http://127.0.0.1:4318 or https://…"};
  }
  if (!UrlPart(curl_->url, CURLUPART_PASSWORD).empty() ||
      !UrlPart(curl_->url, CURLUPART_USER).empty()) {
    return {StatusCode::kConfig,
            "tracing.endpoint is not kept secret: put the credentials into tracing.headers"};
  }
  if (UrlPart(curl_->url, CURLUPART_PATH) == "/") {
    curl_url_set(curl_->url, CURLUPART_PATH, "/v1/traces", 0);
  }
  curl_easy_setopt(curl_->easy, CURLOPT_URL, UrlPart(curl_->url, CURLUPART_URL).c_str());
  return {};
}

Status OtlpClient::SetHeaders(std::string_view headers) {
  const auto add = [this](const std::string& line) {
    curl_->headers = curl_slist_append(curl_->headers, line.c_str());
  };
  add("Content-Type: application/json");
  add("Expect:");  // This keeps libcurl from waiting for "100 Continue".
  std::istringstream list{std::string(headers)};
  for (std::string item; std::getline(list, item, ',');) {
    const size_t equals = item.find('=');
    std::string name = DecodeHeaderPart(item.substr(0, equals));
    const std::string value = DecodeHeaderPart(item.substr(equals + 1));
    if (equals == std::string::npos || !IsHeader(name, value)) {
      return {StatusCode::kConfig, "tracing.headers must have the form name=value,name=value"};
    }
    add(name.append(": ").append(value));
  }
  curl_easy_setopt(curl_->easy, CURLOPT_HTTPHEADER, curl_->headers);
  return {};
}

OtlpAnswer OtlpClient::Post(std::string_view json, FunctionRef<bool()> cancelled) {
  OtlpAnswer answer;
  curl_easy_setopt(curl_->easy, CURLOPT_POSTFIELDSIZE, static_cast<long>(json.size()));
  curl_easy_setopt(curl_->easy, CURLOPT_POSTFIELDS, json.data());
  curl_easy_setopt(curl_->easy, CURLOPT_WRITEDATA, &answer.body);
  curl_multi_add_handle(curl_->multi, curl_->easy);
  int running = 0;
  while (curl_multi_perform(curl_->multi, &running) == CURLM_OK && running > 0 && !cancelled()) {
    curl_multi_poll(curl_->multi, nullptr, 0, kOtlpPollMs, nullptr);
  }
  int left = 0;
  const CURLMsg* const done = curl_multi_info_read(curl_->multi, &left);
  const CURLcode result = done != nullptr ? done->data.result : CURLE_OPERATION_TIMEDOUT;
  if (result != CURLE_OK) answer.error = curl_easy_strerror(result);
  curl_easy_getinfo(curl_->easy, CURLINFO_RESPONSE_CODE, &answer.status);
  curl_multi_remove_handle(curl_->multi, curl_->easy);
  return answer;
}

}  // namespace kiwi::metrics
