// Scenarios are scripts that drive a cluster step by step, and check the result.
// scenarios/README.md describes the language.
#pragma once

#include <string>
#include <vector>

namespace kiwi::raft {

// The paths of all scenarios, sorted.
std::vector<std::string> Scenarios();
// Returns the file's name without folder and extension.
std::string ScenarioName(const std::string& path);
// Returns an empty string on success, and otherwise the failing line and the difference.
std::string RunScenario(const std::string& path);

}  // namespace kiwi::raft
