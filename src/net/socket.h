// A connected socket that no loop owns yet.
#pragma once

#include <memory>

#include "tls/session.h"

namespace kiwi::net {

struct Socket {
  int fd = -1;                                  // Non-blocking. The receiver of the struct owns it.
  std::shared_ptr<tls::Session> tls = nullptr;  // Past its handshake. Null for plain text.
};

}  // namespace kiwi::net
