// Finds the options that environment variables give: KIWI_PORT, KIWI_RAFT_NODE_ID and so on.
#pragma once

#include <cstddef>
#include <string>
#include <vector>

namespace kiwi::config {

struct Variable {
  size_t option = 0;  // This is an index into kOptions.
  std::string text;   // It is never empty.
};

struct Environment {
  std::vector<Variable> variables;    // They are in the order of kOptions.
  std::vector<std::string> warnings;  // These log lines name variables that look misspelled.
};

// Returns the name of the variable for an index into kOptions. The variable for the file of a secret
// is that of the secret, followed by _FILE.
std::string VariableName(size_t option);

// Reads the environment of this process, and hides its secrets from the process list. Skips empty
// variables, and those that Kubernetes adds for services. Call it before threads start.
Environment ReadEnvironment();

}  // namespace kiwi::config
