// The INFO command. It only selects the sections; each feature supplies its own fields
// (base/metrics/report.h).

#include <string>

#include "base/metrics/report.h"
#include "clients/connection/client_registry.h"
#include "commands/acl/users.h"
#include "commands/core/args.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"

namespace kiwi::commands {
namespace {

constexpr metrics::Sections kNamedSections = metrics::kInfoSections & ~metrics::kInfoSentinel;
constexpr metrics::Sections kAllSections = kNamedSections & ~metrics::kInfoHistory;
constexpr metrics::Sections kDefaultSections =
    kAllSections &
    ~(metrics::kInfoTls | metrics::kInfoCommands | metrics::kInfoLatencies | metrics::kInfoUsers);

// Ignores unknown names, as Redis does.
metrics::Sections SelectSections(Args names) {
  if (names.empty()) return kDefaultSections;
  metrics::Sections sections = 0;
  for (const std::string_view name : names) {
    if (EqualsIgnoreCase(name, "default")) sections |= kDefaultSections;
    if (EqualsIgnoreCase(name, "all") || EqualsIgnoreCase(name, "everything"))
      sections |= kAllSections;
    sections |= metrics::InfoSectionNamed(name) & kNamedSections;
  }
  return sections;
}

// Applications often get INFO for their libraries, and must not learn about other users from it.
bool MaySeeOtherUsers(const Context& ctx) {
  const std::string_view args[] = {"client", "list"};
  return ctx.session != nullptr &&
         !ctx.session->user().permissions.Check(*CommandTable::Get().Find(args), args, 0);
}

void Info(Context& ctx) {
  metrics::Sections sections = SelectSections(ctx.args.subspan(1));
  if ((sections & metrics::kInfoUsers) != 0 && !MaySeeOtherUsers(ctx))
    sections &= ~metrics::kInfoUsers;
  const std::string text =
      ctx.server->statistics->Collect(sections, UsesTls(ctx.session), ctx.db.index()).InfoText();
  // Look at the text, because the role may have changed again since it was collected.
  if (ctx.session != nullptr && (sections & metrics::kInfoReplication) != 0) {
    const bool primary = text.find("\nrole:master") != std::string::npos;
    ctx.server->clients->NoteToldRole(ctx.session->id(), primary);
  }
  ctx.reply.Verbatim(text);
}

constexpr CommandSpec kInfoCommands[] = {
    Spec("info", Info, -1, kLoading | kStale, kNoKeys,
         {"[section...]", "1.0.0", "O(1)", "Returns the server's state and statistics as text."},
         {.categories = kCatDangerous,
          .tips = "nondeterministic_output request_policy:all_shards response_policy:special"}),
};

}  // namespace

Family InfoCommands() { return {Group::kServer, kInfoCommands}; }

}  // namespace kiwi::commands
