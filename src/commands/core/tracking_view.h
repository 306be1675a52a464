// CLIENT TRACKING as commands see it: the server tells a client which keys that it has read have changed.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

namespace kiwi::commands {

struct TrackingOptions {
  bool broadcast = false;  // BCAST: all keys with one of the prefixes, read or not
  bool opt_in = false;     // OPTIN: only keys read by the command after CLIENT CACHING YES
  bool opt_out = false;    // OPTOUT: not those read by the command after CLIENT CACHING NO
  bool no_loop = false;    // NOLOOP: not what the client changes itself
  uint64_t redirect = 0;   // id of the client that gets the messages; 0: this one
  std::vector<std::string> prefixes;
};

// Of one connection. Used by the thread that executes its commands.
class TrackingView {
 public:
  virtual ~TrackingView() = default;

  virtual const TrackingOptions* options() const = 0;  // null: tracking is off
  virtual bool caching_given() const = 0;              // CLIENT CACHING, for the next command
  virtual bool redirect_broken() const = 0;            // the client that gets the messages has left
  // Replaces the options but for the prefixes, to which those are added.
  virtual void Enable(TrackingOptions options) = 0;
  virtual void Disable() = 0;
  virtual void GiveCaching() = 0;
};

}  // namespace kiwi::commands
