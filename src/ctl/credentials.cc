#include "ctl/credentials.h"

#include "base/process.h"
#include "config/ini_file.h"
#include "config/secrets.h"

namespace kiwi::ctl {

Result<std::string> FindPassword(const std::string& given, const std::string& file) {
  const std::string from_environment = ReadSecretVariable("REDISCLI_AUTH");
  if (!given.empty()) return given;
  if (file.empty()) return from_environment;
  KIWI_ASSIGN_OR_RETURN(const std::string text, config::ReadConfigFile(file));
  const Result<config::Value> password = config::ParseSecret({}, text);
  if (!password.ok()) return password.status().WithContext(file);
  return password->text;
}

tls::ContextOptions ContextOptionsOf(const TlsFlags& flags) {
  const tls::KeyPair own = {.cert_file = flags.cert,
                            .key_file = flags.key.empty() ? flags.cert : flags.key,
                            .key_password = ReadSecretVariable("KIWI_CTL_KEY_PASS")};
  return {.client = own, .ca_cert_file = flags.cacert, .verify_server = !flags.insecure};
}

Status EnableTls(const TlsFlags& flags, client::ConnectOptions* connect) {
  KIWI_ASSIGN_OR_RETURN(connect->tls, tls::Context::Load(ContextOptionsOf(flags)));
  connect->server_name = flags.sni;
  return {};
}

std::vector<std::string> MaskPasswords(std::vector<std::string> args) {
  bool follows_option = false;
  for (std::string& arg : args) {
    const size_t equals = arg.find('=');
    const std::string name = arg.substr(0, equals);
    const bool secret = name == "--password" || name == "--key-command";
    const size_t scheme_end = arg.find("://");
    const size_t at = arg.rfind('@');
    if (follows_option) {
      arg = kMaskedArgument;
    } else if (secret && equals != std::string::npos) {
      arg.replace(equals + 1, arg.size(), kMaskedArgument);
    } else if (at != std::string::npos && scheme_end < at) {
      arg.replace(scheme_end + 3, at - scheme_end - 3, kMaskedArgument);
    }
    follows_option = !follows_option && secret && equals == std::string::npos;
  }
  return args;
}

}  // namespace kiwi::ctl
