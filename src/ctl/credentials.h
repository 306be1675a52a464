// Finds the password and the certificates of kiwi-ctl, and keeps passwords out of the process list.
#pragma once

#include <string>
#include <vector>

#include "base/status.h"
#include "client/client.h"
#include "tls/context.h"

namespace kiwi::ctl {

// Returns `given` if it is not empty, else the content of `file` if that is named, else REDISCLI_AUTH.
// Returns an error if the file cannot be read or is empty.
Result<std::string> FindPassword(const std::string& given, const std::string& file);

// Holds the values of --cacert, --cert, --key, --sni and --insecure.
struct TlsFlags {
  std::string cacert = {};  // Empty means the authorities of the system.
  std::string cert = {};
  std::string key = {};  // Empty means that `cert` holds the key.
  std::string sni = {};
  bool insecure = false;

  bool operator==(const TlsFlags&) const = default;
  bool given() const { return *this != TlsFlags(); }
};

// KIWI_CTL_KEY_PASS holds the password of the key.
tls::ContextOptions ContextOptionsOf(const TlsFlags& flags);
// Loads the files, and makes `connect` use TLS.
Status EnableTls(const TlsFlags& flags, client::ConnectOptions* connect);

// Returns the arguments of kiwi-ctl with the values of --password and --key-command, and the logins in
// URLs, masked.
std::vector<std::string> MaskPasswords(std::vector<std::string> args);

}  // namespace kiwi::ctl
