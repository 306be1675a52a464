// Helpers for code that calls OpenSSL.
#pragma once

#include <openssl/x509v3.h>

#include <string>

namespace kiwi::tls {

// OpenSSL flags for host name verification. The common name is ignored, because a client can often
// choose the common name of its own certificate.
inline constexpr unsigned kHostFlags =
    X509_CHECK_FLAG_NEVER_CHECK_SUBJECT | X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS;

// Returns the first error in this thread's OpenSSL error queue, and clears the queue.
std::string TakeError();

// Returns true if `host`, a name or a numeric address, is a subject alternative name of the
// certificate. A name with a leading dot matches all its subdomains.
bool IsIssuedFor(X509* certificate, const std::string& host);

}  // namespace kiwi::tls
