// Runs commands against a keyspace as the server does: it looks them up in the table, checks the
// arity and locks the stripes. There is no server, only one thread, and the test controls the time.
#pragma once

#include <gtest/gtest.h>

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "commands/core/command.h"
#include "keyspace/keyspace.h"

namespace kiwi::commands {

inline constexpr char kWrongTypeReply[] =
    "-WRONGTYPE Operation against a key holding the wrong kind of value";

class CommandTest : public ::testing::Test {
 protected:
  static constexpr int64_t kStartMs = 1'700'000'000'000;

  // Runs a line as typed into redis-cli. Returns the reply in a readable form: OK, 12, "bulk", nil,
  // -ERR …, [a, b], {k: v}.
  std::string Run(std::string_view line);
  std::string RunArgs(const std::vector<std::string>& args);
  // Runs a command, and returns its reply in RESP.
  std::string Raw(const std::vector<std::string>& args);
  // Runs a command, and returns the content of its bulk string reply.
  std::string Bulk(std::string_view line);
  // Returns true if a blocking command would answer at once.
  bool Ready(const std::vector<std::string_view>& args);

  void Sleep(int64_t ms) { now_ms_ += ms; }
  // Sets how far Unix time is ahead of the replicated clock.
  void SetUnixOffset(int64_t ms) { unix_offset_ms_ = ms; }
  void Select(int db) { db_ = db; }
  // Lets large reads defer their replies. left() counts the reads that have done so.
  void ReadInSteps(bool on) { in_steps_ = on; }
  int left() const { return left_; }
  void RepeatSeed() { --seed_; }
  void UseResp(int version) { resp_version_ = version; }
  int64_t now_ms() const { return now_ms_; }
  keyspace::Keyspace& keyspace() { return keyspace_; }

 private:
  // Tries to answer a write without the log, as the batch runner does for a no-op. Raw compares
  // that reply with the handler's.
  bool AnswersNoOp(const Command& command, Args args, const keyspace::AccessContext& access,
                   std::string* out);

  keyspace::Keyspace keyspace_{keyspace::KeyspaceOptions{.hash_seed = 7}};
  int64_t now_ms_ = kStartMs;
  int64_t unix_offset_ms_ = 0;
  uint64_t log_index_ = 0;
  uint64_t seed_ = 0;
  bool in_steps_ = false;
  int left_ = 0;
  int db_ = 0;
  int resp_version_ = 2;
};

// Consumes the first value in `resp`, and returns it in the readable form of Run.
std::string Render(std::string_view* resp);

}  // namespace kiwi::commands
