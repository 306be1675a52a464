#include "clients/pubsub/monitors.h"

#include <cstdio>
#include <string>
#include <utility>

#include "commands/core/redact.h"

namespace kiwi::pubsub {
namespace {

// Quotes an argument as MONITOR does in Redis.
void AppendQuoted(std::string_view text, std::string* out) {
  static constexpr std::string_view kEscaped = "\\\"\n\r\t\a\b";
  static constexpr std::string_view kLetters = "\\\"nrtab";
  static constexpr char kHex[] = "0123456789abcdef";
  *out += '"';
  for (const char c : text) {
    const auto byte = static_cast<uint8_t>(c);
    if (const size_t i = kEscaped.find(c); i != std::string_view::npos) {
      *out += '\\';
      *out += kLetters[i];
    } else if (byte >= ' ' && byte < 0x7f) {
      *out += c;
    } else {
      *out += "\\x";
      *out += kHex[byte >> 4];
      *out += kHex[byte & 15];
    }
  }
  *out += '"';
}

}  // namespace

void Monitors::Add(std::shared_ptr<connection::PushQueue> client) {
  MutexLock lock(mu_);
  clients_.push_back(std::move(client));
  any_ = true;
}

void Monitors::Remove(const connection::PushQueue& client) {
  MutexLock lock(mu_);
  std::erase_if(clients_, [&client](const auto& each) { return each.get() == &client; });
  any_ = !clients_.empty();
}

void Monitors::Tell(const commands::Command& command, commands::Args args, int db,
                    std::string_view client_address) {
  if (const connection::PushMessage line = Describe(command, args, db, client_address)) Send(line);
}

connection::PushMessage Monitors::Describe(const commands::Command& command, commands::Args args,
                                           int db, std::string_view client_address) const {
  const bool skipped = command.Is(commands::kSkipMonitor) && !command.Is(commands::kScript);
  if (skipped || command.Is(commands::kAdmin)) return nullptr;
  const int64_t now_us = clock_->WallUs();
  char time[48];
  std::snprintf(time, sizeof(time), "+%lld.%06lld [%d ", static_cast<long long>(now_us / 1'000'000),
                static_cast<long long>(now_us % 1'000'000), db);
  auto line = std::make_shared<std::string>(time);
  if (client_address.starts_with('/')) {  // A Unix socket has the address "/path:0".
    line->append("unix:").append(client_address.substr(0, client_address.rfind(':')));
  } else {
    *line += client_address;
  }
  *line += ']';
  for (const std::string_view arg : commands::RedactedArgs(command, args)) {
    *line += ' ';
    AppendQuoted(arg, line.get());
  }
  *line += "\r\n";
  return line;
}

void Monitors::Send(const connection::PushMessage& line) {
  MutexLock lock(mu_);
  for (const std::shared_ptr<connection::PushQueue>& client : clients_) client->Add(line);
}

}  // namespace kiwi::pubsub
