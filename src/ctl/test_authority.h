// Creates certificates with which a cluster on this machine can be tried out.
#pragma once

#include <string>

#include "base/status.h"
#include "tls/context.h"

namespace kiwi::ctl {

struct TestCertificates {
  std::string ca_cert_file;
  tls::KeyPair node;    // Valid for localhost, 127.0.0.1 and ::1.
  tls::KeyPair client;  // Names no host, so its holder cannot pose as a node.
};

// Returns the files in `folder`, and creates them first unless an earlier call has done so. The key
// of the authority is not stored.
Result<TestCertificates> ProvideTestCertificates(const std::string& folder);

}  // namespace kiwi::ctl
