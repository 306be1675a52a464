#include "net/client/client.h"

#include <hiredis/hiredis.h>
#include <poll.h>
#include <sys/socket.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <climits>
#include <cstring>
#include <string_view>

#include "base/clock.h"
#include "base/numbers.h"
#include "net/resp/reply_check.h"
#include "net/resp/reply_writer.h"
#include "net/tls/session.h"

namespace kiwi::client {
namespace {

constexpr size_t kChunkBytes = 64 << 10;

// A plain port may never answer a TLS handshake, because it waits for the end of a line. So the
// port is probed once a handshake has taken this long.
constexpr int64_t kSlowHandshakeMs = 500;
// A TLS record with an empty ClientHello, which a TLS server answers with an alert.
constexpr std::string_view kEmptyClientHello("\x16\x03\x01\x00\x04\x01\x00\x00\x00", 9);
constexpr char kTlsAlertRecord = 0x15;
constexpr int64_t kAlertMs = 1000;

timeval ToTimeval(int64_t ms) { return {.tv_sec = ms / 1000, .tv_usec = ms % 1000 * 1000}; }

Value Convert(const redisReply& reply) {
  Value value;
  switch (reply.type) {
    case REDIS_REPLY_INTEGER:
      value.text = std::to_string(reply.integer);
      value.integer = true;
      break;
    case REDIS_REPLY_ARRAY:
      value.list = true;
      for (size_t i = 0; i < reply.elements; ++i) value.items.push_back(Convert(*reply.element[i]));
      break;
    case REDIS_REPLY_NIL:
      break;
    default:
      value.error = reply.type == REDIS_REPLY_ERROR;
      value.text.assign(reply.str, static_cast<size_t>(reply.len));
  }
  return value;
}

// Returns true if the error reply echoes `argument`, which may be a password. A server without the
// AUTH command echoes the arguments in its error, truncated and without line breaks.
bool EchoesArgument(const Value& reply, std::string_view argument) {
  const size_t size = std::min<size_t>(argument.find_first_of(std::string_view("\r\n\0", 3)), 16);
  return reply.error_code() == "ERR" &&
         reply.text.find(argument.substr(0, size)) != std::string::npos;
}

}  // namespace

const Value& Value::operator[](std::string_view name) const {
  static const Value kNone;
  for (size_t i = 0; i + 1 < items.size(); i += 2) {
    if (items[i].text == name) return items[i + 1];
  }
  return kNone;
}

std::string_view Value::error_code() const {
  return error ? resp::ErrorCode(text) : std::string_view();
}

int64_t Value::number() const {
  int64_t value = 0;
  return ParseInt64(text, &value) ? value : 0;
}

bool IsTransientError(const Value& reply) {
  const std::string_view code = reply.error_code();
  return code == "LOADING" || code == "TRYAGAIN" || code == "BUSY";
}

void AppendCommand(const std::vector<std::string_view>& args, std::string* out) {
  size_t size = 16;
  for (const std::string_view arg : args) size += arg.size() + 24;
  out->reserve(out->size() + size);
  resp::ReplyWriter writer(out, /*resp_version=*/2);
  writer.Array(args.size());
  for (const std::string_view arg : args) writer.Bulk(arg);
}

Client::Client(redisContext* context, Address address, std::string tls_advice)
    : context_(context), address_(std::move(address)), tls_advice_(std::move(tls_advice)) {}

Client::~Client() {
  if (tls_ != nullptr) tls_->Shutdown();
  redisFree(context_);
}

Result<std::unique_ptr<Client>> Client::Connect(const Address& address,
                                                const ConnectOptions& options, int64_t timeout_ms) {
  const timeval connect_timeout = ToTimeval(std::min<int64_t>(timeout_ms, 1000));
  redisContext* const context =
      redisConnectWithTimeout(address.host.c_str(), address.port, connect_timeout);
  if (context == nullptr)
    return Status(StatusCode::kNetwork, address.ToString() + ": out of memory");
  std::unique_ptr<Client> client(new Client(context, address, options.tls_advice));
  if (context->err != 0) return client->Broken(context->errstr);
  client->SetTimeout(timeout_ms);
  if (options.tls != nullptr) {
    const std::string& name = options.server_name.empty() ? address.host : options.server_name;
    KIWI_RETURN_IF_ERROR(client->StartTls(*options.tls, name, options.ca_advice));
  }
  KIWI_RETURN_IF_ERROR(client->LogIn(options));
  return client;
}

Status Client::StartTls(const tls::Context& context, const std::string& server_name,
                        const std::string& ca_advice) {
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<tls::Session> session,
                        tls::Session::Connect(context, fd(), server_name));
  const int64_t timeout_ms = timeout_ms_;
  const int64_t deadline_ms = SystemClock().MonotonicNs() / kNsPerMs + timeout_ms;
  const auto left_ms = [deadline_ms] {
    return std::max<int64_t>(1, deadline_ms - SystemClock().MonotonicNs() / kNsPerMs);
  };
  if (!tls_advice_.empty()) SetTimeout(std::min(kSlowHandshakeMs, (timeout_ms + 1) / 2));
  Result<tls::Progress> progress = session->Handshake();
  if (!tls_advice_.empty() && (!progress.ok() || *progress != tls::Progress::kDone)) {
    if (const std::optional<char> first = Probe("PING\r\n", left_ms());
        first == '+' || first == '-') {
      return {StatusCode::kInvalidArgument,
              address_.ToString() + " does not use TLS; " + tls_advice_};
    }
    SetTimeout(left_ms());
    if (progress.ok()) progress = session->Handshake();
  }
  SetTimeout(timeout_ms);
  if (!progress.ok()) {
    const Status failed = progress.status().WithContext(address_.ToString());
    const bool advises = !ca_advice.empty() && session->PeerHasUnknownCa();
    return {failed.code(), std::string(failed.message()) + (advises ? "; " + ca_advice : "")};
  }
  if (*progress != tls::Progress::kDone) return Broken("no reply to the TLS handshake");
  tls_ = std::move(session);
  // In TLS 1.3 the handshake completes before the server has checked our certificate. Send a PING
  // to find out whether the certificate was accepted.
  const Status pinged = Command({"PING"}).status();
  if (pinged.ok() || tls_->error().empty()) return pinged;
  return {StatusCode::kInvalidArgument, std::string(pinged.message())};
}

std::optional<char> Client::Probe(std::string_view bytes, int64_t timeout_ms) const {
  const Result<std::unique_ptr<Client>> probe = Connect(address_, {}, timeout_ms);
  if (!probe.ok() || !(*probe)->Write(bytes).ok() || !(*probe)->AwaitInput().ok())
    return std::nullopt;
  char first = 0;
  const Result<std::optional<size_t>> size = (*probe)->ReadSome(&first, 1);
  return size.ok() && *size == size_t{1} ? std::optional(first) : std::nullopt;
}

Status Client::ExplainClosure(const Status& broken) const {
  if (tls_ != nullptr || tls_advice_.empty() ||
      Probe(kEmptyClientHello, kAlertMs) != kTlsAlertRecord)
    return broken;
  return {StatusCode::kInvalidArgument, address_.ToString() + " expects TLS; " + tls_advice_};
}

Status Client::LogIn(const ConnectOptions& options) {
  if (options.user.empty() && options.password.empty()) return {};
  std::vector<std::string> passwords = {options.password};
  if (options.read_passwords) {
    KIWI_ASSIGN_OR_RETURN(passwords, options.read_passwords());
  }
  std::string refusal;
  for (const std::string& password : passwords) {
    std::vector<std::string> auth = {"AUTH", options.user, password};
    if (options.user.empty()) auth.erase(auth.begin() + 1);
    KIWI_ASSIGN_OR_RETURN(const Value reply, Command(auth));
    if (!reply.error) return {};
    refusal = EchoesArgument(reply, auth[1]) ? "ERR the server refuses AUTH" : reply.text;
  }
  return {StatusCode::kInvalidArgument, address_.ToString() + ": " + refusal};
}

void Client::SetTimeout(int64_t timeout_ms) {
  timeout_ms_ = timeout_ms;
  redisSetTimeout(context_, ToTimeval(timeout_ms));
}

Result<Value> Client::Command(const std::vector<std::string>& args) {
  AppendCommand({args.begin(), args.end()}, &unsent_);
  KIWI_ASSIGN_OR_RETURN(std::vector<Value> replies, Exchange(1));
  return std::move(replies.front());
}

Result<std::vector<Value>> Client::Commands(const std::vector<std::vector<std::string>>& commands) {
  for (const std::vector<std::string>& args : commands)
    AppendCommand({args.begin(), args.end()}, &unsent_);
  return Exchange(commands.size());
}

Result<std::vector<Value>> Client::Exchange(size_t count) {
  std::vector<Value> replies;
  if (const Status sent = SendUnsent(0); !sent.ok()) {
    // If the server refused our certificate, it sent a TLS alert before closing. Prefer that error
    // to the send error.
    const Status received = ReadReplies(&replies);
    return !received.ok() && tls_ != nullptr && !tls_->error().empty() ? received
                                                                       : ExplainClosure(sent);
  }
  while (replies.size() < count) {
    if (tls_ == nullptr || !tls_->HasBuffered()) KIWI_RETURN_IF_ERROR(AwaitInput());
    const Status received = ReadReplies(&replies);
    if (!replies.empty()) tls_advice_.clear();
    if (replies.size() < count && !received.ok()) return ExplainClosure(received);
  }
  replies.resize(count);
  return replies;
}

int Client::fd() const { return context_->fd; }

Status Client::Write(std::string_view bytes) {
  unsent_.append(bytes);
  return SendUnsent(0);
}

Result<size_t> Client::WriteSome(std::span<const iovec> pieces) {
  KIWI_RETURN_IF_ERROR(SendUnsent(MSG_DONTWAIT));
  if (has_unsent()) return size_t{0};
  // Copy the bytes to unsent_ and report them all as accepted, even if the send is short. The TLS
  // session may deliver bytes before it reports them as written, and the caller must know about
  // every command that the server may have seen.
  for (const iovec& piece : pieces) {
    unsent_.append(static_cast<const char*>(piece.iov_base),
                   std::min(piece.iov_len, kChunkBytes - unsent_.size()));
  }
  const size_t taken = unsent_.size();
  (void)SendUnsent(MSG_DONTWAIT);  // If the send fails, the next call reports the error.
  return taken;
}

Status Client::SendUnsent(int flags) {
  std::string_view rest = unsent_;
  int error = 0;
  while (!rest.empty() && (error == 0 || error == EINTR)) {
    const ssize_t n = tls_ != nullptr ? tls_->Write(rest, flags)
                                      : send(fd(), rest.data(), rest.size(), flags | MSG_NOSIGNAL);
    error = n < 0 ? errno : 0;
    if (n > 0) rest.remove_prefix(static_cast<size_t>(n));
  }
  unsent_.erase(0, unsent_.size() - rest.size());
  if (error == 0 || (error == EAGAIN && flags == MSG_DONTWAIT)) return {};
  return BrokenBy(error);
}

Result<std::optional<size_t>> Client::ReadSome(char* out, size_t size) {
  const ssize_t n =
      tls_ != nullptr ? tls_->Read(out, size, MSG_DONTWAIT) : recv(fd(), out, size, MSG_DONTWAIT);
  if (n >= 0) return std::optional(static_cast<size_t>(n));
  if (errno == EAGAIN || errno == EINTR) return std::optional<size_t>();
  return BrokenBy(errno);
}

Status Client::AwaitInput() const {
  pollfd ready = {fd(), POLLIN, 0};
  const int timeout_ms = static_cast<int>(std::min<int64_t>(timeout_ms_, INT_MAX));
  return poll(&ready, 1, timeout_ms > 0 ? timeout_ms : -1) == 0 ? BrokenBy(EAGAIN) : Status();
}

Status Client::ReadReplies(std::vector<Value>* replies) {
  std::array<char, kChunkBytes> bytes;
  do {
    KIWI_ASSIGN_OR_RETURN(const std::optional<size_t> n, ReadSome(bytes.data(), bytes.size()));
    if (!n) return {};
    if (*n == 0) return Broken("Server closed the connection");
    // If feeding fails, the parser reports the error later.
    redisReaderFeed(context_->reader, bytes.data(), *n);
    KIWI_RETURN_IF_ERROR(ParseReplies(replies));
  } while (tls_ != nullptr && tls_->HasBuffered());
  return {};
}

Status Client::ParseReplies(std::vector<Value>* replies) {
  while (true) {
    void* reply = nullptr;
    if (redisReaderGetReply(context_->reader, &reply) != REDIS_OK) {
      return Broken(context_->reader->errstr);
    }
    if (reply == nullptr) return {};
    replies->push_back(Convert(*static_cast<redisReply*>(reply)));
    freeReplyObject(reply);
  }
}

Status Client::Broken(const std::string& why) const {
  return {StatusCode::kNetwork, address_.ToString() + ": " + why};
}

Status Client::BrokenBy(int error) const {
  if (error == EAGAIN) {
    return Broken("no reply within " + std::to_string((timeout_ms_ + 999) / 1000) + " s");
  }
  return Broken(error == EPROTO && tls_ != nullptr ? "TLS: " + tls_->error()
                                                   : std::strerror(error));
}

}  // namespace kiwi::client
