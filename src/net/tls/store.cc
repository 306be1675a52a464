#include "net/tls/store.h"

#include <sys/stat.h>

#include <algorithm>
#include <utility>

#include "base/log.h"

namespace kiwi::tls {
namespace {

// Returns a fingerprint that changes whenever one of the files is written or replaced.
std::string FileStamps(const ContextOptions& o) {
  std::string stamps;
  for (const std::string& path :
       {o.server.cert_file, o.server.key_file, o.client.cert_file, o.client.key_file,
        o.ca_cert_file, o.ca_cert_dir, o.dh_params_file}) {
    struct stat file = {};
    if (path.empty() || ::stat(path.c_str(), &file) != 0) continue;
    stamps += fmt::format("{} {} {}.{},", file.st_ino, file.st_size, file.st_ctim.tv_sec,
                          file.st_ctim.tv_nsec);
  }
  return stamps;
}

void ToClientAuth(const config::Value& value, ClientAuth* auth) {
  *auth = value.text == "no" ? ClientAuth::kNo : ClientAuth::kOptional;
  if (value.text == "yes") *auth = ClientAuth::kRequired;
}

}  // namespace

Status Store::Load(const ContextOptions& options, const Policy& policy) {
  // Take the stamps before loading, so that a file that changes during the load is loaded again.
  std::string stamps = FileStamps(options);
  std::shared_ptr<const Context> context;
  if (!options.server.cert_file.empty()) {
    KIWI_ASSIGN_OR_RETURN(context, Context::Load(options));
  }
  file_stamps_ = std::move(stamps);
  logged_error_.clear();
  reload_failed_ = false;
  std::shared_ptr<const Setup> setup = std::make_shared<Setup>(Setup{policy, std::move(context)});
  MutexLock lock(mu_);
  current_.swap(setup);
  return {};
}

Status Store::Configure(const ContextOptions& options, const Policy& policy) {
  MutexLock lock(load_mu_);
  KIWI_RETURN_IF_ERROR(Load(options, policy));
  options_ = options;
  return {};
}

void Store::Refresh(bool always) {
  MutexLock lock(load_mu_);
  if (options_.server.cert_file.empty()) return;
  if (!always && !reload_failed_ && FileStamps(options_) == file_stamps_) return;
  const Status status = Load(options_, current()->policy);
  if (status.ok()) {
    KIWI_LOG(kInfo, "reloaded the TLS certificates file={}", options_.server.cert_file);
    return;
  }
  reload_failed_ = true;
  if (std::exchange(logged_error_, status.message()) == status.message() && !always) return;
  KIWI_LOG(kError, "cannot reload the TLS certificates, keeping the old ones error=\"{}\"",
           status.message());
}

std::shared_ptr<const Setup> Store::current() const {
  MutexLock lock(mu_);
  return current_;
}

void Store::AddStats(int64_t now_s, metrics::Report& out) const {
  const metrics::Rows rows(out, metrics::kInfoTls | metrics::kPageRuntime);
  if (!rows) return;
  rows.Gauge({"kiwi_tls_reload_failed",
              "1 while the certificate files cannot be loaded, so that older ones stay in use."},
             reload_failed());
  const std::shared_ptr<const Context> context = current()->context;
  const std::vector<Expiry> expiries =
      context != nullptr ? context->ExpiriesAt(now_s) : std::vector<Expiry>();
  rows.Gauges(
      {"kiwi_tls_certificate_expiry_time_seconds",
       "Time at which the server, client or CA certificate in use expires, in seconds since 1970."},
      [&](metrics::Samples& samples) {
        for (const Expiry& expiry : expiries)
          samples.Add({{"certificate", expiry.certificate}}, expiry.unix_s);
      });
  for (const std::string use : {"server", "client", "ca"}) {
    const auto found = std::ranges::find(expiries, use, &Expiry::certificate);
    const bool loaded = found != expiries.end();
    rows.Field("tls_" + use + "_cert_serial", loaded ? found->serial : "none");
    rows.Field("tls_" + use + "_cert_expires_in_seconds",
               loaded ? std::max<int64_t>(found->unix_s - now_s, 0) : 0);
  }
}

config::Rows StoreRows(StoreOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Int("tls.tls-port", &o.port, "0", 0, 65535, kRedis | kMutable | kBasic,
          "TCP port for clients that use TLS; 0: none. With port 0, all TCP clients must use TLS."),
      Text("tls.tls-cert-file", &o.context.server.cert_file, "",
           kRedis | kMutable | kBasic | kPath | kReread,
           "PEM file with this node's certificate, followed by its intermediate certificates. The "
           "server reloads all TLS files when they change, and on SIGHUP."),
      Text("tls.tls-key-file", &o.context.server.key_file, "",
           kRedis | kMutable | kBasic | kPath | kReread,
           "PEM file with the private key of tls-cert-file."),
      Text("tls.tls-key-file-pass", &o.context.server.key_password, "", kRedis | kMutable | kSecret,
           "Password of tls-key-file, if it is encrypted. CONFIG GET never shows it."),
      Text("tls.tls-client-cert-file", &o.context.client.cert_file, "",
           kRedis | kMutable | kPath | kReread,
           "Certificate that this node presents when it connects to other nodes, and for MIGRATE; "
           "empty: tls-cert-file."),
      Text("tls.tls-client-key-file", &o.context.client.key_file, "",
           kRedis | kMutable | kPath | kReread,
           "PEM file with the private key of tls-client-cert-file."),
      Text("tls.tls-client-key-file-pass", &o.context.client.key_password, "",
           kRedis | kMutable | kSecret,
           "Password of tls-client-key-file, if it is encrypted. CONFIG GET never shows it."),
      Text("tls.tls-ca-cert-file", &o.context.ca_cert_file, "",
           kRedis | kMutable | kBasic | kPath | kReread,
           "PEM file with the CA certificates used to verify clients and other nodes."),
      Text("tls.tls-ca-cert-dir", &o.context.ca_cert_dir, "", kRedis | kMutable | kPath,
           "Directory of CA certificates, prepared with openssl rehash. Used like "
           "tls-ca-cert-file."),
      Enum("tls.tls-auth-clients", Via<ToClientAuth>(&o.policy.auth_clients), "yes",
           "yes|no|optional", kRedis | kMutable,
           "Whether clients must present a certificate. optional: a certificate is verified only "
           "if the client presents one. Other nodes must always present one."),
      Enum("tls.tls-auth-clients-user", &o.policy.user_field, kFromField, "off|CN|URI",
           kRedis | kMutable,
           "Log a client in as the user that its certificate names: by its common name, or by the "
           "first URI among its alternative names that is an enabled user."),
      Bool("tls.tls-cluster", &o.policy.migrate, kFromField, kRedis | kMutable,
           "Use TLS between the nodes of the cluster, and for MIGRATE."),
      Bool("tls.tls-replication", &o.replication, "no", kRedis | kMutable,
           "Use TLS between the nodes of the cluster. Redis servers that replicate from this node "
           "choose TLS by connecting to tls-port."),
      Bool("tls.cluster-transition", &o.policy.nodes_may_differ, kFromField, kMutable,
           "Accept other nodes both with and without TLS, while you change tls-cluster node by "
           "node."),
      Words("tls.node-names", &o.policy.node_names, "", kMutable,
            "Names or addresses that identify a certificate as belonging to a node; .example.com "
            "matches all its subdomains. Empty: any certificate issued by the CA, if its holder "
            "knows "
            "raft.secret."),
      Text("tls.tls-protocols", &o.context.protocols, "", kRedis | kMutable,
           "Allowed versions: TLSv1.2, TLSv1.3, or both; empty: both."),
      Text("tls.tls-ciphers", &o.context.ciphers, "", kRedis | kMutable,
           "Ciphers for TLS 1.2, in the syntax of OpenSSL; empty: its defaults."),
      Text("tls.tls-ciphersuites", &o.context.ciphersuites, "", kRedis | kMutable,
           "Cipher suites for TLS 1.3, in the syntax of OpenSSL; empty: its defaults."),
      Bool("tls.tls-prefer-server-ciphers", &o.context.prefer_server_ciphers, kFromField,
           kRedis | kMutable, "Choose the cipher by the server's order instead of the client's."),
      Text("tls.tls-dh-params-file", &o.context.dh_params_file, "",
           kRedis | kMutable | kPath | kReread,
           "PEM file with parameters for DHE ciphers; empty: OpenSSL chooses them."),
      Bool("tls.tls-session-caching", &o.context.session_caching, kFromField, kRedis | kMutable,
           "Let clients resume an earlier session, which makes connecting cheaper."),
      Int("tls.tls-session-cache-size", &o.context.session_cache_size, kFromField, 0, kIntMax,
          kRedis | kMutable, "Maximum number of sessions that the server remembers; 0: no limit."),
      Int("tls.tls-session-cache-timeout", &o.context.session_cache_timeout_s, kFromField, 0,
          kIntMax, kRedis | kMutable, "Seconds for which a session can be resumed."),
      Int("tls.handshake-timeout-ms", &o.policy.handshake_timeout_ms, kFromField, 100, 600000,
          kMutable | kTestOnly,
          "Close a client that has not finished its handshake after this many milliseconds."),
  };
}

}  // namespace kiwi::tls
