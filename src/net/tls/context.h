// TLS contexts: the certificates, keys and ciphers from which sessions are created.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/status.h"

struct ssl_ctx_st;

namespace kiwi::tls {

// A certificate with its chain, and its private key. Both are PEM files.
struct KeyPair {
  std::string cert_file = {};  // empty for none
  std::string key_file = {};
  std::string key_password = {};
};

struct ContextOptions {
  KeyPair server = {};  // required to accept connections
  KeyPair client = {};  // for outgoing connections; defaults to `server`
  // Trusted CAs. If both are empty, outgoing connections use the system's trust store.
  std::string ca_cert_file = {};
  std::string ca_cert_dir = {};
  bool verify_server = true;  // For tests only: false lets anyone pose as the server.
  // This node's host name or address. If set, Context::Load verifies our own certificate for this
  // host, as a peer with the same CA certificates would, and fails if a peer would reject it.
  std::string node_host = {};

  // An empty string selects OpenSSL's default.
  std::string protocols = {};     // "TLSv1.2", "TLSv1.3", or both separated by a space
  std::string ciphers = {};       // for TLS 1.2
  std::string ciphersuites = {};  // for TLS 1.3
  std::string dh_params_file = {};
  bool prefer_server_ciphers = false;
  bool session_caching = true;
  int64_t session_cache_size = 20480;
  int64_t session_cache_timeout_s = 300;
};

struct Expiry {
  std::string certificate;  // "server", "client" or "ca"
  // Expiry time and hexadecimal serial number of the earliest-expiring certificate.
  int64_t unix_s = INT64_MAX;
  std::string serial = {};
};

// A context is immutable and thread-safe. Sessions may outlive it.
class Context {
 public:
  // Loads the certificate and key files. Returns kConfig, naming the file, if a file is unreadable,
  // a key does not match its certificate, or one of our own certificates has expired or is not yet
  // valid.
  static Result<std::shared_ptr<const Context>> Load(const ContextOptions& options);

  // Returns one entry for each configured file. Bundles of CAs keep expired roots, so a CA that has
  // expired at the Unix time `now_s` counts only if one of our own certificates depends on it, or
  // if no valid CA is left.
  std::vector<Expiry> ExpiriesAt(int64_t now_s) const;

 private:
  friend class Session;

  std::shared_ptr<ssl_ctx_st> server_;  // null without a server certificate
  std::shared_ptr<ssl_ctx_st> client_;
  std::vector<Expiry> own_expiries_;
  std::vector<Expiry> ca_expiries_;  // In ascending order.
  // The earliest expiry among the CAs that must stay valid.
  int64_t needed_ca_unix_s_ = INT64_MAX;
};

}  // namespace kiwi::tls
