#include "acl/audit_log.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <nlohmann/json.hpp>

#include "base/log.h"
#include "commands/core/once_call.h"

namespace kiwi::acl {
namespace {

using AuditLine = nlohmann::ordered_json;

constexpr size_t kAuditKeysMax = 16;
// Large enough for the names of all options, and small enough for a line to fit into the smallest
// queue.
constexpr size_t kAuditNamesBytesMax = 16 << 10;
constexpr size_t kAuditNameBytesMax = 256;

// The arguments that name what a command acts on. All other arguments may be values or secrets.
struct NamingArgs {
  std::string_view command;
  size_t first;
  size_t step = 0;  // 0 if there is only one such argument.
};
constexpr NamingArgs kNamingArgs[] = {
    {"acl|deluser", 2, 1},    {"acl|getuser", 2},
    {"acl|setuser", 2},       {"config|get", 2, 1},
    {"config|set", 2, 2},     {"evalsha", 1},
    {"evalsha_ro", 1},        {"fcall", 1},
    {"fcall_ro", 1},          {"function|delete", 2},
    {"raft.backup", 1},       {"raft.transfer_leader", 1},
    {"raft.node|add", 2},     {"raft.node|remove", 2},
    {"raft.node|promote", 2}, {"shard|add", 2},
    {"shard|drain", 2},       {"shard|remove", 2},
};

// Returns printable ASCII from which the bytes can be recovered, unless it ends with "\...".
std::string AuditText(std::string_view bytes) {
  std::string text;
  for (const char c : bytes.substr(0, kAuditNameBytesMax)) {
    if (c >= ' ' && c <= '~' && c != '\\') {
      text += c;
    } else {
      text += fmt::format("\\x{:02x}", static_cast<unsigned char>(c));
    }
  }
  return bytes.size() > kAuditNameBytesMax ? text + "\\..." : text;
}

// Takes every `step`th name.
void AddAuditNames(const auto& names, size_t first, size_t step, AuditCall* call) {
  size_t bytes = 0;
  for (size_t i = first; i < names.size(); i += step) {
    ++call->name_count;
    if (bytes >= kAuditNamesBytesMax) continue;
    bytes += call->names.emplace_back(AuditText(names[i])).size() + 3;  // Two quotes and a comma.
  }
}

void AddNamingArgs(const commands::Command& command, commands::Args args, AuditCall* call) {
  const auto* const row = std::ranges::find(kNamingArgs, command.full_name, &NamingArgs::command);
  if (row == std::end(kNamingArgs)) return;
  AddAuditNames(args, row->first, row->step != 0 ? row->step : args.size(), call);
}

void WriteAuditNames(const AuditCall& call, AuditLine& line) {
  if (!call.names.empty()) line["names"] = call.names;
  if (call.name_count > call.names.size()) line["name_count"] = call.name_count;
}

void AddAuditKeys(const commands::Command& command, commands::Args args, AuditCall* call) {
  std::vector<int> positions;
  if (!commands::CommandTable::ArityOk(command, args.size()) ||
      !commands::CommandTable::KeyPositions(command, args, &positions)) {
    return;
  }
  call->key_count = positions.size();
  positions.resize(std::min(positions.size(), kAuditKeysMax));
  for (const int i : positions) call->keys.push_back(AuditText(args[static_cast<size_t>(i)]));
}

AuditLine BeginAuditLine(Clock& clock, uint64_t node_id, std::string_view event) {
  AuditLine line;
  line["time"] = UtcText(clock.WallUs());
  line["node"] = node_id;
  line["event"] = event;
  return line;
}

void AddAuditClient(const AuditClient& client, AuditLine& line) {
  line["user"] = client.user ? AuditLine(AuditText(*client.user)) : AuditLine();
  line["client"] = AuditText(client.address);
  line["client_id"] = client.id;
  if (client.sentinel_port) line["port"] = "sentinel";
}

std::string EndAuditLine(const AuditLine& line) {
  return line.dump(-1, ' ', true, AuditLine::error_handler_t::replace) + '\n';
}

}  // namespace

Status AuditLog::Open() {
  if (options_.file.empty()) return {};
  // A writer that is stuck in disk I/O may outlive the node's clock.
  auto describe_loss = [node = options_.node_id](std::string_view reason, uint64_t count) {
    AuditLine line = BeginAuditLine(SystemClock(), node, "lost");
    line["reason"] = reason;
    line["count"] = count;
    return EndAuditLine(line);
  };
  auto file = AuditFile::Open(options_.file, options_.queue_bytes, describe_loss);
  if (!file.ok()) return file.status().WithContext("log.audit-file");
  file_ = std::move(*file);
  file_->Add(EndAuditLine(BeginAuditLine(*clock_, options_.node_id, "start")), AuditClass::kAction);
  return {};
}

void AuditLog::Close() {
  if (!enabled()) return;
  file_->Add(EndAuditLine(BeginAuditLine(*clock_, options_.node_id, "stop")), AuditClass::kAction);
  file_.reset();
}

std::optional<AuditCall> AuditLog::Describe(const commands::Command& command, commands::Args args,
                                            AuditResult result, std::string_view error,
                                            const Denied& denied) const {
  const std::optional<commands::InnerCall> once = commands::FindInnerCall(command, args);
  const commands::InnerCall inner = once.value_or(commands::InnerCall{command, args});
  const bool script = inner.command.Is(commands::kScript);
  // A client can choose the reply of a script, and that of ONCE through its receipt.
  if (result == AuditResult::kError && (script || once)) error = {};
  if (denied) error = "NOPERM";
  const bool anonymous = error.starts_with("NOAUTH ");
  if (denied || anonymous || (result == AuditResult::kRefused && error.ends_with(kOptionDenied)))
    result = AuditResult::kDenied;

  // A script whose outcome is unknown may have called any command.
  const bool always = result == AuditResult::kDenied || (script && result == AuditResult::kUnknown);
  const uint32_t categories = AclCategories(*command.spec) | AclCategories(*inner.command.spec);
  if (!always && (categories & options_.categories) == 0) return std::nullopt;

  AuditCall call;
  call.command = &inner.command;
  call.result = result;
  call.error = AuditText(error.substr(0, error.find(' ')));
  call.denied = denied.kind;
  if (once) call.context = "once";
  // In a malformed call, a password may stand in the place of a name.
  if (result == AuditResult::kOk || result == AuditResult::kUnknown)
    AddNamingArgs(inner.command, inner.args, &call);
  if (!options_.keys || anonymous) return call;
  if (denied.kind == DeniedKind::kKey || denied.kind == DeniedKind::kChannel) {
    (denied.kind == DeniedKind::kKey ? call.keys : call.names).push_back(AuditText(denied.object));
  } else {
    AddAuditKeys(command, args, &call);
  }
  return call;
}

void AuditLog::AddCall(const AuditClient& client, const AuditCall& call) {
  static constexpr std::string_view kResults[] = {"ok", "error", "refused", "denied", "unknown"};
  if (!enabled()) return;
  AuditLine line = BeginAuditLine(*clock_, options_.node_id, "command");
  AddAuditClient(client, line);
  line["db"] = call.db;
  line["command"] = call.command->full_name;
  if (!call.context.empty()) line["context"] = call.context;
  if (!call.keys.empty()) line["keys"] = call.keys;
  if (call.key_count > call.keys.size()) line["key_count"] = call.key_count;
  WriteAuditNames(call, line);
  line["result"] = kResults[static_cast<size_t>(call.result)];
  if (!call.error.empty()) line["error"] = call.error;
  if (call.denied != DeniedKind::kNothing) line["reason"] = DeniedReason(call.denied);
  if (call.log_index != 0) line["index"] = call.log_index;
  if (call.count > 1) line["count"] = call.count;
  const AuditClass of_user =
      call.result == AuditResult::kDenied ? AuditClass::kAccess : AuditClass::kAction;
  file_->Add(EndAuditLine(line), client.user ? of_user : AuditClass::kStranger);
}

void AuditLog::AddLogin(const AuditClient& client, bool accepted, LoginMethod method) {
  if (!enabled()) return;
  AuditLine line = BeginAuditLine(*clock_, options_.node_id, "login");
  AddAuditClient(client, line);
  if (method == LoginMethod::kCertificate) line["method"] = "certificate";
  line["result"] = accepted ? "ok" : "denied";
  // The Sentinel port may have no password.
  const bool stranger = !accepted || client.sentinel_port;
  file_->Add(EndAuditLine(line), stranger ? AuditClass::kStranger : AuditClass::kAccess);
}

void AuditLog::AddAdmission(uint64_t member, std::string_view address) {
  if (!enabled()) return;
  AuditLine line = BeginAuditLine(*clock_, options_.node_id, "admission");
  line["member"] = member;
  line["address"] = AuditText(address);
  file_->Add(EndAuditLine(line), AuditClass::kAction);
}

void AuditLog::AddRecovery(std::string_view request) {
  if (!enabled()) return;
  AuditLine line = BeginAuditLine(*clock_, options_.node_id, "recovery");
  line["request"] = request;
  file_->Add(EndAuditLine(line), AuditClass::kAction);
}

void AuditLog::AddVoid(std::string_view position, std::string_view command) {
  if (!enabled()) return;
  AuditLine line = BeginAuditLine(*clock_, options_.node_id, "void");
  line["position"] = position;
  line["command"] = AuditText(command);
  file_->Add(EndAuditLine(line), AuditClass::kAction);
}

void AuditLog::AddUsersLoaded(const AuditClient& client, const std::vector<std::string>& users) {
  if (!enabled()) return;
  AuditLine line = BeginAuditLine(*clock_, options_.node_id, "users_loaded");
  AddAuditClient(client, line);
  AuditCall call;
  AddAuditNames(users, 0, 1, &call);
  WriteAuditNames(call, line);
  file_->Add(EndAuditLine(line), AuditClass::kAction);
}

void AuditLog::AddRevocation(const AuditClient& client) {
  if (!enabled()) return;
  AuditLine line = BeginAuditLine(*clock_, options_.node_id, "login_revoked");
  AddAuditClient(client, line);
  file_->Add(EndAuditLine(line), AuditClass::kAccess);
}

}  // namespace kiwi::acl
