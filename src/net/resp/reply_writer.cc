#include "net/resp/reply_writer.h"

#include <algorithm>
#include <cmath>

#include "base/numbers.h"

namespace kiwi::resp {
namespace {

constexpr size_t kHeaderChars = 1 + kMaxInt64Chars + 2;
// A bulk string up to this size is assembled on the stack, and appended in one call.
constexpr size_t kSmallBulk = 128;

inline char* PutHeader(char* out, char type, int64_t value) {
  *out++ = type;
  // Most headers have one or two digits. Writing those by hand is several times faster than calling
  // to_chars.
  if (value >= 0 && value < 100) {
    if (value >= 10) *out++ = static_cast<char>('0' + value / 10);
    *out++ = static_cast<char>('0' + value % 10);
  } else {
    out = FormatInt64(out, value);
  }
  *out++ = '\r';
  *out++ = '\n';
  return out;
}

}  // namespace

bool ReplyWriter::Extend(size_t bytes) {
  const size_t end = out_->size() + bytes;
  if (end > kept_bytes_ || refused()) return false;
  const size_t room = std::min(kept_bytes_, end + kUnreservedBytes / 4);
  // A buffer that grows is copied.
  if (memory_ != nullptr && !memory_->reservation.TryResize(room + out_->size() / 2)) {
    memory_->refused = true;
    return false;
  }
  out_->reserve(room);
  room_bytes_ = room;
  return true;
}

void ReplyWriter::ReplaceRefused(size_t begin) {
  out_->resize(begin);
  if (begin < out_->capacity() / 4) out_->shrink_to_fit();
  memory_->refused = false;
  memory_->reservation.Resize(begin);
  ReplyWriter(out_, 2).Error(memory::kNoRoomError);
  room_bytes_ = std::min(room_bytes_, begin + kUnreservedBytes);
}

inline bool ReplyWriter::Discard(size_t bytes) {
  if (MakeRoom(0)) [[likely]]
    return false;
  discarded_bytes_ += bytes;
  return true;
}

inline void ReplyWriter::Append(std::string_view bytes) {
  if (!Discard(bytes.size())) out_->append(bytes);
}

void ReplyWriter::Line(char type, std::string_view text) {
  if (Discard(1 + text.size() + 2)) return;
  out_->push_back(type);
  out_->append(text);
  out_->append("\r\n", 2);
}

void ReplyWriter::Header(char type, int64_t value) {
  char buffer[kHeaderChars];
  const char* end = PutHeader(buffer, type, value);
  Append({buffer, static_cast<size_t>(end - buffer)});
}

void ReplyWriter::Simple(std::string_view text) { Line('+', text); }

void ReplyWriter::Error(std::string_view text) {
  if (Discard(1 + text.size() + 2)) return;
  out_->push_back('-');
  const size_t begin = out_->size();
  out_->append(text);
  for (size_t i = begin; i < out_->size(); ++i) {
    if ((*out_)[i] == '\r' || (*out_)[i] == '\n') (*out_)[i] = ' ';
  }
  out_->append("\r\n", 2);
}

void ReplyWriter::Integer(int64_t value) { Header(':', value); }

void ReplyWriter::Bulk(std::string_view bytes) {
  if (!Fits(bytes.size())) return;
  char buffer[kHeaderChars + kSmallBulk + 2];
  char* end = PutHeader(buffer, '$', static_cast<int64_t>(bytes.size()));
  if (bytes.size() <= kSmallBulk) {
    end = std::copy(bytes.begin(), bytes.end(), end);
    *end++ = '\r';
    *end++ = '\n';
    return Append({buffer, static_cast<size_t>(end - buffer)});
  }
  if (!MakeRoom(bytes.size())) [[unlikely]] {
    discarded_bytes_ += static_cast<size_t>(end - buffer) + bytes.size() + 2;
    return;
  }
  out_->append(buffer, static_cast<size_t>(end - buffer));
  out_->append(bytes);
  out_->append("\r\n", 2);
}

void ReplyWriter::BulkInteger(int64_t value) {
  char digits[kMaxInt64Chars];
  const char* end = FormatInt64(digits, value);
  Bulk({digits, static_cast<size_t>(end - digits)});
}

void ReplyWriter::Null() { Append(resp3_ ? "_\r\n" : "$-1\r\n"); }

void ReplyWriter::NullArray() { Append(resp3_ ? "_\r\n" : "*-1\r\n"); }

void ReplyWriter::Array(size_t n) { Header('*', static_cast<int64_t>(n)); }

void ReplyWriter::Map(size_t n) {
  Header(resp3_ ? '%' : '*', static_cast<int64_t>(resp3_ ? n : n * 2));
}

void ReplyWriter::Set(size_t n) { Header(resp3_ ? '~' : '*', static_cast<int64_t>(n)); }

void ReplyWriter::Push(size_t n) { Header(resp3_ ? '>' : '*', static_cast<int64_t>(n)); }

void ReplyWriter::Attribute(size_t n) { Header('|', static_cast<int64_t>(n)); }

void ReplyWriter::Double(double value) {
  char digits[kMaxDoubleChars];
  DoubleText({digits, static_cast<size_t>(FormatDouble(digits, value) - digits)});
}

void ReplyWriter::Bool(bool value) {
  if (resp3_) {
    Append(value ? "#t\r\n" : "#f\r\n");
  } else {
    Append(value ? ":1\r\n" : ":0\r\n");
  }
}

void ReplyWriter::DoubleText(std::string_view digits) {
  if (!resp3_) return Bulk(digits);
  Line(',', digits);
}

void ReplyWriter::BigNumber(std::string_view digits) {
  if (!resp3_) return Bulk(digits);
  Line('(', digits);
}

void ReplyWriter::Verbatim(std::string_view text, std::string_view format) {
  if (!resp3_) return Bulk(text);
  Header('=', static_cast<int64_t>(format.size() + 1 + text.size()));
  if (Discard(format.size() + 1 + text.size() + 2)) return;
  out_->append(format);
  out_->push_back(':');
  out_->append(text);
  out_->append("\r\n", 2);
}

}  // namespace kiwi::resp
