// A blocking client connection to a server that speaks RESP. Not thread-safe.
#pragma once

#include <sys/uio.h>

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/address.h"
#include "base/status.h"

struct redisContext;
struct redisReply;

namespace kiwi::tls {
class Context;
class Session;
}  // namespace kiwi::tls

namespace kiwi::client {

// A reply: either text (including errors and numbers) or a list. A map is a list of alternating
// names and values.
struct Value {
  bool error = false;
  bool list = false;
  bool integer = false;
  std::string text;
  std::vector<Value> items;

  // Looks up a name in a map. Returns an empty value if it is absent.
  const Value& operator[](std::string_view name) const;
  // Returns the first word of an error, such as "LOADING", or an empty string for any other reply.
  std::string_view error_code() const;
  int64_t number() const;  // 0 if the text is not a number
};

// Returns true for a temporary error: LOADING, TRYAGAIN or BUSY. The command had no effect.
bool IsTransientError(const Value& reply);

// Appends a command as RESP.
void AppendCommand(const std::vector<std::string_view>& args, std::string* out);

// Connection and authentication options. If `user` and `password` are both empty, the client does
// not log in.
struct ConnectOptions {
  std::string user = {};  // empty for the default user
  std::string password = {};
  // If set, supplies the passwords to try in turn, anew for each login. Any thread may call it.
  std::function<Result<std::vector<std::string>>()> read_passwords = nullptr;
  std::shared_ptr<const tls::Context> tls = nullptr;  // Null means plain TCP.
  // The name that the server's certificate must contain; also sent as SNI. If empty, the host that
  // the client connects to is used.
  std::string server_name = {};
  // If set, a connection that fails before the first reply probes whether the port disagrees with
  // `tls`, over a second connection. If it does, the error ends with this advice.
  std::string tls_advice = {};
  // If set, ends the error for a server whose certificate no trusted CA has signed.
  std::string ca_advice = {};
};

// Except for Connect, methods fail only with kNetwork, which means that the connection broke and it
// is not known which commands took effect. An error reply from the server is not a failure; it is
// returned as a Value. With ConnectOptions::tls_advice, the first command on a plain connection
// fails with kInvalidArgument if the port expects TLS. That command has had no effect.
class Client {
 public:
  // Connects and logs in. Returns kNetwork if nobody answers, and kInvalidArgument if the login or
  // a certificate is refused.
  static Result<std::unique_ptr<Client>> Connect(const Address& address,
                                                 const ConnectOptions& options, int64_t timeout_ms);
  ~Client();
  const Address& address() const { return address_; }
  Client(const Client&) = delete;
  Client& operator=(const Client&) = delete;

  Result<Value> Command(const std::vector<std::string>& args);
  // Sends all commands before it reads their replies.
  Result<std::vector<Value>> Commands(const std::vector<std::vector<std::string>>& commands);
  // Sets how long later calls wait for the server.
  void SetTimeout(int64_t timeout_ms);

  // The following methods are for callers that encode commands themselves, or that poll several
  // sockets.

  // Returns the socket, which callers may poll but neither read nor write.
  int fd() const;
  // Sends all bytes, blocking while the socket's buffer is full.
  Status Write(std::string_view bytes);
  // Accepts as many bytes as it can without blocking, and returns how many it took. As long as
  // has_unsent() is true, call this again whenever fd() is writable; pass an empty `pieces` if
  // there is nothing new to send.
  Result<size_t> WriteSome(std::span<const iovec> pieces);
  bool has_unsent() const { return !unsent_.empty(); }
  // Reads into `out`. Returns the number of bytes, 0 at the end of the input, or nullopt if the
  // read would block. Poll fd() only after nullopt, because a TLS session may hold further bytes.
  Result<std::optional<size_t>> ReadSome(char* out, size_t size);
  // Appends the replies that have fully arrived, without waiting. Call it again once fd() is
  // readable.
  Status ReadReplies(std::vector<Value>* replies);

 private:
  Client(redisContext* context, Address address, std::string tls_advice);

  Status StartTls(const tls::Context& context, const std::string& server_name,
                  const std::string& ca_advice);
  // Sends `bytes` over a new connection, and returns the first byte of the answer, or nullopt if
  // none arrives in time.
  std::optional<char> Probe(std::string_view bytes, int64_t timeout_ms) const;
  // Returns `broken`, or a more helpful error if the cause is that the port expects TLS.
  Status ExplainClosure(const Status& broken) const;
  Status LogIn(const ConnectOptions& options);
  // Sends `unsent_`, and waits for `count` replies.
  Result<std::vector<Value>> Exchange(size_t count);
  // `flags` is 0 or MSG_DONTWAIT.
  Status SendUnsent(int flags);
  Status AwaitInput() const;
  Status ParseReplies(std::vector<Value>* replies);
  Status Broken(const std::string& why) const;
  Status BrokenBy(int error) const;

  redisContext* const context_;  // Only its socket and its reply parser are used.
  const Address address_;
  std::string tls_advice_;  // Cleared by the first reply.
  std::unique_ptr<tls::Session> tls_;
  std::string unsent_;
  int64_t timeout_ms_ = 0;
};

}  // namespace kiwi::client
