#pragma once

#include <cerrno>
#include <cstring>
#include <string>

#include "base/status.h"

namespace kiwi::storage {

// Returns the error of a read that has just set errno: kCorruption if the disk or the file system
// reports lost data, and otherwise kIo.
inline Status ReadError(const std::string& path) {
  const int error = errno;
  const bool lost = error == EIO || error == EBADMSG || error == EUCLEAN;
  return {lost ? StatusCode::kCorruption : StatusCode::kIo,
          "cannot read " + path + ": " + std::strerror(error)};
}

}  // namespace kiwi::storage
