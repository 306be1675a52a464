#include "net/tls/session.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <sys/socket.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <utility>

#include "net/tls/openssl.h"

namespace kiwi::tls {
namespace {

constexpr size_t kRecordBytes = SSL3_RT_MAX_PLAIN_LENGTH;
// Write encrypts about this much per send call, which also limits what a session buffers when the
// socket is full.
constexpr size_t kBatchBytes = 4 * kRecordBytes;
// One Read takes at most about this many bytes from the socket, unless the caller's buffer is
// larger. This keeps a flood of empty TLS records from monopolising the thread.
constexpr size_t kReceiveBytesMax = 4 * kRecordBytes;
// While reading, OpenSSL generates answers to some control messages, such as key updates. These
// answers stay buffered until the next Write, and no output limit covers them. To bound their
// memory, the session fails once about this many bytes of answers are unsent.
constexpr size_t kAnswerBytesMax = 4096;

// A per-thread buffer that sessions borrow as unsent_ while they write, so that an idle session
// needs no buffer of its own.
thread_local std::string spare_buffer;

ssize_t FailWith(int error) {
  errno = error;
  return -1;
}

int VerifyMode(ClientAuth auth) {
  if (auth == ClientAuth::kNo) return SSL_VERIFY_NONE;
  return SSL_VERIFY_PEER | (auth == ClientAuth::kRequired ? SSL_VERIFY_FAIL_IF_NO_PEER_CERT : 0);
}

// Info callback that treats the first renegotiation request as the end of the input. Otherwise
// OpenSSL would refuse each request and continue, and one record can hold thousands of them.
void EndAtRenegotiation(const SSL* ssl, int event, int alert) {
  if (event != SSL_CB_WRITE_ALERT || (alert & 0xff) != SSL_AD_NO_RENEGOTIATION) return;
  SSL_set_shutdown(const_cast<SSL*>(ssl), SSL_get_shutdown(ssl) | SSL_RECEIVED_SHUTDOWN);
}

void AddName(const ASN1_STRING* name, std::vector<std::string>* names) {
  unsigned char* text = nullptr;
  const int size = ASN1_STRING_to_UTF8(&text, name);
  if (size > 0) names->emplace_back(reinterpret_cast<char*>(text), static_cast<size_t>(size));
  OPENSSL_free(text);
}

}  // namespace

const BIO_METHOD* Session::SocketMethod() {
  static const BIO_METHOD* const kMethod = [] {
    BIO_METHOD* const method = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "kiwi");
    BIO_meth_set_read(method, OnRead);
    BIO_meth_set_write(method, OnWrite);
    BIO_meth_set_ctrl(
        method, [](BIO*, int command, long, void*) { return command == BIO_CTRL_FLUSH ? 1L : 0L; });
    return method;
  }();
  return kMethod;
}

Result<std::unique_ptr<Session>> Session::Create(SSL_CTX* context, int fd) {
  std::unique_ptr<Session> session(new Session(SSL_new(context), fd));
  BIO* const bio = session->ssl_ != nullptr ? BIO_new(SocketMethod()) : nullptr;
  if (bio == nullptr) return Status(StatusCode::kNetwork, "cannot start TLS: " + TakeError());
  BIO_set_data(bio, session.get());
  BIO_set_init(bio, 1);
  SSL_set_bio(session->ssl_, bio, bio);
  SSL_set_info_callback(session->ssl_, EndAtRenegotiation);
  return session;
}

Result<std::unique_ptr<Session>> Session::Accept(const Context& context, int fd, ClientAuth auth) {
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<Session> session, Create(context.server_.get(), fd));
  SSL_set_accept_state(session->ssl_);
  SSL_set_verify(session->ssl_, VerifyMode(auth), nullptr);
  // Scope TLS session resumption by the client authentication mode, so that a session from a port
  // that requires no certificate cannot be resumed on a port that does.
  const auto scope = static_cast<unsigned char>(auth);
  SSL_set_session_id_context(session->ssl_, &scope, sizeof scope);
  return session;
}

Result<std::unique_ptr<Session>> Session::Connect(const Context& context, int fd,
                                                  const std::string& host) {
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<Session> session, Create(context.client_.get(), fd));
  SSL* const ssl = session->ssl_;
  SSL_set_connect_state(ssl);
  if (X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(ssl), host.c_str()) == 1) return session;
  SSL_set_hostflags(ssl, kHostFlags);
  // Reject an empty name, for which OpenSSL would skip host name verification, and a leading dot,
  // which it would treat as a wildcard.
  if (host.empty() || host.starts_with('.') || SSL_set1_host(ssl, host.c_str()) != 1 ||
      SSL_set_tlsext_host_name(ssl, host.c_str()) != 1) {
    ERR_clear_error();
    return Status(StatusCode::kNetwork, "cannot start TLS: \"" + host + "\" is not a host name");
  }
  return session;
}

Session::~Session() { SSL_free(ssl_); }

Result<Progress> Session::Handshake() {
  if (SSL_is_init_finished(ssl_) == 0) {
    receive_budget_ = kReceiveBytesMax;
    ERR_clear_error();
    if (SSL_do_handshake(ssl_) != 1) NoteFailure();
  }
  const StatusCode code = error_.empty() ? StatusCode::kNetwork : StatusCode::kInvalidArgument;
  const bool sent = SendUnsent(0);  // If the handshake failed, this sends the TLS alert.
  if (error_.empty() && !sent && errno != EAGAIN) error_ = std::strerror(errno);
  if (error_.empty() && receive_errno_ != 0) error_ = std::strerror(receive_errno_);
  if (error_.empty() && input_ended_) error_ = "closed by the peer";
  if (!error_.empty()) return Status(code, "TLS handshake failed: " + error_);
  if (!sent) return Progress::kWantWrite;
  if (SSL_is_init_finished(ssl_) == 0) return Progress::kWantRead;
  // Enable read-ahead after the handshake, so that one recv can fetch several whole records.
  SSL_set_read_ahead(ssl_, 1);
  established_ = true;
  return Progress::kDone;
}

bool Session::PeerHasUnknownCa() const {
  const long verdict = SSL_get_verify_result(ssl_);
  return verdict == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT ||
         verdict == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY ||
         verdict == X509_V_ERR_UNABLE_TO_VERIFY_LEAF_SIGNATURE ||
         verdict == X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN ||
         verdict == X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT;
}

// --- input ---

int Session::OnRead(BIO* bio, char* out, int size) {
  const int n = static_cast<Session*>(BIO_get_data(bio))->Receive(out, static_cast<size_t>(size));
  // Report the end of the input as "retry", because OpenSSL refuses to write once it has seen EOF.
  BIO_clear_retry_flags(bio);
  if (n < 0) BIO_set_retry_read(bio);
  return n;
}

int Session::Receive(char* out, size_t size) {
  if (receive_budget_ == 0) return -1;
  // During a handshake, send our pending messages first, because the peer waits for them before it
  // sends more.
  if (!established_ && !SendUnsent(0)) return -1;
  // Fail if OpenSSL's answers to control messages pile up in unsent_ (see kAnswerBytesMax). unsent_
  // may also hold the records of a blocked Write; the 2 * unreported_ term allows for those.
  if (unsent_.size() > 2 * unreported_ + kAnswerBytesMax) {
    error_ = "the peer sends too many control messages";
    return -1;
  }
  ssize_t n = 0;
  do {
    n = ::recv(fd_, out, size, receive_flags_);
  } while (n < 0 && errno == EINTR);
  socket_has_more_ = n == static_cast<ssize_t>(size);
  if (n > 0) {
    receive_budget_ -= std::min(receive_budget_, static_cast<size_t>(n));
    return static_cast<int>(n);
  }
  if (n == 0) input_ended_ = true;
  if (n < 0 && errno != EAGAIN) receive_errno_ = errno;
  return -1;
}

void Session::NoteFailure() {
  // Ask the BIO whether more input is needed. SSL_want_read is unreliable here, because it is also
  // true after some fatal errors.
  BIO* const bio = SSL_get_rbio(ssl_);
  const bool needs_input = BIO_should_retry(bio) != 0;
  BIO_clear_retry_flags(bio);
  const bool closed = (SSL_get_shutdown(ssl_) & SSL_RECEIVED_SHUTDOWN) != 0;
  if (needs_input && !closed && error_.empty()) return;
  if (closed && ERR_GET_LIB(ERR_peek_last_error()) != ERR_LIB_SSL) {
    input_ended_ = true;
  } else if (const long verdict = SSL_get_verify_result(ssl_);
             verdict != X509_V_OK && !established_) {
    ERR_clear_error();
    error_ = std::string("bad certificate: ") + X509_verify_cert_error_string(verdict);
  } else if (error_.empty()) {
    error_ = TakeError();
  }
  // Shutting down the read side keeps the socket readable, so a polling caller reads again and sees
  // the error.
  ::shutdown(fd_, SHUT_RD);
}

size_t Session::Decrypt(char* out, size_t size) {
  size_t done = 0;
  while (done < size && error_.empty() && !input_ended_) {
    if (receive_budget_ == 0 && SSL_has_pending(ssl_) == 0) break;
    size_t n = 0;
    if (SSL_read_ex(ssl_, out + done, size - done, &n) != 1) {
      NoteFailure();
      break;
    }
    done += n;
    // Read the socket again only if it probably has more bytes, and `out` has space for a whole
    // record.
    if (!socket_has_more_ || size - done < kBufferedBytesMax) receive_budget_ = 0;
    receive_flags_ = MSG_DONTWAIT;
  }
  return done;
}

ssize_t Session::Read(char* out, size_t size, int flags) {
  receive_budget_ = std::max(size, kReceiveBytesMax);
  receive_flags_ = flags;
  socket_has_more_ = false;
  if (const size_t n = Decrypt(out, size); n > 0) return static_cast<ssize_t>(n);
  if (!error_.empty()) return FailWith(EPROTO);
  if (receive_errno_ != 0) return FailWith(receive_errno_);
  return input_ended_ ? 0 : FailWith(EAGAIN);
}

size_t Session::ReadBuffered(char* out, size_t size) {
  receive_budget_ = 0;
  return Decrypt(out, size);
}

bool Session::HasBuffered() {
  if (!error_.empty() || input_ended_ || SSL_has_pending(ssl_) == 0) return false;
  receive_budget_ = 0;
  char byte = 0;
  if (SSL_peek(ssl_, &byte, 1) == 1) return true;
  NoteFailure();
  return false;
}

// --- output ---

int Session::OnWrite(BIO* bio, const char* bytes, int size) {
  std::string& unsent = static_cast<Session*>(BIO_get_data(bio))->unsent_;
  if (unsent.empty() && unsent.capacity() < spare_buffer.capacity()) unsent.swap(spare_buffer);
  unsent.append(bytes, static_cast<size_t>(size));
  return size;
}

bool Session::SendUnsent(int flags) {
  if (unsent_.empty()) return true;
  ssize_t sent = 0;
  do {
    sent = ::send(fd_, unsent_.data(), unsent_.size(), flags | MSG_NOSIGNAL);
  } while (sent < 0 && errno == EINTR);
  if (sent < 0) return false;
  unsent_.erase(0, static_cast<size_t>(sent));
  if (!unsent_.empty()) {
    errno = EAGAIN;
    return false;
  }
  if (unsent_.capacity() > spare_buffer.capacity()) unsent_.swap(spare_buffer);
  unsent_.shrink_to_fit();
  return true;
}

bool Session::Encrypt(std::string_view bytes) {
  size_t n = 0;
  if (bytes.empty() || SSL_write_ex(ssl_, bytes.data(), bytes.size(), &n) == 1) {
    unreported_ += n;
    return true;
  }
  error_ = TakeError();
  return false;
}

bool Session::EncryptBatch(std::span<const iovec> pieces, size_t offset) {
  char record[kRecordBytes];
  size_t gathered = 0;
  for (const iovec& piece : pieces) {
    std::string_view rest(static_cast<const char*>(piece.iov_base), piece.iov_len);
    const size_t skipped = std::min(offset, rest.size());
    rest.remove_prefix(skipped);
    offset -= skipped;
    while (!rest.empty()) {
      if (unreported_ >= kBatchBytes) return true;
      const std::string_view part = rest.substr(0, kRecordBytes - gathered);
      rest.remove_prefix(part.size());
      if (gathered == 0 && (part.size() == kRecordBytes || &piece == &pieces.back())) {
        if (!Encrypt(part)) return false;
        continue;
      }
      gathered += part.copy(record + gathered, part.size());
      if (gathered == kRecordBytes && !Encrypt({record, std::exchange(gathered, 0)})) return false;
    }
  }
  return Encrypt({record, gathered});
}

// Reports bytes as written only once the socket has accepted their TLS records. So the caller's
// output queue is empty exactly when the session has nothing left to send.
ssize_t Session::Write(std::span<const iovec> pieces, int flags) {
  if (!error_.empty()) return FailWith(EPROTO);
  receive_budget_ = 0;
  size_t offered = 0;
  for (const iovec& piece : pieces) offered += piece.iov_len;
  size_t written = 0;
  while (written < offered) {
    if (unreported_ == 0 && !EncryptBatch(pieces, written)) return FailWith(EPROTO);
    if (!SendUnsent(flags)) return written > 0 ? static_cast<ssize_t>(written) : -1;
    const size_t n = std::min(unreported_, offered - written);
    unreported_ -= n;
    written += n;
  }
  return static_cast<ssize_t>(written);
}

ssize_t Session::Write(std::string_view bytes, int flags) {
  const iovec piece{const_cast<char*>(bytes.data()), bytes.size()};
  return Write(std::span(&piece, 1), flags);
}

void Session::Shutdown() {
  receive_budget_ = 0;
  if (error_.empty() && unreported_ == 0 && SSL_shutdown(ssl_) < 0) ERR_clear_error();
  SendUnsent(MSG_DONTWAIT);
}

bool Session::PeerIs(const std::string& host) const {
  return IsIssuedFor(SSL_get0_peer_certificate(ssl_), host);
}

std::vector<std::string> Session::PeerNames(NameField field) const {
  std::vector<std::string> names;
  const X509* const certificate = SSL_get0_peer_certificate(ssl_);
  if (certificate == nullptr || field == NameField::kNone) return names;
  if (field == NameField::kCommonName) {
    const X509_NAME* const subject = X509_get_subject_name(certificate);
    const int at = X509_NAME_get_index_by_NID(subject, NID_commonName, -1);
    if (at >= 0) AddName(X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, at)), &names);
  } else {
    auto* const all = static_cast<GENERAL_NAMES*>(
        X509_get_ext_d2i(certificate, NID_subject_alt_name, nullptr, nullptr));
    for (int i = 0; i < sk_GENERAL_NAME_num(all); ++i) {
      const GENERAL_NAME* const name = sk_GENERAL_NAME_value(all, i);
      if (name->type == GEN_URI) AddName(name->d.uniformResourceIdentifier, &names);
    }
    GENERAL_NAMES_free(all);
  }
  ERR_clear_error();
  return names;
}

}  // namespace kiwi::tls
