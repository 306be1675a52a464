#include "server/settings/settings_tls.h"

#include <string>

namespace kiwi::server {

using config::Config;

namespace {

tls::NameField UserFieldOf(const Config& config) {
  const std::string field = config.Get<"tls-auth-clients-user">();
  if (field == "off") return tls::NameField::kNone;
  return field == "CN" ? tls::NameField::kCommonName : tls::NameField::kUri;
}

tls::Policy TlsPolicyOf(const Config& config) {
  const std::string auth = config.Get<"tls-auth-clients">();
  const tls::ClientAuth not_required =
      auth == "no" ? tls::ClientAuth::kNo : tls::ClientAuth::kOptional;
  return {.auth_clients = auth == "yes" ? tls::ClientAuth::kRequired : not_required,
          .user_field = UserFieldOf(config),
          .migrate = config.Get<"tls-cluster">(),
          .between_nodes = config.Get<"tls-cluster">() || config.Get<"tls-replication">(),
          .nodes_may_differ = config.Get<"tls.cluster-transition">(),
          .node_names = config.Get<"tls.node-names">(),
          .handshake_timeout_ms = config.Get<"tls.handshake-timeout-ms">()};
}

tls::ContextOptions TlsContextOf(const Config& config) {
  return {.server = {config.Get<"tls-cert-file">(), config.Get<"tls-key-file">(),
                     config.Get<"tls-key-file-pass">()},
          .client = {config.Get<"tls-client-cert-file">(), config.Get<"tls-client-key-file">(),
                     config.Get<"tls-client-key-file-pass">()},
          .ca_cert_file = config.Get<"tls-ca-cert-file">(),
          .ca_cert_dir = config.Get<"tls-ca-cert-dir">(),
          .protocols = config.Get<"tls-protocols">(),
          .ciphers = config.Get<"tls-ciphers">(),
          .ciphersuites = config.Get<"tls-ciphersuites">(),
          .dh_params_file = config.Get<"tls-dh-params-file">(),
          .prefer_server_ciphers = config.Get<"tls-prefer-server-ciphers">(),
          .session_caching = config.Get<"tls-session-caching">(),
          .session_cache_size = config.Get<"tls-session-cache-size">(),
          .session_cache_timeout_s = config.Get<"tls-session-cache-timeout">()};
}

}  // namespace

Status ConfigureTls(const Config& config, const ServerOptions& options) {
  const tls::Policy policy = TlsPolicyOf(config);
  const bool for_nodes = policy.between_nodes || policy.nodes_may_differ;
  const bool needed = for_nodes || config.Get<"tls-port">() != 0 ||
                      config.Get<"network.sentinel-tls-port">() != 0 ||
                      config.Get<"metrics.tls">() != "no";
  tls::ContextOptions context = needed ? TlsContextOf(config) : tls::ContextOptions();
  if (for_nodes && options.cluster) context.node_host = options.cluster->self.raft_host;
  return options.tls->Configure(context, policy);
}

void BindTls(Config* config, const ServerOptions* options) {
  config->OnChange(
      {"tls-port",
       "tls-cert-file",
       "tls-key-file",
       "tls-key-file-pass",
       "tls-client-cert-file",
       "tls-client-key-file",
       "tls-client-key-file-pass",
       "tls-ca-cert-file",
       "tls-ca-cert-dir",
       "tls-auth-clients",
       "tls-auth-clients-user",
       "tls-cluster",
       "tls-replication",
       "tls.cluster-transition",
       "tls.node-names",
       "tls-protocols",
       "tls-ciphers",
       "tls-ciphersuites",
       "tls-prefer-server-ciphers",
       "tls-dh-params-file",
       "tls-session-caching",
       "tls-session-cache-size",
       "tls-session-cache-timeout",
       "tls.handshake-timeout-ms"},
      [options](const Config& changed) {
        return ConfigureTls(changed, *options).WithContext("Unable to update TLS configuration");
      });
}

}  // namespace kiwi::server
