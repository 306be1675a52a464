#include "connection/client_settings.h"

#include <algorithm>
#include <utility>

namespace kiwi::connection {

using runtime::Priority;

ClientSettings::ClientSettings(DebugAccess debug_access) : debug_access_(debug_access) {
  const auto commands = static_cast<size_t>(commands::CommandTable::Get().id_count());
  for (PriorityTable& table : default_priorities_) {
    table = PriorityTable(commands);
    for (auto& priority : table) priority = Priority::kNormal;
  }
}

void ClientSettings::AtomicOutputLimit::Set(const OutputLimit& limit) {
  hard_bytes = limit.hard_bytes;
  soft_bytes = limit.soft_bytes;
  soft_seconds = limit.soft_seconds;
}

void ClientSettings::SetOutputLimits(const OutputLimit& normal, const OutputLimit& pubsub,
                                     const OutputLimit& replica) {
  normal_output_.Set(normal);
  pubsub_output_.Set(pubsub);
  replica_output_.Set(replica);
}

void ClientSettings::SetDefaultPriorities(Priority others, UserPriorities users,
                                          const std::vector<std::string>& high,
                                          const std::vector<std::string>& low) {
  const auto fill = [&](PriorityTable& table, Priority rest, Priority highest) {
    for (auto& priority : table) priority = rest;
    const auto set = [&](const std::vector<std::string>& names, Priority priority) {
      for (const std::string& name : names) {
        const auto* command = commands::CommandTable::Get().FindByName(name);
        if (command == nullptr) continue;  // CONFIG SET rejects unknown names.
        table[static_cast<size_t>(command->id)] = std::max(priority, highest);
        for (const auto& subcommand : command->subcommands) {
          table[static_cast<size_t>(subcommand.id)] = std::max(priority, highest);
        }
      }
    };
    set(high, Priority::kHigh);
    set(low, Priority::kLow);
  };
  fill(default_priorities_[0], others, Priority::kHigh);
  for (size_t level = 0; level < runtime::kPriorityCount; ++level) {
    fill(default_priorities_[1 + level], static_cast<Priority>(level),
         static_cast<Priority>(level));
  }
  MutexLock lock(mu_);
  user_priorities_ = std::move(users);
}

size_t ClientSettings::PriorityTableOf(std::string_view user) const {
  MutexLock lock(mu_);
  const auto it = user_priorities_.find(user);
  return it == user_priorities_.end() ? 0 : 1 + static_cast<size_t>(it->second);
}

}  // namespace kiwi::connection
