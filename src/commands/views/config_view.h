// Gives commands access to the options and to the files that store options and users.
#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/status.h"

namespace kiwi::commands {

using NameValue = std::pair<std::string, std::string>;
using NameValueViews = std::span<const std::pair<std::string_view, std::string_view>>;

struct ConfigSetError {
  bool unknown = false;  // The option does not exist, and `reason` is unused.
  std::string name;      // The name is spelled as the client wrote it.
  std::string reason;    // The text has no full stop: "argument must be a number".
};

// Implementations are thread-safe.
class ConfigView {
 public:
  virtual ~ConfigView() = default;

  // Returns all options in table order, with lower-case names. Each alias has its own entry.
  virtual std::vector<NameValue> List() const = 0;
  virtual std::string AvailabilityZone() const { return {}; }
  // Sets all of the options or none. Names are case-insensitive and must not repeat.
  virtual std::optional<ConfigSetError> Set(NameValueViews options) = 0;
  // Updates the configuration file. Returns kNotFound if the server has none.
  virtual Status Rewrite() = 0;
  // Replaces the ACL users with those in the aclfile. Error messages are meant for the client.
  virtual Status LoadUsers() = 0;
  // Writes the ACL users to the aclfile. Error messages are meant for the client.
  virtual Status SaveUsers() = 0;
};

}  // namespace kiwi::commands
