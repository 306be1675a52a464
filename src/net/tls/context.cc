#include "net/tls/context.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <spdlog/fmt/fmt.h>
#include <strings.h>
#include <sys/stat.h>

#include <algorithm>
#include <ctime>
#include <sstream>

#include "base/function_ref.h"
#include "base/text.h"
#include "base/text_file.h"
#include "net/tls/openssl.h"

namespace kiwi::tls {
namespace {

using SharedSslContext = std::shared_ptr<SSL_CTX>;

Status Unusable(const std::string& what, const std::string& why = TakeError()) {
  return {StatusCode::kConfig, "cannot use " + what + ": " + why};
}

const char* OrNull(const std::string& text) { return text.empty() ? nullptr : text.c_str(); }

int64_t NotAfter(const X509* certificate) {
  std::tm time{};
  ASN1_TIME_to_tm(X509_get0_notAfter(certificate), &time);
  return timegm(&time);
}

STACK_OF(X509) * ChainOf(SSL_CTX* context) {
  STACK_OF(X509)* chain = nullptr;
  SSL_CTX_get0_chain_certs(context, &chain);
  return chain;
}

// Updates `first` with the certificate's expiry and serial if this certificate expires earlier.
void KeepEarlier(const X509* certificate, Expiry* first) {
  if (certificate == nullptr || NotAfter(certificate) >= first->unix_s) return;
  first->unix_s = NotAfter(certificate);
  const ASN1_INTEGER* const serial = X509_get0_serialNumber(certificate);
  const unsigned char* const bytes = ASN1_STRING_get0_data(serial);
  first->serial = fmt::format("{:02X}", fmt::join(bytes, bytes + ASN1_STRING_length(serial), ""));
}

Expiry OwnExpiry(std::string name, SSL_CTX* context) {
  Expiry first{.certificate = std::move(name)};
  KeepEarlier(SSL_CTX_get0_certificate(context), &first);
  STACK_OF(X509)* const chain = ChainOf(context);
  for (int i = 0; i < sk_X509_num(chain); ++i) KeepEarlier(sk_X509_value(chain, i), &first);
  return first;
}

std::vector<X509*> TrustedBy(SSL_CTX* context) {
  std::vector<X509*> trusted;
  STACK_OF(X509_OBJECT)* const all = X509_STORE_get0_objects(SSL_CTX_get_cert_store(context));
  for (int i = 0; i < sk_X509_OBJECT_num(all); ++i) {
    if (X509* const ca = X509_OBJECT_get0_X509(sk_X509_OBJECT_value(all, i))) trusted.push_back(ca);
  }
  return trusted;
}

// Returns true if `trusted` has a later certificate for the same name and key.
bool IsRenewed(const X509* ca, const std::vector<X509*>& trusted) {
  return std::ranges::any_of(trusted, [ca](const X509* other) {
    return X509_subject_name_cmp(ca, other) == 0 && NotAfter(other) > NotAfter(ca) &&
           EVP_PKEY_eq(X509_get0_pubkey(ca), X509_get0_pubkey(other)) == 1;
  });
}

// Returns true if `ca` has issued the context's own certificate, or one of its chain.
bool HasIssuedOwn(X509* ca, SSL_CTX* context) {
  X509* const own = context != nullptr ? SSL_CTX_get0_certificate(context) : nullptr;
  if (own == nullptr) return false;
  STACK_OF(X509)* const chain = ChainOf(context);
  for (int i = 0; i < sk_X509_num(chain); ++i) {
    if (X509_check_issued(ca, sk_X509_value(chain, i)) == X509_V_OK) return true;
  }
  return X509_check_issued(ca, own) == X509_V_OK;
}

// Password callback for OpenSSL: copies the configured password. Without it, OpenSSL would prompt
// on the terminal.
int CopyPassword(char* out, int size, int /*writing*/, void* password) {
  const auto* const text = static_cast<const std::string*>(password);
  if (text == nullptr || text->size() > static_cast<size_t>(size)) return -1;
  return static_cast<int>(text->copy(out, text->size()));
}

using PemText = std::unique_ptr<BIO, decltype(&BIO_free)>;

// Reads a PEM file without its indentation, because OpenSSL would skip an indented block.
Result<PemText> ReadPem(const std::string& what, const std::string& path) {
  constexpr size_t kPemBytesMax = 64 << 20;
  Result<std::string> text = ReadTextFile(path, kPemBytesMax);
  if (!text.ok()) return Unusable(what, std::string(text.status().message()));
  PemText pem(BIO_new(BIO_s_mem()), BIO_free);
  bool copied = pem != nullptr;
  for (std::string_view rest = *text; copied && !rest.empty();) {
    const std::string_view line = TrimSpaces(TakeLine(&rest));
    copied = BIO_write(pem.get(), line.data(), static_cast<int>(line.size())) >= 0 &&
             BIO_puts(pem.get(), "\n") == 1;
  }
  OPENSSL_cleanse(text->data(), text->size());
  if (!copied) return Unusable(what);
  BIO_set_mem_eof_return(pem.get(), 0);
  return pem;
}

// Passes each certificate of a PEM file to `use`, which returns false after an error of OpenSSL.
Status UseCertificates(const std::string& what, const std::string& path,
                       FunctionRef<bool(X509*)> use) {
  KIWI_ASSIGN_OR_RETURN(const PemText pem, ReadPem(what, path));
  ERR_clear_error();
  bool found = false;
  while (X509* const next = PEM_read_bio_X509_AUX(pem.get(), nullptr, CopyPassword, nullptr)) {
    found = use(next);
    X509_free(next);
    if (!found) break;
  }
  if (!found || ERR_GET_REASON(ERR_peek_last_error()) != PEM_R_NO_START_LINE) return Unusable(what);
  ERR_clear_error();
  return {};
}

Status UseKeyPair(SSL_CTX* context, const KeyPair& pair) {
  const std::string certificate = "the certificate " + pair.cert_file;
  KIWI_RETURN_IF_ERROR(UseCertificates(certificate, pair.cert_file, [context](X509* next) {
    return SSL_CTX_get0_certificate(context) == nullptr
               ? SSL_CTX_use_certificate(context, next) == 1
               : SSL_CTX_add1_chain_cert(context, next) == 1;
  }));
  KIWI_ASSIGN_OR_RETURN(const PemText pem, ReadPem("the key " + pair.key_file, pair.key_file));
  EVP_PKEY* const key = PEM_read_bio_PrivateKey(pem.get(), nullptr, CopyPassword,
                                                const_cast<std::string*>(&pair.key_password));
  const int loaded = key == nullptr ? 0 : SSL_CTX_use_PrivateKey(context, key);
  EVP_PKEY_free(key);
  if (loaded != 1 || SSL_CTX_check_private_key(context) != 1) {
    return Unusable("the key " + pair.key_file + " with " + certificate);
  }
  const X509* const own = SSL_CTX_get0_certificate(context);
  if (X509_cmp_current_time(X509_get0_notAfter(own)) <= 0) {
    return Unusable(certificate, "it has expired");
  }
  if (X509_cmp_current_time(X509_get0_notBefore(own)) > 0) {
    return Unusable(certificate, "it is not valid yet");
  }
  return {};
}

Status UseProtocols(SSL_CTX* context, const std::string& protocols) {
  int lowest = TLS1_3_VERSION;
  int highest = TLS1_2_VERSION;
  std::istringstream words(protocols.empty() ? "TLSv1.2 TLSv1.3" : protocols);
  for (std::string word; words >> word;) {
    if (strcasecmp(word.c_str(), "TLSv1.2") == 0) {
      lowest = TLS1_2_VERSION;
    } else if (strcasecmp(word.c_str(), "TLSv1.3") == 0) {
      highest = TLS1_3_VERSION;
    } else {
      return Unusable("the protocol " + word, "only TLSv1.2 and TLSv1.3 are allowed");
    }
  }
  if (lowest > highest) return Unusable("the list of protocols", "it names none");
  SSL_CTX_set_min_proto_version(context, lowest);
  SSL_CTX_set_max_proto_version(context, highest);
  return {};
}

Status UseDhParameters(SSL_CTX* context, const std::string& path) {
  if (path.empty()) {
    SSL_CTX_set_dh_auto(context, 1);
    return {};
  }
  KIWI_ASSIGN_OR_RETURN(const PemText pem, ReadPem("the DH parameters " + path, path));
  EVP_PKEY* const parameters = PEM_read_bio_Parameters(pem.get(), nullptr);
  if (parameters != nullptr && SSL_CTX_set0_tmp_dh_pkey(context, parameters) == 1) return {};
  EVP_PKEY_free(parameters);
  return Unusable("the DH parameters " + path);
}

using ChainCheck = std::unique_ptr<X509_STORE_CTX, decltype(&X509_STORE_CTX_free)>;

// Prepares the verification of the context's own certificate. Returns null after an error.
ChainCheck CheckOfOwn(SSL_CTX* context) {
  ChainCheck check(X509_STORE_CTX_new(), X509_STORE_CTX_free);
  if (check && X509_STORE_CTX_init(check.get(), SSL_CTX_get_cert_store(context),
                                   SSL_CTX_get0_certificate(context), ChainOf(context)) != 1) {
    check.reset();
  }
  return check;
}

// Verifies the context's own certificate as a peer would.
Status VerifyOwn(SSL_CTX* context, int purpose, const KeyPair& pair) {
  const ChainCheck check = CheckOfOwn(context);
  const std::string what = "the certificate " + pair.cert_file + " between nodes";
  if (!check) return Unusable(what);
  X509_STORE_CTX_set_purpose(check.get(), purpose);
  if (X509_verify_cert(check.get()) == 1) return {};
  ERR_clear_error();
  return Unusable(what, X509_verify_cert_error_string(X509_STORE_CTX_get_error(check.get())));
}

bool IsInChain(SSL_CTX* context, const X509* certificate) {
  STACK_OF(X509)* const chain = ChainOf(context);
  for (int i = 0; i < sk_X509_num(chain); ++i) {
    if (X509_cmp(sk_X509_value(chain, i), certificate) == 0) return true;
  }
  return false;
}

// Appends the intermediate certificates that are in the CA store but missing from the certificate's
// file. The chain need not reach a root, because only the peer has to trust one.
Status CompleteChain(SSL_CTX* context, const KeyPair& pair) {
  const std::string what = "the chain of the certificate " + pair.cert_file;
  const ChainCheck check = CheckOfOwn(context);
  if (!check) return Unusable(what);
  if (X509_verify_cert(check.get()) != 1) ERR_clear_error();
  STACK_OF(X509)* const found = X509_STORE_CTX_get0_chain(check.get());
  for (int i = 1; i < sk_X509_num(found); ++i) {
    X509* const issuer = sk_X509_value(found, i);
    if (X509_self_signed(issuer, 0) == 1 || IsInChain(context, issuer)) continue;
    if (SSL_CTX_add1_chain_cert(context, issuer) != 1) return Unusable(what);
  }
  return {};
}

Result<SharedSslContext> NewContext(const ContextOptions& options, const KeyPair& pair) {
  SharedSslContext shared(SSL_CTX_new(TLS_method()), SSL_CTX_free);
  SSL_CTX* const context = shared.get();
  if (context == nullptr) return Unusable("OpenSSL");
  SSL_CTX_set_options(context, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION);
  // RELEASE_BUFFERS frees the buffers of idle connections. NO_AUTO_CHAIN avoids building the
  // certificate chain in each handshake; CompleteChain builds it once.
  SSL_CTX_set_mode(context, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_NO_AUTO_CHAIN);
  KIWI_RETURN_IF_ERROR(UseProtocols(context, options.protocols));
  if (!options.ciphers.empty() && SSL_CTX_set_cipher_list(context, options.ciphers.c_str()) != 1) {
    return Unusable("the ciphers " + options.ciphers);
  }
  if (!options.ciphersuites.empty() &&
      SSL_CTX_set_ciphersuites(context, options.ciphersuites.c_str()) != 1) {
    return Unusable("the ciphersuites " + options.ciphersuites);
  }
  if (!pair.cert_file.empty()) KIWI_RETURN_IF_ERROR(UseKeyPair(context, pair));
  if (const std::string& file = options.ca_cert_file; !file.empty()) {
    KIWI_RETURN_IF_ERROR(
        UseCertificates("the CA certificates " + file, file, [context](X509* next) {
          return X509_STORE_add_cert(SSL_CTX_get_cert_store(context), next) == 1;
        }));
  }
  const char* const folder = OrNull(options.ca_cert_dir);
  struct stat found{};
  if (folder != nullptr && (stat(folder, &found) != 0 || !S_ISDIR(found.st_mode) ||
                            SSL_CTX_load_verify_dir(context, folder) != 1)) {
    return Unusable("the CA certificates in " + options.ca_cert_dir, "it is not a folder");
  }
  if (!pair.cert_file.empty()) KIWI_RETURN_IF_ERROR(CompleteChain(context, pair));
  return shared;
}

Result<SharedSslContext> NewServerContext(const ContextOptions& options) {
  KIWI_ASSIGN_OR_RETURN(SharedSslContext shared, NewContext(options, options.server));
  SSL_CTX* const context = shared.get();
  KIWI_RETURN_IF_ERROR(UseDhParameters(context, options.dh_params_file));
  if (options.prefer_server_ciphers) SSL_CTX_set_options(context, SSL_OP_CIPHER_SERVER_PREFERENCE);
  SSL_CTX_sess_set_cache_size(context, options.session_cache_size);
  SSL_CTX_set_timeout(context, options.session_cache_timeout_s);
  SSL_CTX_set_num_tickets(context, options.session_caching ? 1 : 0);
  if (!options.session_caching) {
    SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_options(context, SSL_OP_NO_TICKET);
  }
  if (options.node_host.empty()) return shared;
  KIWI_RETURN_IF_ERROR(VerifyOwn(context, X509_PURPOSE_SSL_SERVER, options.server));
  if (IsIssuedFor(SSL_CTX_get0_certificate(context), options.node_host)) return shared;
  return Unusable("the certificate " + options.server.cert_file + " between nodes",
                  "its subject alternative names lack this node's host " + options.node_host);
}

Result<SharedSslContext> NewClientContext(const ContextOptions& options) {
  const KeyPair& pair = options.client.cert_file.empty() ? options.server : options.client;
  KIWI_ASSIGN_OR_RETURN(SharedSslContext shared, NewContext(options, pair));
  SSL_CTX* const context = shared.get();
  if (options.ca_cert_file.empty() && options.ca_cert_dir.empty()) {
    SSL_CTX_set_default_verify_paths(context);
  }
  SSL_CTX_set_verify(context, options.verify_server ? SSL_VERIFY_PEER : SSL_VERIFY_NONE, nullptr);
  if (!options.node_host.empty()) {
    KIWI_RETURN_IF_ERROR(VerifyOwn(context, X509_PURPOSE_SSL_CLIENT, pair));
  }
  return shared;
}

}  // namespace

Result<std::shared_ptr<const Context>> Context::Load(const ContextOptions& options) {
  ERR_clear_error();
  const auto context = std::make_shared<Context>();
  if (!options.server.cert_file.empty()) {
    KIWI_ASSIGN_OR_RETURN(context->server_, NewServerContext(options));
    context->own_expiries_.push_back(OwnExpiry("server", context->server_.get()));
  }
  KIWI_ASSIGN_OR_RETURN(context->client_, NewClientContext(options));
  if (!options.client.cert_file.empty()) {
    context->own_expiries_.push_back(OwnExpiry("client", context->client_.get()));
  }
  if (options.ca_cert_file.empty()) return std::shared_ptr<const Context>(context);
  const std::vector<X509*> trusted = TrustedBy(context->client_.get());
  for (X509* const ca : trusted) {
    if (IsRenewed(ca, trusted)) continue;
    Expiry expiry{.certificate = "ca"};
    KeepEarlier(ca, &expiry);
    context->ca_expiries_.push_back(std::move(expiry));
    if (HasIssuedOwn(ca, context->server_.get()) || HasIssuedOwn(ca, context->client_.get()))
      context->needed_ca_unix_s_ = std::min(context->needed_ca_unix_s_, NotAfter(ca));
  }
  std::ranges::sort(context->ca_expiries_, {}, &Expiry::unix_s);
  return std::shared_ptr<const Context>(context);
}

std::vector<Expiry> Context::ExpiriesAt(int64_t now_s) const {
  std::vector<Expiry> expiries = own_expiries_;
  if (ca_expiries_.empty()) return expiries;
  const int64_t from_s = std::min({now_s + 1, needed_ca_unix_s_, ca_expiries_.back().unix_s});
  expiries.push_back(*std::ranges::lower_bound(ca_expiries_, from_s, {}, &Expiry::unix_s));
  return expiries;
}

}  // namespace kiwi::tls
