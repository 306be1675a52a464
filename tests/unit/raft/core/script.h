// Scenarios: scripts that play a cluster through one situation, step by step, and say what must be
// so afterwards. The language is described in scenarios/README.md.
#pragma once

#include <string>
#include <vector>

namespace kiwi::raft {

// The paths of all scenarios, sorted.
std::vector<std::string> Scenarios();
// The file's name without folder and ending.
std::string ScenarioName(const std::string& path);
// Empty when everything was as the scenario says; else the line and the difference.
std::string RunScenario(const std::string& path);

}  // namespace kiwi::raft
