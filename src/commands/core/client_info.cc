#include "commands/core/client_info.h"

#include <algorithm>
#include <charconv>

namespace kiwi::commands {
namespace {

std::string_view ClientTypeFlag(const ClientInfo& client) {
  switch (client.type) {
    case ClientType::kMaster:
      return "M";
    case ClientType::kReplica:
      return "S";
    case ClientType::kPubsub:
      return "P";
    case ClientType::kNormal:
      return "";
  }
  return "";
}

// Writes "name=value" pairs, separated by spaces.
class LineWriter {
 public:
  explicit LineWriter(std::string* out) : out_(out) {}

  void Text(std::string_view name, std::string_view value) {
    if (!out_->empty()) out_->push_back(' ');
    out_->append(name).push_back('=');
    out_->append(value);
  }
  template <typename T>
  void Number(std::string_view name, T value) {
    char digits[24];
    const auto end = std::to_chars(digits, digits + sizeof(digits), value).ptr;
    Text(name, std::string_view(digits, static_cast<size_t>(end - digits)));
  }

 private:
  std::string* out_;
};

}  // namespace

std::string ReadConsistencyText(const ReadConsistency& consistency) {
  switch (consistency.level) {
    case ReadLevel::kLinearizable:
      return "linearizable";
    case ReadLevel::kBounded:
      return "bounded " + std::to_string(consistency.max_staleness_ms);
    case ReadLevel::kAny:
      return "any";
  }
  return "linearizable";
}

bool ValidClientName(std::string_view name) {
  return std::all_of(name.begin(), name.end(), [](char c) { return c >= '!' && c <= '~'; });
}

std::string_view ClientInfo::ip() const {
  if (unix_socket) return {};
  const std::string_view host = std::string_view(address).substr(0, address.rfind(':'));
  return host.starts_with('[') ? host.substr(1, host.size() - 2) : host;
}

std::string ClientFlags(const ClientInfo& client) {
  std::string flags(client.monitor ? "O" : "");
  flags += ClientTypeFlag(client);
  if (client.queued_commands >= 0) flags += 'x';
  if (client.blocked) flags += 'b';
  if (client.tracking) flags += 't';
  if (client.redirect_broken) flags += 'R';
  if (client.tracks_prefixes) flags += 'B';
  if (client.transaction_dirty) flags += 'd';
  if (client.close_after_reply) flags += 'c';
  if (client.close_soon) flags += 'A';
  if (client.unix_socket) flags += 'U';
  if (client.read_only) flags += 'r';
  if (client.no_evict) flags += 'e';
  if (client.no_touch) flags += 'T';
  if (flags.empty()) flags = "N";
  return flags;
}

std::string FormatClientInfo(const ClientInfo& client) {
  std::string events;
  if (!client.close_after_reply && !client.close_soon) events += 'r';
  if (client.unsent_bytes > 0) events += 'w';

  std::string line;
  LineWriter out(&line);
  out.Number("id", client.id);
  out.Text("addr", client.address);
  out.Text("laddr", client.local_address);
  out.Number("fd", client.fd);
  out.Text("name", client.name);
  out.Number("age", client.age_s);
  out.Number("idle", client.idle_s);
  out.Text("flags", ClientFlags(client));
  out.Text("capa", client.follows_redirects ? "r" : "");
  out.Number("db", client.db);
  out.Number("sub", client.subscriptions);
  out.Number("psub", client.pattern_subscriptions);
  out.Number("ssub", client.shard_subscriptions);
  out.Number("multi", client.queued_commands);
  out.Number("watch", client.watched_keys);
  out.Number("qbuf", client.query_bytes);
  out.Number("qbuf-free", client.query_free_bytes);
  out.Number("argv-mem", client.argument_bytes);
  out.Number("multi-mem", client.queued_bytes);
  out.Number("rbs", client.reply_buffer_bytes);
  out.Number("rbp", client.reply_buffer_peak);
  out.Number("obl", 0);  // Kiwi reports all unsent output under oll and omem.
  out.Number("oll", client.unsent_replies);
  out.Number("omem", client.unsent_bytes);
  out.Number("tot-mem", client.memory_bytes);
  out.Text("events", events);
  out.Text("cmd", client.last_command.empty() ? std::string_view("NULL")
                                              : std::string_view(client.last_command));
  out.Text("user", client.user);
  out.Number("redir", client.tracking_redirect);
  out.Number("resp", client.resp_version);
  out.Text("lib-name", client.library_name);
  out.Text("lib-ver", client.library_version);
  out.Number("tot-net-in", client.input_bytes);
  out.Number("tot-net-out", client.output_bytes);
  out.Number("tot-cmds", client.commands_run);
  out.Text("priority", scheduler::PriorityName(client.priority));
  out.Number("node", client.node);
  return line;
}

bool ClientFilter::Matches(const ClientInfo& client) const {
  if (!ids.empty() && !std::binary_search(ids.begin(), ids.end(), client.id)) return false;
  if (type && *type != client.type) return false;
  if (!address.empty() && address != client.address) return false;
  if (user && *user != client.user) return false;
  if (condition && !condition(client)) return false;
  return except_id == 0 || except_id != client.id;
}

}  // namespace kiwi::commands
