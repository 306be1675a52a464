// Defines the options of the section [tls].
#pragma once

#include "config/option.h"

namespace kiwi::config {

inline constexpr OptionSpec kTlsOptions[] = {
    // [tls]
    Int("tls-port", "0", 0, 65535, kMutable,
        "TCP port for clients that use TLS; 0: none. With port 0, all TCP clients must use TLS."),
    Text("tls-cert-file", "", kMutable,
         "PEM file with this node's certificate, followed by its intermediate certificates. The "
         "server loads this file and those below again when they change, and on SIGHUP."),
    Text("tls-key-file", "", kMutable, "PEM file with the private key of that certificate."),
    Text("tls-key-file-pass", "", kMutable | kSecret,
         "Password of that key, if it is encrypted. CONFIG GET never shows it."),
    Text("tls-client-cert-file", "", kMutable,
         "Certificate that this node shows when it connects to other nodes, and for MIGRATE; "
         "empty: tls-cert-file."),
    Text("tls-client-key-file", "", kMutable, "PEM file with the private key of that certificate."),
    Text("tls-client-key-file-pass", "", kMutable | kSecret,
         "Password of that key, if it is encrypted. CONFIG GET never shows it."),
    Text("tls-ca-cert-file", "", kMutable,
         "PEM file with the authorities that issue the certificates of clients and nodes."),
    Text("tls-ca-cert-dir", "", kMutable,
         "Folder with such authorities, prepared with openssl rehash."),
    Enum("tls-auth-clients", "yes", "yes|no|optional", kMutable,
         "Whether clients must show a certificate. optional: a certificate must be valid if it is "
         "shown. Other nodes must always show one."),
    Enum("tls-auth-clients-user", "off", "off|CN|URI", kMutable,
         "Log a client in as the user that its certificate names: by its common name, or by the "
         "first URI among its alternative names that is an enabled user."),
    Bool("tls-cluster", "no", kMutable,
         "Use TLS between the nodes of the cluster, and for MIGRATE."),
    Bool("tls-replication", "no", kMutable,
         "Use TLS between the nodes of the cluster. Redis servers that replicate from this node "
         "choose TLS by connecting to tls-port."),
    Bool(
        "cluster-transition", "no", kOwn | kMutable,
        "Accept other nodes both with and without TLS, while you change tls-cluster node by node."),
    Of(OptionType::kWords, "node-names", "", kOwn | kMutable,
       "Names or addresses that mark a certificate as a node's; .example.com stands for all names "
       "below it. Empty: any certificate of the authority, if its holder knows raft.secret."),
    Text("tls-protocols", "", kMutable,
         "Allowed versions: TLSv1.2, TLSv1.3, or both; empty: both."),
    Text("tls-ciphers", "", kMutable,
         "Ciphers for TLS 1.2, in the syntax of OpenSSL; empty: its defaults."),
    Text("tls-ciphersuites", "", kMutable,
         "Cipher suites for TLS 1.3, in the syntax of OpenSSL; empty: its defaults."),
    Bool("tls-prefer-server-ciphers", "no", kMutable,
         "Choose the cipher by the server's order instead of the client's."),
    Text("tls-dh-params-file", "", kMutable,
         "PEM file with parameters for DHE ciphers; empty: OpenSSL chooses them."),
    Bool("tls-session-caching", "yes", kMutable,
         "Let clients resume an earlier session, which makes connecting cheaper."),
    Int("tls-session-cache-size", "20480", 0, kIntMax, kMutable,
        "Maximum number of sessions that the server remembers; 0: no limit."),
    Int("tls-session-cache-timeout", "300", 0, kIntMax, kMutable,
        "Seconds for which a session can be resumed."),
    Int("handshake-timeout-ms", "10000", 100, 600000, kOwn | kMutable,
        "Close a client that has not finished its handshake after this many milliseconds."),
};

}  // namespace kiwi::config
