#include "net/tls/openssl.h"

#include <openssl/err.h>

#include <cstring>

namespace kiwi::tls {

std::string TakeError() {
  const unsigned long error = ERR_get_error();
  ERR_clear_error();
  if (ERR_SYSTEM_ERROR(error)) return std::strerror(ERR_GET_REASON(error));
  const char* const reason = ERR_reason_error_string(error);
  return reason != nullptr ? reason : "unknown error";
}

bool IsIssuedFor(X509* certificate, const std::string& host) {
  if (certificate == nullptr || host.empty()) return false;
  constexpr int kNoAddress = -2;
  const int as_address = X509_check_ip_asc(certificate, host.c_str(), 0);
  if (as_address != kNoAddress) return as_address == 1;
  return X509_check_host(certificate, host.data(), host.size(), kHostFlags, nullptr) == 1;
}

}  // namespace kiwi::tls
