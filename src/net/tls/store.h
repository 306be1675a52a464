// Holds a server's current certificates and TLS policy, and replaces them while the server runs.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/metrics/report.h"
#include "base/mutex.h"
#include "base/status.h"
#include "config/option.h"
#include "net/tls/context.h"
#include "net/tls/session.h"

namespace kiwi::tls {

struct Policy {
  ClientAuth auth_clients = ClientAuth::kRequired;
  // The field of a client certificate that holds the ACL user name.
  NameField user_field = NameField::kNone;
  bool migrate = false;        // MIGRATE connects with TLS.
  bool between_nodes = false;  // Use TLS for connections to other nodes, and require it from them.
  bool nodes_may_differ = false;  // Other nodes may connect with or without TLS.
  // If not empty, a peer counts as a cluster node only if its certificate has one of these names.
  // If empty, raft.secret alone identifies nodes.
  std::vector<std::string> node_names = {};
  int64_t handshake_timeout_ms = 10'000;
};

struct StoreOptions {
  int port = 0;
  ContextOptions context;
  Policy policy;
  bool replication = false;  // tls-replication. Like policy.migrate, it turns TLS on between nodes.
};

config::Rows StoreRows(StoreOptions& o);

struct Setup {
  Policy policy;
  std::shared_ptr<const Context> context;  // null while TLS is off
};

// Thread-safe. Changes affect new connections only.
class Store {
 public:
  // Loads the certificate files, and uses them and `policy` for new connections. TLS is turned off
  // if `options` has no server certificate. On error, nothing changes.
  Status Configure(const ContextOptions& options, const Policy& policy) KIWI_EXCLUDES(load_mu_);
  // Loads the files again if they have changed, if the last attempt failed, or if `always` is set,
  // and logs the outcome. After a failure, the old certificates stay in use.
  void Refresh(bool always) KIWI_EXCLUDES(load_mu_);

  // Never returns null, and never waits for a file.
  std::shared_ptr<const Setup> current() const KIWI_EXCLUDES(mu_);
  // Returns true if the latest reload failed.
  bool reload_failed() const { return reload_failed_; }
  // `now_s` is the Unix time, for the certificates' remaining lifetimes.
  void AddStats(int64_t now_s, metrics::Report& out) const KIWI_EXCLUDES(mu_);

 private:
  Status Load(const ContextOptions& options, const Policy& policy) KIWI_REQUIRES(load_mu_);

  Mutex load_mu_;
  ContextOptions options_ KIWI_GUARDED_BY(load_mu_);
  // Fingerprint of the files when they were loaded (see FileStamps).
  std::string file_stamps_ KIWI_GUARDED_BY(load_mu_);
  std::string logged_error_ KIWI_GUARDED_BY(load_mu_);
  std::atomic<bool> reload_failed_{false};

  mutable Mutex mu_;
  std::shared_ptr<const Setup> current_ KIWI_GUARDED_BY(mu_) = std::make_shared<Setup>();
};

}  // namespace kiwi::tls
