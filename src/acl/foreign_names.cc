#include "acl/foreign_names.h"

#include <algorithm>
#include <string>

#include "acl/rules.h"
#include "base/text.h"

namespace kiwi::acl {
namespace {

// A name that ends with a dot or a bar stands for all names that begin with it.
constexpr std::string_view kForeignNames[] = {
    // Modules
    "@bloom", "@cms", "@cuckoo", "@json", "@search", "@tdigest", "@timeseries", "@topk", "_ft.",
    "bf.", "cf.", "cms.", "ft.", "json.", "search.", "tdigest.", "timeseries.", "topk.", "ts.",
    // Arrays and vector sets
    "@array", "arcount", "ardel", "ardelrange", "arget", "argetrange", "argrep", "arinfo",
    "arinsert", "arlastitems", "arlen", "armget", "armset", "arnext", "arop", "arring", "arscan",
    "arseek", "arset", "vadd", "vcard", "vdim", "vemb", "vgetattr", "vinfo", "vismember", "vlinks",
    "vrandmember", "vrange", "vrem", "vsetattr", "vsim",
    // Other commands
    "cluster|cancelslotmigrations", "cluster|flushslot", "cluster|getslotmigrations",
    "cluster|migrateslots", "cluster|migration", "cluster|syncslots", "hotkeys", "hotkeys|",
    "increx", "trimslots", "xcfgset", "xidmprecord", "xnack"};

}  // namespace

bool IsForeignName(std::string_view name) {
  const std::string lower = AsciiLower(name);
  return std::ranges::any_of(kForeignNames, [&](std::string_view foreign) {
    const bool is_prefix = foreign.ends_with('.') || foreign.ends_with('|');
    return is_prefix ? lower.starts_with(foreign) && !HasBlanks(lower) : lower == foreign;
  });
}

}  // namespace kiwi::acl
