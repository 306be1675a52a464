// Posts requests to an OpenTelemetry collector over HTTP or HTTPS, with libcurl. It follows no
// redirection, uses no proxy, and limits the duration of a request and the size of its answer.
#pragma once

#include <memory>
#include <string>
#include <string_view>

#include "base/function_ref.h"
#include "base/status.h"

namespace kiwi::metrics {

struct OtlpTarget {
  std::string url;           // /v1/traces stands in for a missing path.
  std::string headers;       // This secret has the form of OTEL_EXPORTER_OTLP_HEADERS.
  std::string ca_cert_file;  // If it is empty, the system's authorities are trusted.
};

struct OtlpAnswer {
  long status = 0;  // It is 0 if the collector has not answered.
  std::string body;
  std::string error;  // It is empty after a whole answer, and never quotes the collector.
};

// One thread at a time may use a client.
class OtlpClient {
 public:
  // Returns kConfig if the target is malformed. It does not connect yet.
  static Result<std::unique_ptr<OtlpClient>> Create(const OtlpTarget& target);
  ~OtlpClient();

  // Gives up within 50 ms once `cancelled` returns true.
  OtlpAnswer Post(std::string_view json, FunctionRef<bool()> cancelled);

 private:
  struct Handles;
  OtlpClient();
  Status SetUrl(const std::string& url);
  Status SetHeaders(std::string_view headers);

  const std::unique_ptr<Handles> curl_;
};

}  // namespace kiwi::metrics
