#include "ctl/test_authority.h"

#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>

#include <initializer_list>
#include <memory>
#include <utility>

#include "storage/fs/filesystem.h"
#include "tls/openssl.h"

namespace kiwi::ctl {
namespace {

constexpr long kDaySeconds = 86'400;
constexpr long kValidDays = 3650;

using Extensions = std::initializer_list<std::pair<int, const char*>>;

struct Issued {
  std::shared_ptr<EVP_PKEY> key;
  std::shared_ptr<X509> certificate;
};

Status CannotIssue() {
  return {StatusCode::kIo, "cannot create a certificate: " + tls::TakeError()};
}

bool AddExtensions(X509* certificate, X509* issuer, Extensions extensions) {
  X509V3_CTX context = {};
  X509V3_set_ctx(&context, issuer, certificate, nullptr, nullptr, 0);
  bool added = true;
  for (const auto& [nid, value] : extensions) {
    X509_EXTENSION* const extension = X509V3_EXT_conf_nid(nullptr, &context, nid, value);
    added &= extension != nullptr && X509_add_ext(certificate, extension, -1) == 1;
    X509_EXTENSION_free(extension);
  }
  return added;
}

// Without an authority, the certificate is signed with its own key.
Result<Issued> Issue(const char* name, long serial, const Issued* authority,
                     Extensions extensions) {
  Issued issued{.key = {EVP_PKEY_Q_keygen(nullptr, nullptr, "EC", "P-256"), EVP_PKEY_free},
                .certificate = {X509_new(), X509_free}};
  X509* const own = issued.certificate.get();
  if (issued.key == nullptr || own == nullptr) return CannotIssue();
  const Issued& signer = authority != nullptr ? *authority : issued;
  X509* const issuer = signer.certificate.get();
  const bool done =
      X509_set_version(own, X509_VERSION_3) == 1 &&
      ASN1_INTEGER_set(X509_get_serialNumber(own), serial) == 1 &&
      X509_gmtime_adj(X509_getm_notBefore(own), -kDaySeconds) != nullptr &&
      X509_gmtime_adj(X509_getm_notAfter(own), kValidDays * kDaySeconds) != nullptr &&
      X509_NAME_add_entry_by_txt(X509_get_subject_name(own), "CN", MBSTRING_ASC,
                                 reinterpret_cast<const unsigned char*>(name), -1, -1, 0) == 1 &&
      X509_set_issuer_name(own, X509_get_subject_name(issuer)) == 1 &&
      X509_set_pubkey(own, issued.key.get()) == 1 &&
      AddExtensions(own, issuer, {{NID_subject_key_identifier, "hash"}}) &&
      AddExtensions(own, issuer, extensions) && X509_sign(own, signer.key.get(), EVP_sha256()) > 0;
  if (!done) return CannotIssue();
  return issued;
}

// Replaces the file with the text that `print` writes into a BIO.
template <typename Print>
Status WritePem(const std::string& path, Print print) {
  const std::unique_ptr<BIO, decltype(&BIO_free)> text(BIO_new(BIO_s_mem()), BIO_free);
  if (text == nullptr || print(text.get()) != 1) return CannotIssue();
  char* bytes = nullptr;
  const long size = BIO_get_mem_data(text.get(), &bytes);
  return storage::ReplaceFile(path, {bytes, static_cast<size_t>(size)});
}

Status WriteCertificate(const Issued& issued, const std::string& path) {
  return WritePem(path,
                  [&](BIO* out) { return PEM_write_bio_X509(out, issued.certificate.get()); });
}

Status WritePair(const Result<Issued>& issued, const tls::KeyPair& files) {
  KIWI_RETURN_IF_ERROR(issued.status());
  KIWI_RETURN_IF_ERROR(WriteCertificate(*issued, files.cert_file));
  return WritePem(files.key_file, [&](BIO* out) {
    return PEM_write_bio_PrivateKey(out, issued->key.get(), nullptr, nullptr, 0, nullptr, nullptr);
  });
}

Status CreateAll(const TestCertificates& files) {
  const Result<Issued> authority =
      Issue("Kiwi test authority", 1, nullptr,
            {{NID_basic_constraints, "critical,CA:TRUE"}, {NID_key_usage, "critical,keyCertSign"}});
  KIWI_RETURN_IF_ERROR(authority.status());
  const Result<Issued> node = Issue("Kiwi test node", 2, &*authority,
                                    {{NID_authority_key_identifier, "keyid"},
                                     {NID_ext_key_usage, "serverAuth,clientAuth"},
                                     {NID_subject_alt_name, "DNS:localhost,IP:127.0.0.1,IP:::1"}});
  KIWI_RETURN_IF_ERROR(WritePair(node, files.node));
  const Result<Issued> client =
      Issue("Kiwi test client", 3, &*authority,
            {{NID_authority_key_identifier, "keyid"}, {NID_ext_key_usage, "clientAuth"}});
  KIWI_RETURN_IF_ERROR(WritePair(client, files.client));
  // This file comes last, so it shows that the others are complete.
  return WriteCertificate(*authority, files.ca_cert_file);
}

}  // namespace

Result<TestCertificates> ProvideTestCertificates(const std::string& folder) {
  const TestCertificates files = {
      .ca_cert_file = folder + "/ca.crt",
      .node = {.cert_file = folder + "/node.crt", .key_file = folder + "/node.key"},
      .client = {.cert_file = folder + "/client.crt", .key_file = folder + "/client.key"}};
  if (storage::Exists(files.ca_cert_file)) return files;
  KIWI_RETURN_IF_ERROR(storage::CreateDirectories(folder));
  KIWI_RETURN_IF_ERROR(CreateAll(files));
  return files;
}

}  // namespace kiwi::ctl
