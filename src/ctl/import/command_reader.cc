#include "ctl/import/command_reader.h"

#include <hiredis/hiredis.h>

#include <new>
#include <span>

namespace kiwi::ctl {
namespace {

constexpr size_t kLengthLineBytesMax = 32;

Status NotACommand(const std::string& reason) {
  return {StatusCode::kCorruption, "expected a command: " + reason};
}

}  // namespace

CommandReader::CommandReader() : reader_(redisReaderCreate(), redisReaderFree) {
  if (reader_ == nullptr) throw std::bad_alloc();
}

void CommandReader::Feed(std::string_view bytes) {
  redisReaderFeed(reader_.get(), bytes.data(), bytes.size());  // Next reports a failure.
  fed_bytes_ += bytes.size();
}

std::string_view CommandReader::Unparsed() const {
  return {reader_->buf + reader_->pos, reader_->len - reader_->pos};
}

Result<bool> CommandReader::Next(std::vector<std::string>* args) {
  if (reader_->err != 0) return NotACommand(reader_->errstr);
  if (!within_command_) {
    // A master may send newlines between commands, and an AOF has lines such as "#TS:1700000000".
    // hiredis would reject both.
    while (Unparsed().starts_with('\n') || Unparsed().starts_with('#')) {
      const size_t line_end = Unparsed().find('\n');
      if (line_end == std::string_view::npos) return false;
      reader_->pos += line_end + 1;
    }
    if (Unparsed().empty()) return false;
  }

  void* parsed = nullptr;
  if (redisReaderGetReply(reader_.get(), &parsed) != REDIS_OK) return NotACommand(reader_->errstr);
  within_command_ = parsed == nullptr;
  if (within_command_) {
    // hiredis would buffer a line without an end forever.
    const std::string_view line = Unparsed().substr(0, Unparsed().find('\n'));
    if (line.size() >= kLengthLineBytesMax) return NotACommand("a length has too many digits");
    return false;
  }

  const std::unique_ptr<redisReply, void (*)(void*)> array(static_cast<redisReply*>(parsed),
                                                           freeReplyObject);
  if (array->type != REDIS_REPLY_ARRAY || array->elements == 0) {
    return NotACommand("expected an array of arguments");
  }
  args->clear();
  for (const redisReply* arg : std::span(array->element, array->elements)) {
    if (arg->type != REDIS_REPLY_STRING) return NotACommand("an argument is not a string");
    args->emplace_back(arg->str, arg->len);
  }
  bytes_ = fed_bytes_ - Unparsed().size();
  return true;
}

std::vector<std::vector<std::string>> DecodeCommands(std::string_view bytes) {
  CommandReader reader;
  reader.Feed(bytes);
  std::vector<std::vector<std::string>> commands;
  for (std::vector<std::string> args; reader.Next(&args).value();) commands.push_back(args);
  return commands;
}

}  // namespace kiwi::ctl
