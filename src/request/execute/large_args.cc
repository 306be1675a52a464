#include "request/execute/large_args.h"

#include <algorithm>
#include <utility>

#include "base/random.h"
#include "base/thresholds.h"
#include "commands/keys/upload.h"

namespace kiwi::request {

std::unique_ptr<LargeArgs> LargeArgs::Of(const commands::Command& command, commands::Args args) {
  const bool any = std::any_of(args.begin(), args.end(),
                               [](std::string_view arg) { return arg.size() >= kUploadBytesMin; });
  std::vector<int> keys;
  if (!any || !commands::TakesUploads(command) ||
      !commands::CommandTable::KeyPositions(command, args, &keys)) {
    return nullptr;
  }
  auto large = std::make_unique<LargeArgs>();
  large->texts = {std::string(commands::kWithUploadsCommand), {}};
  for (size_t i = 1; i < args.size(); ++i) {
    const bool is_key = std::find(keys.begin(), keys.end(), static_cast<int>(i)) != keys.end();
    if (args[i].size() < kUploadBytesMin || is_key) continue;
    const std::string id = std::to_string(EntropySeed());
    large->arguments.push_back({.place = i, .id = id, .bytes = args[i]});
    large->texts.push_back(std::to_string(i));
    large->texts.push_back(id);
  }
  if (large->arguments.empty()) return nullptr;
  large->texts[1] = std::to_string(large->arguments.size());
  large->logged.assign(large->texts.begin(), large->texts.end());
  large->logged.insert(large->logged.end(), args.begin(), args.end());
  for (const Argument& argument : large->arguments) {
    large->logged[large->texts.size() + argument.place] = {};
  }
  return large;
}

}  // namespace kiwi::request
