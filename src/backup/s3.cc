// This file signs its requests itself. CURLOPT_AWS_SIGV4 leaves most of the canonical request to
// its caller in libcurl 7.88, and in 8.14 signs a plus sign, which continuation tokens have, as a
// space.
//
// Replies are judged by S3's error code, because a proxy in front of the store sends the same HTTP
// statuses with other meanings. For that reason there is no HEAD request, whose reply has no code.
#include "backup/s3.h"

#include <curl/curl.h>
#include <expat.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/sha.h>
#include <spdlog/fmt/chrono.h>
#include <spdlog/fmt/fmt.h>
#include <spdlog/fmt/ranges.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cstdlib>
#include <ctime>
#include <map>
#include <memory>
#include <numeric>
#include <set>
#include <sstream>
#include <utility>

#include "backup/target.h"
#include "base/clock.h"
#include "base/function_ref.h"
#include "base/mutex.h"
#include "base/numbers.h"
#include "base/random.h"
#include "base/runtime/runtime.h"
#include "base/text.h"
#include "base/text_file.h"
#include "config/file.h"

namespace kiwi::backup::s3 {
namespace {

using TextMap = std::map<std::string, std::string>;

// --- settings ---

struct AccessKey {
  std::string id;
  std::string secret;
  std::string session_token;
};

// A role whose temporary keys the Security Token Service (STS) issues for an OpenID Connect token.
struct WebIdentity {
  std::string token_file;
  std::string role_arn;
  std::string session_name;
  std::string sts_endpoint;
};

struct Settings {
  AccessKey key;
  std::optional<WebIdentity> identity = {};  // If set, `key` must come from STS.
  std::string region;
  std::string endpoint;  // Empty for AWS.
  std::string ca_bundle;
};

std::string AwsHost(std::string_view service, const std::string& region) {
  return fmt::format("{}.{}.amazonaws.com{}", service, region,
                     region.starts_with("cn-") ? ".cn" : "");
}

std::string Variable(const char* name, const std::string& fallback = "") {
  const char* const value = std::getenv(name);
  return value != nullptr && *value != '\0' ? value : fallback;
}

// Adds the entries of one section of an AWS file to `entries`. As in the AWS tools, a file that
// cannot be opened has none.
Status ReadSection(const std::string& path, const std::string& section, TextMap* entries) {
  if (access(path.c_str(), R_OK) != 0) return {};
  KIWI_ASSIGN_OR_RETURN(const std::string text, config::ReadConfigFile(path));
  bool inside = false;
  for (std::string_view rest = text; !rest.empty();) {
    const std::string_view line = TrimSpaces(TakeLine(&rest));
    if (line.starts_with('[')) inside = line.starts_with("[" + section + "]");
    if (const size_t equals = line.find('='); inside && equals != std::string::npos)
      (*entries)[AsciiLower(TrimSpaces(line.substr(0, equals)))] =
          TrimSpaces(line.substr(equals + 1));
  }
  return {};
}

Result<Settings> ReadSettings() {
  const std::string folder = Variable("HOME") + "/.aws/";
  const std::string profile = Variable("AWS_PROFILE", "default");
  const std::string credentials = Variable("AWS_SHARED_CREDENTIALS_FILE", folder + "credentials");
  TextMap stored;
  KIWI_RETURN_IF_ERROR(ReadSection(Variable("AWS_CONFIG_FILE", folder + "config"),
                                   profile == "default" ? profile : "profile " + profile, &stored));
  KIWI_RETURN_IF_ERROR(ReadSection(credentials, profile, &stored));
  stored.emplace("region", "us-east-1");
  stored.emplace("role_session_name", "kiwi");

  const bool from_files = Variable("AWS_ACCESS_KEY_ID").empty();
  const auto credential = [&](const std::string& name) {
    return from_files ? stored[name] : std::string(TrimSpaces(Variable(AsciiUpper(name).c_str())));
  };
  const std::string endpoint = Variable("AWS_ENDPOINT_URL", stored["endpoint_url"]);
  Settings settings = {
      .key = {.id = credential("aws_access_key_id"),
              .secret = credential("aws_secret_access_key"),
              .session_token = credential("aws_session_token")},
      .region = Variable("AWS_REGION", Variable("AWS_DEFAULT_REGION", stored["region"])),
      .endpoint = Variable("AWS_ENDPOINT_URL_S3", endpoint),
      .ca_bundle = Variable("AWS_CA_BUNDLE", stored["ca_bundle"])};
  while (settings.endpoint.ends_with('/')) settings.endpoint.pop_back();

  // As in the AWS tools, a web identity ranks below keys in variables, and above keys in files.
  const std::string token_file =
      Variable("AWS_WEB_IDENTITY_TOKEN_FILE", stored["web_identity_token_file"]);
  if (from_files && !token_file.empty()) {
    settings.identity = WebIdentity{
        .token_file = token_file,
        .role_arn = Variable("AWS_ROLE_ARN", stored["role_arn"]),
        .session_name = Variable("AWS_ROLE_SESSION_NAME", stored["role_session_name"]),
        .sts_endpoint =
            Variable("AWS_ENDPOINT_URL_STS",
                     endpoint.empty() ? "https://" + AwsHost("sts", settings.region) : endpoint)};
    return settings;
  }
  if (!settings.key.id.empty() && !settings.key.secret.empty()) return settings;
  return Status(
      StatusCode::kNetwork,
      fmt::format("no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or "
                  "AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN, or add the profile {} to {}",
                  profile, credentials));
}

// --- encodings ---

std::string PercentEncoded(const std::string& text) {
  const std::unique_ptr<char, decltype(&curl_free)> encoded(
      curl_easy_escape(nullptr, text.c_str(), static_cast<int>(text.size())), curl_free);
  return encoded ? encoded.get() : "";
}

// Returns no bytes if OpenSSL lacks the algorithm, as it lacks MD5 in FIPS mode.
std::vector<unsigned char> Digest(std::string_view bytes, const EVP_MD* algorithm) {
  std::vector<unsigned char> digest(EVP_MAX_MD_SIZE);
  unsigned size = 0;
  if (EVP_Digest(bytes.data(), bytes.size(), digest.data(), &size, algorithm, nullptr) != 1)
    size = 0;
  digest.resize(size);
  return digest;
}

std::string Hex(const std::vector<unsigned char>& bytes) {
  return fmt::format("{:02x}", fmt::join(bytes, ""));
}

std::string Sha256Hex(std::string_view bytes) { return Hex(Digest(bytes, EVP_sha256())); }

std::vector<unsigned char> HmacSha256(const std::vector<unsigned char>& key,
                                      std::string_view text) {
  std::vector<unsigned char> mac(SHA256_DIGEST_LENGTH);
  HMAC(EVP_sha256(), key.data(), static_cast<int>(key.size()),
       reinterpret_cast<const unsigned char*>(text.data()), text.size(), mac.data(), nullptr);
  return mac;
}

std::string Md5Base64(std::string_view bytes) {
  const std::vector<unsigned char> digest = Digest(bytes, EVP_md5());
  std::array<unsigned char, 32> text{};
  const int size = EVP_EncodeBlock(text.data(), digest.data(), static_cast<int>(digest.size()));
  return {text.begin(), text.begin() + size};
}

// The elements of an XML document, each with its path, such as "/Error/Code". A malformed document
// has no elements.
class Xml {
 public:
  explicit Xml(std::string_view document) {
    const std::unique_ptr<XML_ParserStruct, decltype(&XML_ParserFree)> parser(
        XML_ParserCreate(nullptr), XML_ParserFree);
    XML_SetUserData(parser.get(), this);
    XML_SetElementHandler(parser.get(), OnStart, OnEnd);
    XML_SetCharacterDataHandler(parser.get(), OnText);
    // A slow reply begins with white space, which keeps the connection alive.
    const std::string_view text = TrimSpaces(document);
    if (XML_Parse(parser.get(), text.data(), static_cast<int>(text.size()), 1) != XML_STATUS_OK)
      elements_.clear();
  }

  std::vector<std::string> All(const std::string& path) const {
    std::vector<std::string> texts;
    for (auto [at, end] = elements_.equal_range(path); at != end; ++at) texts.push_back(at->second);
    return texts;
  }
  std::string Text(const std::string& path) const {
    return Has(path) ? elements_.find(path)->second : "";
  }
  bool Has(const std::string& path) const { return elements_.contains(path); }

 private:
  static void OnStart(void* self, const char* name, const char** /*attributes*/) {
    Xml& xml = *static_cast<Xml*>(self);
    xml.path_.append("/").append(name);
    xml.text_.clear();
  }
  static void OnText(void* self, const char* text, int size) {
    static_cast<Xml*>(self)->text_.append(text, static_cast<size_t>(size));
  }
  static void OnEnd(void* self, const char* /*name*/) {
    Xml& xml = *static_cast<Xml*>(self);
    xml.elements_.emplace(xml.path_, std::exchange(xml.text_, {}));
    xml.path_.erase(xml.path_.rfind('/'));
  }

  std::multimap<std::string, std::string> elements_;
  std::string path_;
  std::string text_;
};

// --- requests ---

constexpr long kConnectTimeoutS = 10;
constexpr int64_t kStallTimeoutS = 30;
constexpr uint64_t kAttemptsDefault = 8;
constexpr int kStallsMax = 2;
// Identifies the request that has written an object.
constexpr char kWriteIdHeader[] = "x-amz-meta-kiwi-write";

struct ObjectName {
  std::string bucket;
  std::string key;           // Without leading, trailing or repeated slashes.
  std::string encoded_path;  // "/" and the key, or empty for the bucket itself.
};

Result<ObjectName> ParseUrl(const std::string& url) {
  ObjectName name;
  std::istringstream parts(url.substr(kScheme.size()));
  std::getline(parts, name.bucket, '/');
  if (name.bucket.empty() || PercentEncoded(name.bucket) != name.bucket)
    return Status(StatusCode::kInvalidArgument, "expected a URL such as s3://bucket/prefix");
  for (std::string part; std::getline(parts, part, '/');) {
    if (part.empty()) continue;
    name.key += (name.key.empty() ? "" : "/") + part;
    name.encoded_path += "/" + PercentEncoded(part);
  }
  return name;
}

struct Request {
  std::string method;
  std::string url;
  TextMap query = {};
  TextMap headers = {};  // Names are in lower case.
  std::string_view body;
  std::string_view server = "the object store";  // For messages.
};

struct Response {
  CURLcode transfer = CURLE_OK;
  long status = 0;
  TextMap headers;  // Names are in lower case.
  std::string body;
  std::string code;     // S3's name for the error, such as NoSuchKey.
  std::string failure;  // Empty after a success.

  // The second code means that the system has no CA certificates.
  bool Untrusted() const {
    return transfer == CURLE_PEER_FAILED_VERIFICATION || transfer == CURLE_SSL_CACERT_BADFILE;
  }
  bool Transient() const {
    if (transfer != CURLE_OK)
      return !Untrusted() && transfer != CURLE_URL_MALFORMAT &&
             transfer != CURLE_UNSUPPORTED_PROTOCOL;
    constexpr std::array<std::string_view, 7> kCodes = {"BadDigest",
                                                        "InternalError",
                                                        "SlowDown",
                                                        "RequestTimeout",
                                                        "ExpiredToken",
                                                        "IDPCommunicationError",
                                                        "XAmzContentSHA256Mismatch"};
    // Some proxies answer 404 while the store behind them restarts.
    return (status >= 500 && status != 501) || status == 408 || status == 429 ||
           (status == 404 && code.empty()) || std::ranges::count(kCodes, code) != 0;
  }
  bool Missing() const { return code == "NoSuchKey"; }
  std::string Header(const std::string& name) const {
    const auto found = headers.find(name);
    return found != headers.end() ? found->second : "";
  }
  // Drops the quotes. Ceph compares If-Match with the bare tag, and other stores accept both forms.
  std::string Etag() const {
    std::string etag = Header("etag");
    std::erase(etag, '"');
    return etag;
  }
  // Returns true if the bucket is gone, or the object has moved to an offline storage class. Other
  // refusals, such as that of a wrong key or region, say nothing about the stored data.
  bool Irretrievable() const { return code == "NoSuchBucket" || code == "InvalidObjectState"; }
  Status ToStatus(const std::string& url) const {
    if (failure.empty()) return {};
    return {Irretrievable() ? StatusCode::kFailedPrecondition : StatusCode::kNetwork,
            url + ": " + failure};
  }
};

std::string HttpUrl(const Settings& settings, const ObjectName& name, const TextMap& query) {
  const std::string aws = AwsHost("s3", settings.region);
  std::string url;
  // AWS's certificates do not cover the host names of buckets that contain a dot.
  if (settings.endpoint.empty() && name.bucket.find('.') == std::string::npos) {
    url = "https://" + name.bucket + "." + aws + (name.key.empty() ? "/" : "");
  } else {
    url = (settings.endpoint.empty() ? "https://" + aws : settings.endpoint) + "/" + name.bucket;
  }
  url += name.encoded_path;
  char separator = '?';
  for (const auto& [parameter, value] : query)
    url += std::exchange(separator, '&') + parameter + "=" + PercentEncoded(value);
  return url;
}

// Adds the headers of Signature Version 4, which covers all of `headers`. `url` is a result of
// HttpUrl, so its path and its query are canonical.
void Sign(std::string_view method, std::string_view url, const Settings& settings,
          TextMap& headers) {
  if (const size_t scheme = url.find("://"); scheme != std::string_view::npos)
    url.remove_prefix(scheme + 3);
  const size_t path = url.find('/');
  const size_t query = std::min(url.find('?', path), url.size());
  const std::string now = fmt::format("{:%Y%m%dT%H%M%SZ}", fmt::gmtime(std::time(nullptr)));
  headers["host"] = url.substr(0, path);
  headers["x-amz-date"] = now;

  std::string lines;
  std::string names;
  for (const auto& [name, value] : headers) {
    lines += fmt::format("{}:{}\n", name, value);
    names += (names.empty() ? "" : ";") + name;
  }
  const std::string canonical = fmt::format(
      "{}\n{}\n{}\n{}\n{}\n{}", method, url.substr(path, query - path),
      url.substr(std::min(query + 1, url.size())), lines, names, headers["x-amz-content-sha256"]);

  const std::vector<std::string> parts = {now.substr(0, 8), settings.region, "s3", "aws4_request"};
  const std::string scope = fmt::to_string(fmt::join(parts, "/"));
  const std::string secret = "AWS4" + settings.key.secret;
  std::vector<unsigned char> key(secret.begin(), secret.end());
  for (const std::string& part : parts) key = HmacSha256(key, part);
  const std::string text =
      fmt::format("AWS4-HMAC-SHA256\n{}\n{}\n{}", now, scope, Sha256Hex(canonical));
  headers["authorization"] =
      fmt::format("AWS4-HMAC-SHA256 Credential={}/{}, SignedHeaders={}, Signature={}",
                  settings.key.id, scope, names, Hex(HmacSha256(key, text)));
}

using HeaderList = std::unique_ptr<curl_slist, decltype(&curl_slist_free_all)>;

HeaderList HeadersOf(const Request& request, std::string_view url, const Settings& settings) {
  TextMap headers = request.headers;
  headers["x-amz-content-sha256"] = Sha256Hex(request.body);
  headers["x-amz-security-token"] = settings.key.session_token;
  if (request.method == "PUT") headers["content-md5"] = Md5Base64(request.body);
  if (request.method.starts_with('P')) headers["content-type"] = "application/octet-stream";
  std::erase_if(headers, [](const auto& header) { return header.second.empty(); });
  Sign(request.method, url, settings, headers);
  curl_slist* list = nullptr;
  for (const auto& [name, value] : headers)
    list = curl_slist_append(list, (name + ": " + value).c_str());
  return {list, curl_slist_free_all};
}

size_t OnBody(char* bytes, size_t /*unit*/, size_t size, void* response) {
  static_cast<Response*>(response)->body.append(bytes, size);
  return size;
}

size_t OnHeader(char* bytes, size_t /*unit*/, size_t size, void* response) {
  const std::string_view line(bytes, size);
  if (const size_t colon = line.find(':'); colon != std::string_view::npos) {
    static_cast<Response*>(response)->headers[AsciiLower(line.substr(0, colon))] =
        TrimSpaces(line.substr(colon + 1));
  }
  return size;
}

// Aborts a transfer in which no byte moves for kStallTimeoutS. libcurl's own limit is at least one
// byte per second, but S3 sends only an occasional blank while it completes an upload.
struct StallWatch {
  curl_off_t bytes = 0;
  int64_t moved_ns = SystemClock().MonotonicNs();

  static int OnProgress(void* self, curl_off_t /*to_receive*/, curl_off_t received,
                        curl_off_t /*to_send*/, curl_off_t sent) {
    StallWatch& watch = *static_cast<StallWatch*>(self);
    const int64_t now_ns = SystemClock().MonotonicNs();
    if (std::exchange(watch.bytes, received + sent) != received + sent) watch.moved_ns = now_ns;
    return now_ns - watch.moved_ns > kStallTimeoutS * 1'000'000'000 ? 1 : 0;
  }
};

void SetConnectionOptions(CURL* curl, const Settings& settings) {
  if (!settings.ca_bundle.empty()) {
    curl_easy_setopt(curl, CURLOPT_CAINFO, settings.ca_bundle.c_str());
    curl_easy_setopt(curl, CURLOPT_CAPATH, static_cast<const char*>(nullptr));
  }
  curl_easy_setopt(curl, CURLOPT_PROTOCOLS_STR, "http,https");
  curl_easy_setopt(curl, CURLOPT_DEFAULT_PROTOCOL, "https");
  curl_easy_setopt(curl, CURLOPT_HTTP_VERSION, static_cast<long>(CURL_HTTP_VERSION_1_1));
  curl_easy_setopt(curl, CURLOPT_PATH_AS_IS, 1L);
  curl_easy_setopt(curl, CURLOPT_USERAGENT, "kiwi");
  curl_easy_setopt(curl, CURLOPT_NOSIGNAL, 1L);
  curl_easy_setopt(curl, CURLOPT_CONNECTTIMEOUT, kConnectTimeoutS);
}

// Fills in `code` and `failure` from the reply of the server.
void ReadFailure(const Request& request, Response* response) {
  const bool accepted = response->status / 100 == 2;
  // The completion of an upload can fail after the server has sent the status 200.
  if (accepted && request.method != "POST") return;
  const Xml xml(response->body);
  // STS wraps its errors.
  const std::string error = xml.Has("/ErrorResponse") ? "/ErrorResponse/Error" : "/Error";
  if (accepted && !xml.Has(error)) return;
  constexpr size_t kMessageBytesMax = 300;
  response->code = xml.Text(error + "/Code");
  response->failure = fmt::format("{} answers HTTP {}", request.server, response->status);
  if (!response->code.empty()) {
    response->failure +=
        " " + Printable(response->code + ": " + xml.Text(error + "/Message"), kMessageBytesMax);
  }
  const std::string& region = response->headers["x-amz-bucket-region"];
  if ((response->status == 401 || response->status == 403) && !response->Irretrievable()) {
    response->failure += " (check the credentials and their permissions)";
  } else if (!region.empty() && (response->status == 301 || response->status == 400)) {
    response->failure += " (the bucket needs AWS_REGION=" + region + ")";
  }
}

// Sends the method and the body of `request` to an HTTP URL. `headers` may be null.
Result<Response> Exchange(const Request& request, const std::string& url, curl_slist* headers,
                          const Settings& settings) {
  // Each thread keeps its handle, and with it the connection.
  thread_local const std::unique_ptr<CURL, decltype(&curl_easy_cleanup)> handle(curl_easy_init(),
                                                                                curl_easy_cleanup);
  CURL* const curl = handle.get();
  if (curl == nullptr) return Status(StatusCode::kNetwork, "cannot initialise libcurl");
  Response response;
  StallWatch watch;
  std::array<char, CURL_ERROR_SIZE> error{};
  SetConnectionOptions(curl, settings);
  curl_easy_setopt(curl, CURLOPT_URL, url.c_str());
  curl_easy_setopt(curl, CURLOPT_HTTPHEADER, headers);
  if (request.method.starts_with('P')) {
    curl_easy_setopt(curl, CURLOPT_POSTFIELDSIZE_LARGE,
                     static_cast<curl_off_t>(request.body.size()));
    // With a null pointer, libcurl would read the body from the standard input.
    curl_easy_setopt(curl, CURLOPT_POSTFIELDS, request.body.empty() ? "" : request.body.data());
  }
  curl_easy_setopt(curl, CURLOPT_CUSTOMREQUEST, request.method.c_str());
  curl_easy_setopt(curl, CURLOPT_WRITEFUNCTION, OnBody);
  curl_easy_setopt(curl, CURLOPT_WRITEDATA, &response);
  curl_easy_setopt(curl, CURLOPT_HEADERFUNCTION, OnHeader);
  curl_easy_setopt(curl, CURLOPT_HEADERDATA, &response);
  curl_easy_setopt(curl, CURLOPT_XFERINFOFUNCTION, StallWatch::OnProgress);
  curl_easy_setopt(curl, CURLOPT_XFERINFODATA, &watch);
  curl_easy_setopt(curl, CURLOPT_NOPROGRESS, 0L);
  curl_easy_setopt(curl, CURLOPT_ERRORBUFFER, error.data());
  response.transfer = curl_easy_perform(curl);
  curl_easy_getinfo(curl, CURLINFO_RESPONSE_CODE, &response.status);
  curl_easy_reset(curl);

  if (response.transfer == CURLE_OK) {
    ReadFailure(request, &response);
    return response;
  }
  if (response.transfer == CURLE_ABORTED_BY_CALLBACK) {
    response.transfer = CURLE_OPERATION_TIMEDOUT;
    error = {};
  }
  response.failure =
      fmt::format("cannot reach {}: {}{}", request.server,
                  error[0] != '\0' ? error.data() : curl_easy_strerror(response.transfer),
                  response.Untrusted() ? " (AWS_CA_BUNDLE names the CA)" : "");
  return response;
}

uint64_t AttemptsMax() {
  uint64_t attempts = 0;
  return ParseUint64(Variable("AWS_MAX_ATTEMPTS"), &attempts) ? attempts : kAttemptsDefault;
}

// Repeats `attempt` until it succeeds, fails for good, or has used up its attempts. Returns the
// last response, also if that is a failure.
Result<Response> WithRetries(FunctionRef<Result<Response>()> attempt) {
  uint64_t attempts = AttemptsMax();
  int stalls = 0;
  for (runtime::Backoff backoff(100ms, 5s);; --attempts) {
    Result<Response> response = attempt();
    if (!response.ok()) return response;
    if (response->transfer == CURLE_OPERATION_TIMEDOUT) ++stalls;
    if (!response->Transient() || attempts <= 1 || stalls == kStallsMax) return response;
    runtime::Pause(backoff.Next());
  }
}

// Asks STS for a key. The token is read each time, because Kubernetes replaces it.
Result<Response> AssumeRole(const WebIdentity& identity, const Settings& settings) {
  KIWI_ASSIGN_OR_RETURN(const std::string token, config::ReadConfigFile(identity.token_file));
  std::string form = fmt::format(
      "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleSessionName={}&WebIdentityToken={}",
      PercentEncoded(identity.session_name), PercentEncoded(std::string(TrimSpaces(token))));
  // Some stores take the permissions from the token, and need no role.
  if (!identity.role_arn.empty()) form += "&RoleArn=" + PercentEncoded(identity.role_arn);
  const Request request = {
      .method = "POST", .url = identity.sts_endpoint, .body = form, .server = "STS"};
  return Exchange(request, request.url, nullptr, settings);
}

// Caches the temporary key of a web identity. A renewal is tried whenever half of the key's
// remaining lifetime has passed, so an outage of STS matters only if it outlasts the key.
// Thread-safe.
class TemporaryKey {
 public:
  Result<AccessKey> Current(const WebIdentity& identity, const Settings& settings)
      KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    const int64_t now_unix_s = std::time(nullptr);
    if (now_unix_s < renew_unix_s_) return key_;
    const bool valid = now_unix_s < expires_unix_s_;
    const auto ask = [&] { return AssumeRole(identity, settings); };
    const Status renewed = Adopt(valid ? ask() : WithRetries(ask));
    if (!renewed.ok() && !valid) {
      return Status(StatusCode::kNetwork,
                    fmt::format("no credentials for the web identity from {}: {}",
                                identity.sts_endpoint, renewed.message()));
    }
    renew_unix_s_ = std::midpoint(now_unix_s, expires_unix_s_);
    return key_;
  }

  // Makes the next call try a renewal.
  void Distrust() KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    renew_unix_s_ = 0;
  }

 private:
  Status Adopt(const Result<Response>& response) KIWI_REQUIRES(mu_) {
    if (!response.ok()) return response.status();
    if (!response->failure.empty()) return {StatusCode::kNetwork, response->failure};
    const Xml xml(response->body);
    const std::string path =
        "/AssumeRoleWithWebIdentityResponse/AssumeRoleWithWebIdentityResult/Credentials/";
    if (!xml.Has(path + "SecretAccessKey")) return {StatusCode::kNetwork, "the reply has no key"};
    key_ = {.id = xml.Text(path + "AccessKeyId"),
            .secret = xml.Text(path + "SecretAccessKey"),
            .session_token = xml.Text(path + "SessionToken")};
    constexpr int64_t kLifetimeSMin = 900;  // STS issues no key for a shorter time.
    const Result<int64_t> expires_unix_ms = ParseUtc(xml.Text(path + "Expiration"));
    expires_unix_s_ =
        expires_unix_ms.ok() ? *expires_unix_ms / 1000 : std::time(nullptr) + kLifetimeSMin;
    return {};
  }

  Mutex mu_;  // Held during a renewal, so that all threads share its result.
  AccessKey key_ KIWI_GUARDED_BY(mu_);
  int64_t renew_unix_s_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t expires_unix_s_ KIWI_GUARDED_BY(mu_) = 0;
};

Result<Response> SendOnce(const Request& request) {
  static TemporaryKey temporary_key;
  KIWI_ASSIGN_OR_RETURN(const ObjectName name, ParseUrl(request.url));
  KIWI_ASSIGN_OR_RETURN(Settings settings, ReadSettings());
  if (settings.identity) {
    KIWI_ASSIGN_OR_RETURN(settings.key, temporary_key.Current(*settings.identity, settings));
  }
  const std::string url = HttpUrl(settings, name, request.query);
  const HeaderList headers = HeadersOf(request, url, settings);
  Result<Response> response = Exchange(request, url, headers.get(), settings);
  // The key may have been revoked, for which stores have many error codes.
  if (response.ok() && response->status >= 400 && response->status <= 403) temporary_key.Distrust();
  return response;
}

Result<Response> Send(const Request& request) {
  Result<Response> response = WithRetries([&request] { return SendOnce(request); });
  if (!response.ok()) return response.status().WithContext(request.url);
  return response;
}

// Like Send, but returns a failure as an error.
Result<Response> Call(const Request& request) {
  KIWI_ASSIGN_OR_RETURN(Response response, Send(request));
  KIWI_RETURN_IF_ERROR(response.ToStatus(request.url));
  return response;
}

Status MalformedReply(const std::string& url) {
  return {StatusCode::kNetwork, url + ": the reply is not that of an S3 server"};
}

// Asks whether an object exists, and for its metadata.
Request FirstByteOf(const std::string& url) {
  return {.method = "GET", .url = url, .headers = {{"range", "bytes=0-0"}}};
}

// --- writes ---

const std::string& ProcessId() {
  static const std::string id = fmt::format("{:016x}", EntropySeed());
  return id;
}

std::string NewWriteId() { return fmt::format("{}-{:016x}", ProcessId(), EntropySeed()); }

// Sends the request that makes an object visible, on the condition that Put describes. If the
// reply to a successful attempt is lost, the retry fails that condition. The object's `write_id`
// tells this case from a conflict. Returns kAborted if the whole write must be repeated.
Result<std::string> Publish(Request request, const std::string& write_id,
                            const std::optional<std::string>& expected_etag) {
  const char* const condition = expected_etag == "" ? "if-none-match" : "if-match";
  if (expected_etag) request.headers[condition] = expected_etag->empty() ? "*" : *expected_etag;
  KIWI_ASSIGN_OR_RETURN(Response response, Send(request));
  if (response.code == "NotImplemented" && request.headers.erase(condition) != 0) {
    KIWI_ASSIGN_OR_RETURN(response, Send(request));
  }
  // The status 200 alone proves nothing. It may come from a proxy, and it precedes the outcome of
  // a completion. Without the rest of the reply, the object must tell.
  const bool confirmed = request.method == "PUT"
                             ? !response.Etag().empty()
                             : Xml(response.body).Has("/CompleteMultipartUploadResult");
  if (response.failure.empty() && confirmed) return response.Etag();
  const Status refusal =
      response.failure.empty() ? MalformedReply(request.url) : response.ToStatus(request.url);
  const Status repeat(StatusCode::kAborted, std::string(refusal.message()));
  if (response.code == "ConditionalRequestConflict") return repeat;
  const bool refused = response.code == "PreconditionFailed" || response.Missing();
  const bool upload_ended = response.code == "NoSuchUpload";
  if (!refused && !upload_ended && !response.failure.empty()) return refusal;

  KIWI_ASSIGN_OR_RETURN(const Response found, Send(FirstByteOf(request.url)));
  if (found.Missing() && request.headers.contains("if-match"))
    return Status(StatusCode::kNotFound, request.url + " has been deleted");
  if (found.Missing() && upload_ended) return repeat;
  if (!found.failure.empty() || found.Etag().empty()) return refusal;
  const std::string writer = found.Header(kWriteIdHeader);
  if (writer == write_id) return found.Etag();
  if (!expected_etag || found.Etag() == expected_etag) return refusal;
  if (writer.starts_with(ProcessId()))
    return Status(StatusCode::kNetwork, request.url + ": an earlier write has arrived late");
  return Status(StatusCode::kBusy, request.url + " was written by another process");
}

// Repeats `write` while it returns kAborted. After a conflict, Amazon S3 no longer completes a
// multipart upload, so repeating the last request would not do.
Result<std::string> RepeatAborted(FunctionRef<Result<std::string>()> write) {
  runtime::Backoff backoff(100ms, 5s);
  for (uint64_t attempts = AttemptsMax();; --attempts) {
    Result<std::string> etag = write();
    if (etag.status().code() != StatusCode::kAborted) return etag;
    if (attempts <= 1) return Status(StatusCode::kNetwork, std::string(etag.status().message()));
    runtime::Pause(backoff.Next());
  }
}

constexpr uint64_t kPartBytesMin = 8 << 20;
constexpr uint64_t kPartsMax = 10'000;

Result<std::string> UploadParts(const std::string& url, const storage::FileReader& file,
                                const std::string& upload_id, const std::string& write_id) {
  const uint64_t part_bytes = std::max(kPartBytesMin, file.size() / kPartsMax + 1);
  std::string parts;
  for (uint64_t offset = 0; offset < file.size(); offset += part_bytes) {
    const std::string number = std::to_string(offset / part_bytes + 1);
    KIWI_ASSIGN_OR_RETURN(const std::string bytes, file.ReadUpTo(offset, part_bytes));
    KIWI_ASSIGN_OR_RETURN(Response response,
                          Call({.method = "PUT",
                                .url = url,
                                .query = {{"partNumber", number}, {"uploadId", upload_id}},
                                .body = bytes}));
    parts += fmt::format("<Part><PartNumber>{}</PartNumber><ETag>{}</ETag></Part>", number,
                         response.headers["etag"]);
  }
  const std::string body = "<CompleteMultipartUpload>" + parts + "</CompleteMultipartUpload>";
  return Publish({.method = "POST", .url = url, .query = {{"uploadId", upload_id}}, .body = body},
                 write_id, "");
}

Result<std::string> UploadInParts(const std::string& url, const storage::FileReader& file,
                                  const std::string& write_id) {
  KIWI_ASSIGN_OR_RETURN(const Response begun, Call({.method = "POST",
                                                    .url = url,
                                                    .query = {{"uploads", ""}},
                                                    .headers = {{kWriteIdHeader, write_id}}}));
  const std::string upload_id = Xml(begun.body).Text("/InitiateMultipartUploadResult/UploadId");
  if (upload_id.empty()) return MalformedReply(url);
  Result<std::string> etag = UploadParts(url, file, upload_id, write_id);
  // The parts of an unfinished upload are invisible, but take up space.
  if (!etag.ok())
    (void)SendOnce({.method = "DELETE", .url = url, .query = {{"uploadId", upload_id}}});
  return etag;
}

}  // namespace

Result<Download> Get(const std::string& url, uint64_t offset, uint64_t size) {
  Request request = {.method = "GET", .url = url};
  if (size != 0) request.headers["range"] = fmt::format("bytes={}-{}", offset, offset + size - 1);
  KIWI_ASSIGN_OR_RETURN(Response response, Send(request));
  if (response.Missing()) return Status(StatusCode::kNotFound, url + " does not exist");
  if (response.code == "InvalidRange") return Download();  // The object has no byte at `offset`.
  KIWI_RETURN_IF_ERROR(response.ToStatus(url));
  Download download = {.bytes = std::move(response.body), .etag = response.Etag()};
  if (download.etag.empty()) return MalformedReply(url);
  download.object_bytes = download.bytes.size();
  if (response.status != 206 && offset == 0) return download;
  const std::string& range = response.headers["content-range"];
  if (!range.starts_with(fmt::format("bytes {}-", offset)) ||
      !ParseUint64(range.substr(range.find('/') + 1), &download.object_bytes) ||
      download.bytes.size() != std::min(size, download.object_bytes - offset)) {
    return MalformedReply(url);
  }
  return download;
}

Result<bool> Exists(const std::string& url) {
  KIWI_ASSIGN_OR_RETURN(const ObjectName name, ParseUrl(url));
  if (name.key.empty()) return false;
  KIWI_ASSIGN_OR_RETURN(const Response response, Send(FirstByteOf(url)));
  if (response.Missing()) return false;
  // The object is empty, or in an offline storage class.
  if (response.code == "InvalidRange" || response.code == "InvalidObjectState") return true;
  KIWI_RETURN_IF_ERROR(response.ToStatus(url));
  if (response.Etag().empty()) return MalformedReply(url);
  return true;
}

Result<std::vector<std::string>> List(const std::string& url) {
  const Result<ObjectName> name = ParseUrl(url);
  if (!name.ok()) return name.status().WithContext(url);
  const std::string prefix = name->key.empty() ? "" : name->key + "/";
  Request request = {.method = "GET",
                     .url = std::string(kScheme) + name->bucket,
                     .query = {{"delimiter", "/"}, {"list-type", "2"}, {"prefix", prefix}}};
  std::set<std::string> names;
  for (;;) {
    KIWI_ASSIGN_OR_RETURN(const Response response, Call(request));
    const Xml page(response.body);
    if (!page.Has("/ListBucketResult")) return MalformedReply(url);
    for (const char* const path :
         {"/ListBucketResult/Contents/Key", "/ListBucketResult/CommonPrefixes/Prefix"}) {
      for (const std::string& key : page.All(path)) {
        if (key.size() > prefix.size())
          names.insert(key.substr(prefix.size(), key.find('/', prefix.size()) - prefix.size()));
      }
    }
    if (page.Text("/ListBucketResult/IsTruncated") != "true")
      return std::vector<std::string>(names.begin(), names.end());
    const std::string next = page.Text("/ListBucketResult/NextContinuationToken");
    if (next.empty()) return MalformedReply(url);
    request.query["continuation-token"] = next;
  }
}

Result<std::string> Put(const std::string& url, std::string_view bytes,
                        const std::optional<std::string>& expected_etag) {
  const std::string write_id = NewWriteId();
  const Request request = {
      .method = "PUT", .url = url, .headers = {{kWriteIdHeader, write_id}}, .body = bytes};
  return RepeatAborted([&] { return Publish(request, write_id, expected_etag); });
}

Status Upload(const std::string& url, const storage::FileReader& file) {
  if (file.size() <= kPartBytesMin) {
    KIWI_ASSIGN_OR_RETURN(const std::string bytes, file.ReadUpTo(0, file.size()));
    return Put(url, bytes, "").status();
  }
  const std::string write_id = NewWriteId();
  return RepeatAborted([&] { return UploadInParts(url, file, write_id); }).status();
}

Status Delete(const std::string& url) {
  KIWI_ASSIGN_OR_RETURN(const Response response, Send({.method = "DELETE", .url = url}));
  return response.Missing() ? Status() : response.ToStatus(url);
}

}  // namespace kiwi::backup::s3
