// CLIENT TRACKING and its kin.
#include <algorithm>
#include <string>
#include <utility>

#include "commands/core/args.h"
#include "commands/session/client_commands.h"
#include "commands/views/server_view.h"
#include "commands/views/session_view.h"
#include "commands/views/tracking_view.h"

namespace kiwi::commands {
namespace {

bool Overlap(std::string_view a, std::string_view b) {
  const size_t common = std::min(a.size(), b.size());
  return a.substr(0, common) == b.substr(0, common);
}

bool ClientExists(Context& ctx, uint64_t id) {
  return !ctx.server->clients->List({.ids = {id}}).empty();
}

// Returns false, with the reply written, if the options make no sense by themselves.
bool ParseOptions(Context& ctx, TrackingOptions* options) {
  for (size_t i = 3; i < ctx.args.size(); ++i) {
    const std::string_view option = ctx.args[i];
    const bool has_value = i + 1 < ctx.args.size();
    if (EqualsIgnoreCase(option, "redirect") && has_value) {
      if (options->redirect != 0) {
        ctx.reply.Error("ERR A client can only redirect to a single other client");
        return false;
      }
      int64_t id = 0;
      if (!IntArg(ctx, ctx.args[++i], &id)) return false;
      options->redirect = static_cast<uint64_t>(id);
      if (id <= 0 || !ClientExists(ctx, options->redirect)) {
        ctx.reply.Error("ERR The client ID you want redirect to does not exist");
        return false;
      }
    } else if (EqualsIgnoreCase(option, "prefix") && has_value) {
      options->prefixes.emplace_back(ctx.args[++i]);
    } else if (EqualsIgnoreCase(option, "bcast")) {
      options->broadcast = true;
    } else if (EqualsIgnoreCase(option, "optin")) {
      options->opt_in = true;
    } else if (EqualsIgnoreCase(option, "optout")) {
      options->opt_out = true;
    } else if (EqualsIgnoreCase(option, "noloop")) {
      options->no_loop = true;
    } else {
      ctx.reply.Error(kSyntaxError);
      return false;
    }
  }
  return true;
}

// The error for options that do not fit together, or not to those in force (null: none); empty: they do.
std::string FindConflict(const TrackingOptions& wanted, const TrackingOptions* present) {
  constexpr std::string_view kSwitch =
      " before disabling tracking for this client, and then re-enabling it with a different mode.";
  if (!wanted.prefixes.empty() && !wanted.broadcast) {
    return "ERR PREFIX option requires BCAST mode to be enabled";
  }
  if (present != nullptr && present->broadcast != wanted.broadcast) {
    return "ERR You can't switch BCAST mode on/off" + std::string(kSwitch);
  }
  if (wanted.broadcast && (wanted.opt_in || wanted.opt_out)) {
    return "ERR OPTIN and OPTOUT are not compatible with BCAST";
  }
  if (wanted.opt_in && wanted.opt_out) {
    return "ERR You can't specify both OPTIN mode and OPTOUT mode";
  }
  if (present != nullptr &&
      ((wanted.opt_in && present->opt_out) || (wanted.opt_out && present->opt_in))) {
    return "ERR You can't switch OPTIN/OPTOUT mode" + std::string(kSwitch);
  }
  const auto conflict = [](const std::string& a, std::string_view with, const std::string& b) {
    return "ERR Prefix '" + a + "' overlaps with " + std::string(with) + " prefix '" + b +
           "'. Prefixes for a single client must not overlap.";
  };
  for (size_t i = 0; i < wanted.prefixes.size(); ++i) {
    const std::string& prefix = wanted.prefixes[i];
    if (present != nullptr) {
      for (const std::string& other : present->prefixes) {
        if (Overlap(prefix, other)) return conflict(prefix, "an existing", other);
      }
    }
    for (size_t j = i + 1; j < wanted.prefixes.size(); ++j) {
      if (Overlap(prefix, wanted.prefixes[j])) {
        return conflict(prefix, "another provided", wanted.prefixes[j]);
      }
    }
  }
  return {};
}

}  // namespace

void ClientTracking(Context& ctx) {
  TrackingView& tracking = ctx.session->tracking();
  TrackingOptions options;
  if (!ParseOptions(ctx, &options)) return;
  if (EqualsIgnoreCase(ctx.args[2], "off")) {
    tracking.Disable();
    return ctx.reply.Ok();
  }
  if (!EqualsIgnoreCase(ctx.args[2], "on")) return ctx.reply.Error(kSyntaxError);
  if (const std::string conflict = FindConflict(options, tracking.options()); !conflict.empty()) {
    return ctx.reply.Error(conflict);
  }
  tracking.Enable(std::move(options));
  ctx.reply.Ok();
}

void ClientCaching(Context& ctx) {
  TrackingView& tracking = ctx.session->tracking();
  const TrackingOptions* const options = tracking.options();
  if (options == nullptr) {
    return ctx.reply.Error(
        "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or "
        "OPTOUT mode enabled");
  }
  const bool yes = EqualsIgnoreCase(ctx.args[2], "yes");
  if (!yes && !EqualsIgnoreCase(ctx.args[2], "no")) return ctx.reply.Error(kSyntaxError);
  if (yes && !options->opt_in) {
    return ctx.reply.Error(
        "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.");
  }
  if (!yes && !options->opt_out) {
    return ctx.reply.Error(
        "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.");
  }
  tracking.GiveCaching();
  ctx.reply.Ok();
}

void ClientGetRedir(Context& ctx) {
  const TrackingOptions* const options = ctx.session->tracking().options();
  ctx.reply.Integer(options == nullptr ? -1 : static_cast<int64_t>(options->redirect));
}

void ClientTrackingInfo(Context& ctx) {
  const TrackingView& tracking = ctx.session->tracking();
  const TrackingOptions* const options = tracking.options();
  std::vector<std::string_view> flags = {options == nullptr ? "off" : "on"};
  if (options != nullptr) {
    if (options->broadcast) flags.emplace_back("bcast");
    if (options->opt_in) flags.emplace_back("optin");
    if (options->opt_in && tracking.caching_given()) flags.emplace_back("caching-yes");
    if (options->opt_out) flags.emplace_back("optout");
    if (options->opt_out && tracking.caching_given()) flags.emplace_back("caching-no");
    if (options->no_loop) flags.emplace_back("noloop");
    if (tracking.redirect_broken()) flags.emplace_back("broken_redirect");
  }
  ctx.reply.Map(3);
  ctx.reply.Bulk("flags");
  ctx.reply.Set(flags.size());
  for (const std::string_view flag : flags) ctx.reply.Bulk(flag);
  ctx.reply.Bulk("redirect");
  ctx.reply.Integer(options == nullptr ? -1 : static_cast<int64_t>(options->redirect));
  ctx.reply.Bulk("prefixes");
  ctx.reply.Array(options == nullptr ? 0 : options->prefixes.size());
  if (options == nullptr) return;
  for (const std::string& prefix : options->prefixes) ctx.reply.Bulk(prefix);
}

}  // namespace kiwi::commands
