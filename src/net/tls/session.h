// Runs TLS on one socket, which may be blocking or not.
//
// A blocking client calls Connect, then Handshake once, and then Read and Write in place of recv
// and send. The socket's timeouts apply: after one, Handshake returns kWantRead or kWantWrite, and
// Read and Write fail with EAGAIN.
#pragma once

#include <sys/types.h>
#include <sys/uio.h>

#include <cstddef>
#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "net/tls/context.h"

struct bio_st;
struct bio_method_st;
struct ssl_st;

namespace kiwi::tls {

// Whether a client must present a certificate. With kOptional, a certificate that is presented must
// still be valid.
enum class ClientAuth : uint8_t { kNo, kOptional, kRequired };

// Selects which names to take from a certificate: none, the subject's common name, or the URIs
// among its alternative names.
enum class NameField : uint8_t { kNone, kCommonName, kUri };

enum class Progress : uint8_t { kDone, kWantRead, kWantWrite };

// Upper bound on the received bytes that a Session buffers internally.
inline constexpr size_t kBufferedBytesMax = 20 << 10;

// One thread at a time may use a session. It does not own its socket, and never raises SIGPIPE.
class Session {
 public:
  // Creates the server's side. The context must have a server certificate.
  static Result<std::unique_ptr<Session>> Accept(const Context& context, int fd, ClientAuth auth);
  // Creates the client's side. The server's certificate must name `host`, a name or an address.
  static Result<std::unique_ptr<Session>> Connect(const Context& context, int fd,
                                                  const std::string& host);
  ~Session();
  Session(const Session&) = delete;
  Session& operator=(const Session&) = delete;

  // Advances the handshake as far as the socket allows, without reading past the end of the
  // handshake. Returns kNetwork if the connection fails, and kInvalidArgument for a TLS error such
  // as a rejected certificate. All methods below require a finished handshake.
  Result<Progress> Handshake();

  // Works like recv; `flags` may be MSG_DONTWAIT. Returns 0 at the end of the input, after which
  // Write still works. If errno is EPROTO, error() has the reason. May fail with EAGAIN even if the
  // socket was readable. If the call fills `out`, the session may hold further bytes, which poll
  // does not report.
  ssize_t Read(char* out, size_t size, int flags = 0);
  // Reads buffered bytes without touching the socket.
  size_t ReadBuffered(char* out, size_t size);
  // Returns true if Read would return bytes without touching the socket. Check it before polling.
  bool HasBuffered();

  // Works like sendmsg; `flags` may be MSG_DONTWAIT. Small pieces are combined into one TLS record.
  // After a short write, the next call must start with the unwritten bytes, though they may have
  // moved in memory.
  ssize_t Write(std::span<const iovec> pieces, int flags = 0);
  ssize_t Write(std::string_view bytes, int flags = 0);
  // Sends close_notify if the socket has space for it. Never blocks.
  void Shutdown();

  // Returns true if no trusted CA has signed the peer's certificate. Unlike the other methods, this
  // one may be called after a failed handshake.
  bool PeerHasUnknownCa() const;
  // Returns true if the peer has presented a certificate for `host`, a name or an address. A name
  // with a leading dot matches all its subdomains.
  bool PeerIs(const std::string& host) const;
  // Returns the selected names from the peer's certificate, in order. They may contain arbitrary
  // bytes.
  std::vector<std::string> PeerNames(NameField field) const;
  const std::string& error() const { return error_; }

 private:
  Session(ssl_st* ssl, int fd) : ssl_(ssl), fd_(fd) {}
  static Result<std::unique_ptr<Session>> Create(ssl_ctx_st* context, int fd);

  // OpenSSL reaches the socket only through these functions.
  static const bio_method_st* SocketMethod();
  static int OnRead(bio_st* bio, char* out, int size);
  static int OnWrite(bio_st* bio, const char* bytes, int size);

  // Reads from the socket unless receive_budget_ is used up. Returns the number of bytes, or -1 if
  // there are none.
  int Receive(char* out, size_t size);
  size_t Decrypt(char* out, size_t size);
  // Call after an OpenSSL read or handshake step has failed. Sets error_ or input_ended_, unless
  // OpenSSL merely needs more input.
  void NoteFailure();
  // Encrypts `bytes` and appends the TLS records to `unsent_`. Returns false on error.
  bool Encrypt(std::string_view bytes);
  // Encrypts a limited number of bytes, beginning `offset` bytes into the pieces.
  bool EncryptBatch(std::span<const iovec> pieces, size_t offset);
  // Writes `unsent_` to the socket. Returns false, and sets errno, if not all of it could be sent.
  bool SendUnsent(int flags);

  ssl_st* const ssl_;
  const int fd_;
  std::string error_;  // Non-empty once the session is broken.
  bool established_ = false;
  bool input_ended_ = false;

  // State of the current call.
  size_t receive_budget_ = 0;  // approximate bytes left to read from the socket
  int receive_flags_ = 0;
  int receive_errno_ = 0;
  bool socket_has_more_ = false;  // The last recv filled its buffer.

  std::string unsent_;  // encrypted, but not yet accepted by the socket
  // Plaintext bytes that Write has encrypted, but has not yet counted in a return value.
  size_t unreported_ = 0;
};

}  // namespace kiwi::tls
