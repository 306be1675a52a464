// Serves the Sentinel port, and publishes cluster events such as +switch-master to its clients.
//
// A Sentinel session has no access to the keyspace, or to the data port's ACL users, channels and
// clients. It sees only a description of the cluster, so no command can leak data or change the
// server.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <string_view>

#include "base/unauthenticated.h"
#include "clients/connection/handshake.h"
#include "commands/acl/audit_log.h"
#include "commands/core/cluster_state.h"
#include "commands/core/command.h"
#include "config/option.h"
#include "net/connection.h"
#include "net/resp/reply_writer.h"
#include "net/resp/request_parser.h"

namespace kiwi::sentinel {

// All sessions of the Sentinel port share these values.
struct SentinelIdentity {
  int port = 0;
  int tls_port = 0;
  std::string password_hash;  // Empty if clients need no password.
  std::string run_id;
  std::function<commands::ClusterState()> describe;
  acl::AuditLog* audit = nullptr;
  LoginThrottle* logins = nullptr;
};

// One client of the Sentinel port. Only the thread of the connection's net loop may use it.
class SentinelSession final : public net::Connection::Handler, private commands::Handshake {
 public:
  // Installs this session as the handler of `connection`. `identity` must outlive the session.
  // Calling `on_closed` is the session's last action, so the callback may destroy the session.
  SentinelSession(const SentinelIdentity* identity, net::Connection* connection, uint64_t id,
                  std::function<void()> on_closed);

  // Sends the message once for each subscription that matches `channel`.
  void Publish(std::string_view channel, std::string_view message);

  bool uses_tls() const { return connection_->uses_tls(); }

  void OnInput(net::Connection& connection) override;
  void OnDrained(net::Connection& connection) override;
  void OnEndOfInput(net::Connection& connection) override { connection.CloseAfterFlush(); }
  // Sentinel connections never move, because their net loop is never removed.
  void OnMoveWanted(net::Connection&, net::Loop&) override {}
  void OnClosed(net::Connection& connection, const Status& reason) override;

 private:
  using Args = commands::Args;
  using Reply = resp::ReplyWriter;
  using Names = std::set<std::string, std::less<>>;
  using Method = void (SentinelSession::*)(Args, Reply&);

  bool HasPassword() const override { return !identity_->password_hash.empty(); }
  bool IsAuthenticated() const override { return logged_in_ || !HasPassword(); }
  bool LogIn(std::string_view user, std::string_view password) override;
  void SetName(std::string_view name) override { name_ = name; }

  // Returns null for a command that the Sentinel port does not offer.
  static Method MethodOf(const commands::Command* command);
  acl::AuditClient Audited() const;
  void RefuseUnauthenticated(const commands::Command& command, Args args, Reply& reply) const;
  void Execute(Args args, Reply& reply);
  int port() const { return uses_tls() ? identity_->tls_port : identity_->port; }
  commands::ClusterState Describe() const { return identity_->describe().For(uses_tls()); }
  size_t subscriptions() const { return channels_.size() + patterns_.size(); }
  void Confirm(std::string_view verb, const std::string* name, Reply& reply) const;
  void Add(std::string_view verb, Names* names, Args args, Reply& reply);
  void Remove(std::string_view verb, Names* names, Args args, Reply& reply);

  void Auth(Args args, Reply& reply) { commands::AnswerAuth(args, *this, reply); }
  void Hello(Args args, Reply& reply);
  void Ping(Args args, Reply& reply);
  void Quit(Args args, Reply& reply);
  void ClientId(Args, Reply& reply) { reply.Integer(static_cast<int64_t>(id_)); }
  void ClientGetName(Args args, Reply& reply);
  void ClientSetName(Args args, Reply& reply);
  void Info(Args args, Reply& reply);
  void Role(Args args, Reply& reply);
  void Sentinel(Args args, Reply& reply);
  void Subscribe(Args args, Reply& reply) { Add("subscribe", &channels_, args, reply); }
  void PSubscribe(Args args, Reply& reply) { Add("psubscribe", &patterns_, args, reply); }
  void Unsubscribe(Args args, Reply& reply) { Remove("unsubscribe", &channels_, args, reply); }
  void PUnsubscribe(Args args, Reply& reply) { Remove("punsubscribe", &patterns_, args, reply); }

  const SentinelIdentity* const identity_;
  net::Connection* const connection_;
  const uint64_t id_;
  std::function<void()> on_closed_;
  resp::RequestParser parser_;
  int resp_version_ = 2;
  bool logged_in_ = false;
  bool closing_ = false;
  std::string name_;
  Names channels_;
  Names patterns_;
};

// Owns the sessions of the Sentinel port. Only the first net loop may call the methods. The service
// must outlive that loop's connections.
class SentinelService {
 public:
  // An empty `password` lets every client in. `describe` must not block. `audit` must outlive the
  // service.
  SentinelService(int port, int tls_port, std::string_view password, acl::AuditLog* audit,
                  std::function<commands::ClusterState()> describe);

  // Answers the client until its connection closes, and then calls `on_closed`.
  void Serve(net::Connection* connection, std::function<void()> on_closed);
  // Sends the message to the subscribers of `channel`: only to TLS clients if `tls` is true, and
  // otherwise only to non-TLS clients.
  void Publish(std::string_view channel, std::string_view message, bool tls);

 private:
  LoginThrottle logins_;
  const SentinelIdentity identity_;
  std::map<uint64_t, SentinelSession> sessions_;
  uint64_t last_id_ = 0;
};

struct SentinelOptions {
  int port = 0;
  int tls_port = 0;
  std::string password;
  std::string master_name;
};

config::Rows SentinelRows(SentinelOptions& o);

}  // namespace kiwi::sentinel
