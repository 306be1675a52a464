// The load client of `make bench`. Each connection sends a pipeline and waits for all its replies.
//
//   workload_load NAME=VALUE...
//
//   port               It may be repeated. The connections are then spread evenly over the ports,
//                      and so are the pipelines of a rate.
//   connections, pipeline
//   tls_ca, tls_cert, tls_key  With these files, the connections use TLS.
//   seconds, requests  The run ends at the first of these limits. 0 means no limit.
//   rate               Start so many pipelines a second, each on an idle connection. 0 means that
//                      each connection starts its next pipeline at once.
//   poisson            If this is 1, the pipelines of a rate are due at random times.
//   busy_poll          If this is 1, the client never sleeps, so its wake-ups add nothing to waits.
//   keys               The number of keys. A small number makes a hot set.
//   distribution       sequential, uniform or zipf.
//   value_bytes        The size of {value}. Each value consists of new random bytes.
//                      It is also the size of {document}, a JSON object with the number "n", the
//                      empty array "a", the small objects "items" and the string "last".
//   ttl                The largest {ttl}. The smallest is 1.
//   command            A weight and a template, such as "9 GET {key}". It may be repeated. The
//                      fields are {key}, {value}, {document}, {score}, {ttl} and {missed}. The last
//                      is a key that a GET did not find, or else a drawn key: that is cache-aside.
//   file               Instead of commands, send the requests of this file in order, again and
//                      again. Each is a line with its size, followed by that many bytes of RESP.
//   wait_replicas      If this is not 0, each pipeline ends with WAIT for so many replicas.
//
// The client prints one JSON object for each second, and a last one for the whole run. A wait lasts
// from sending a pipeline to its last reply. With a rate, it begins when the pipeline was due, even
// if no connection was idle. An error reply ends the client with exit code 1. The figures
// get_* cover the pipelines that begin with a GET, and other_* the rest.
#include <sched.h>
#include <sys/epoll.h>

#include <cerrno>
#include <deque>
#include <fstream>
#include <iterator>
#include <numeric>
#include <sstream>
#include <utility>

#include "load_client.h"
#include "net/tls/session.h"
#include "reply_scanner.h"

namespace kiwi::bench {
namespace {

using std::string_literals::operator""s;

constexpr auto kLongestWait = std::chrono::seconds(120);
constexpr size_t kMissesKept = 1000;
constexpr size_t kDocuments = 64;  // A new one for each request would make the client the limit.
constexpr uint32_t kNotARead = UINT32_MAX;
constexpr uint32_t kNotARequest = UINT32_MAX - 1;  // A WAIT is not counted.

enum class Distribution : uint8_t { kSequential, kUniform, kZipf };
enum class Field : uint8_t { kLiteral, kKey, kMissed, kValue, kDocument, kScore, kTtl };

// A command template, as literal RESP and the fields between it.
struct Template {
  struct Piece {
    Field field;
    std::string text;
  };
  std::vector<Piece> pieces;
  bool is_get = false;
};

struct Options {
  std::vector<int> ports;
  uint64_t connections = 50;
  uint64_t pipeline = 1;
  double seconds = 0;
  uint64_t requests = 0;
  uint64_t rate = 0;
  uint64_t poisson = 0;
  uint64_t busy_poll = 0;
  uint64_t wait_replicas = 0;
  uint64_t keys = kKeys;
  uint64_t value_bytes = kValueBytes;
  uint64_t ttl = 60;
  Distribution distribution = Distribution::kUniform;
  std::vector<Template> commands;  // Each template occurs as often as its weight says.
  bool in_order = false;           // Otherwise the commands are drawn at random.
  tls::ContextOptions tls;
};

Field ParseField(const std::string& word) {
  if (word == "{key}") return Field::kKey;
  if (word == "{missed}") return Field::kMissed;
  if (word == "{value}") return Field::kValue;
  if (word == "{document}") return Field::kDocument;
  if (word == "{score}") return Field::kScore;
  if (word == "{ttl}") return Field::kTtl;
  if (word.front() == '{') Fail("unknown field " + word);
  return Field::kLiteral;
}

void AddCommand(const std::string& text, std::vector<Template>* commands) {
  std::istringstream in(text);
  size_t weight = 0;
  in >> weight;
  const std::vector<std::string> words(std::istream_iterator<std::string>(in), {});
  if (words.empty()) Fail("a command needs a weight and a name: " + text);
  Template command{{{Field::kLiteral, "*" + std::to_string(words.size()) + "\r\n"}},
                   words[0] == "GET"};
  for (const std::string& word : words) {
    const Field field = ParseField(word);
    if (field != Field::kLiteral || command.pieces.back().field != Field::kLiteral) {
      command.pieces.push_back({field, ""});
    }
    if (field == Field::kLiteral) AppendBulk(word, &command.pieces.back().text);
  }
  commands->insert(commands->end(), weight, command);
}

void ReadRequests(const std::string& path, std::vector<Template>* commands) {
  std::ifstream in(path, std::ios::binary);
  for (size_t size = 0; in >> size && in.ignore();) {
    std::string request(size, '\0');
    in.read(request.data(), static_cast<std::streamsize>(size));
    commands->emplace_back().pieces.push_back({Field::kLiteral, std::move(request)});
  }
  if (!in.eof()) Fail("cannot read the requests in " + path);
}

Distribution ParseDistribution(const std::string& name) {
  if (name == "sequential") return Distribution::kSequential;
  if (name == "zipf") return Distribution::kZipf;
  if (name != "uniform") Fail("unknown distribution " + name);
  return Distribution::kUniform;
}

void SetOption(const std::string& name, const std::string& value, Options* o) {
  const std::array<std::pair<std::string_view, uint64_t*>, 10> numbers{
      {{"connections", &o->connections},
       {"pipeline", &o->pipeline},
       {"requests", &o->requests},
       {"rate", &o->rate},
       {"poisson", &o->poisson},
       {"busy_poll", &o->busy_poll},
       {"wait_replicas", &o->wait_replicas},
       {"keys", &o->keys},
       {"value_bytes", &o->value_bytes},
       {"ttl", &o->ttl}}};
  for (const auto& [known, number] : numbers) {
    if (name != known) continue;
    *number = std::strtoull(value.c_str(), nullptr, 10);
    return;
  }
  if (name == "port") {
    o->ports.push_back(std::atoi(value.c_str()));
  } else if (name == "seconds") {
    o->seconds = std::strtod(value.c_str(), nullptr);
  } else if (name == "distribution") {
    o->distribution = ParseDistribution(value);
  } else if (name == "tls_ca") {
    o->tls.ca_cert_file = value;
  } else if (name == "tls_cert") {
    o->tls.client.cert_file = value;
  } else if (name == "tls_key") {
    o->tls.client.key_file = value;
  } else if (name == "command") {
    AddCommand(value, &o->commands);
  } else if (name == "file") {
    ReadRequests(value, &o->commands);
    o->in_order = true;
  } else {
    Fail("unknown option " + name);
  }
}

Options ParseOptions(const std::vector<std::string>& arguments) {
  Options o;
  for (const std::string& argument : arguments) {
    const size_t equals = argument.find('=');
    SetOption(argument.substr(0, equals), argument.substr(equals + 1), &o);
  }
  if (o.commands.empty() || (o.seconds <= 0 && o.requests == 0) || o.ports.empty() ||
      o.connections < o.ports.size() || std::min({o.pipeline, o.keys, o.ttl}) == 0) {
    Fail("usage: workload_load port=PORT seconds=S|requests=N 'command=1 GET {key}' ...");
  }
  return o;
}

// Produces the requests.
class Generator {
 public:
  explicit Generator(const Options& options) : options_(options) {
    if (options.distribution != Distribution::kZipf) return;
    double sum = 0;
    for (uint64_t rank = 1; rank <= options.keys; ++rank) {
      sum += 1.0 / static_cast<double>(rank);
      zipf_sums_.push_back(sum);
    }
  }

  // Appends one request. Returns its key if it is a GET, and otherwise kNotARead.
  uint32_t Append(std::string* out) {
    const uint64_t choice = options_.in_order ? next_command_++ : Random();
    const Template& command = options_.commands[choice % options_.commands.size()];
    uint32_t key = kNotARead;
    for (const auto& [field, text] : command.pieces) {
      switch (field) {
        case Field::kLiteral:
          out->append(text);
          break;
        case Field::kKey:
          key = AppendKey(DrawKey(), out);
          break;
        case Field::kMissed:
          key = AppendKey(TakeMissedKey(), out);
          break;
        case Field::kValue:
          AppendValue(out);
          break;
        case Field::kDocument:
          if (documents_.size() < kDocuments) documents_.push_back(NewDocument());
          AppendBulk(documents_[Random() % documents_.size()], out);
          break;
        case Field::kScore:
          AppendBulk(std::to_string(1 + Random() % 1000000), out);
          break;
        case Field::kTtl:
          AppendBulk(std::to_string(1 + Random() % options_.ttl), out);
          break;
      }
    }
    return command.is_get ? key : kNotARead;
  }

  void NoteMiss(uint32_t key) {
    if (missed_.size() == kMissesKept) missed_.pop_front();
    missed_.push_back(key);
  }

 private:
  // SplitMix64 is fast enough to produce every byte of every value.
  static uint64_t Next(uint64_t* state) {
    uint64_t z = *state += 0x9e3779b97f4a7c15;
    z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9;
    z = (z ^ (z >> 27)) * 0x94d049bb133111eb;
    return z ^ (z >> 31);
  }
  uint64_t Random() { return Next(&choice_state_); }

  uint32_t DrawKey() {
    if (options_.distribution == Distribution::kZipf) {
      const double at = static_cast<double>(Random() >> 11) * 0x1p-53 * zipf_sums_.back();
      return static_cast<uint32_t>(std::ranges::lower_bound(zipf_sums_, at) - zipf_sums_.begin());
    }
    const bool uniform = options_.distribution == Distribution::kUniform;
    return static_cast<uint32_t>((uniform ? Random() : next_key_++) % options_.keys);
  }

  uint32_t TakeMissedKey() {
    if (missed_.empty()) return DrawKey();
    const uint32_t key = missed_.back();
    missed_.pop_back();
    return key;
  }

  // Appends the 16-byte name of a key, and returns the key.
  static uint32_t AppendKey(uint32_t key, std::string* out) {
    out->append("$16\r\nkey:000000000000\r\n");
    size_t at = out->size() - 3;
    for (uint32_t rest = key; rest > 0; rest /= 10) (*out)[at--] = "0123456789"[rest % 10];
    return key;
  }

  void AppendValue(std::string* out) {
    uint64_t state = value_state_;
    for (uint64_t& word : value_) word = Next(&state);
    value_state_ = state;
    AppendBulk({reinterpret_cast<const char*>(value_.data()), options_.value_bytes}, out);
  }

  std::string NewDocument() {
    std::string text = R"({"n":0,"a":[],"items":[)";
    const auto digits = [this](uint64_t limit) { return std::to_string(Random() % limit); };
    while (text.size() + 75 < options_.value_bytes) {
      if (text.back() == '}') text += ',';
      text += R"({"id":)" + digits(100000) + R"(,"name":"item )" + digits(100000000) +
              R"(","price":)" + digits(100) + R"(.95,"new":true})";
    }
    text += R"(],"last":")";
    while (text.size() + 2 < options_.value_bytes) text += static_cast<char>('a' + Random() % 26);
    return text + R"("})";
  }

  const Options& options_;
  std::vector<std::string> documents_;
  std::vector<double> zipf_sums_;
  std::deque<uint32_t> missed_;
  std::vector<uint64_t> value_ = std::vector<uint64_t>(options_.value_bytes / 8 + 1);
  uint64_t next_key_ = 0;
  uint64_t next_command_ = 0;
  // Every server sees the same choices in a phase. Values also differ between the phases.
  uint64_t choice_state_ = options_.requests + options_.pipeline;
  uint64_t value_state_ = uint64_t{std::random_device()()} << 32;
};

void PrintMeanAndTail(const char* kind, std::vector<uint32_t>* waits_us) {
  const double sum_ms = std::accumulate(waits_us->begin(), waits_us->end(), 0.0) / 1000;
  std::printf(R"(, "%s_mean_ms": %.3f, "%s_p99_ms": %.3f)", kind,
              sum_ms / static_cast<double>(std::max<size_t>(waits_us->size(), 1)), kind,
              PercentileMs(waits_us, 0.99));
}

// The figures of one second or of the whole run.
struct Tally {
  uint64_t requests = 0;
  uint64_t reads = 0;
  uint64_t misses = 0;
  std::vector<uint32_t> get_waits_us;
  std::vector<uint32_t> other_waits_us;

  void Add(const Tally& other) {
    requests += other.requests;
    reads += other.reads;
    misses += other.misses;
    std::ranges::copy(other.get_waits_us, std::back_inserter(get_waits_us));
    std::ranges::copy(other.other_waits_us, std::back_inserter(other_waits_us));
  }

  void Print(double seconds) {
    std::vector<uint32_t> waits_us = get_waits_us;
    std::ranges::copy(other_waits_us, std::back_inserter(waits_us));
    const double miss_share =
        static_cast<double>(misses) / static_cast<double>(std::max<uint64_t>(reads, 1));
    std::printf(
        "{\"seconds\": %.3f, \"rate\": %.1f, \"p50_ms\": %.3f, \"p99_ms\": %.3f, "
        "\"p999_ms\": %.3f, \"max_ms\": %.3f, \"hit_percent\": %.2f",
        seconds, static_cast<double>(requests) / seconds, PercentileMs(&waits_us, 0.5),
        PercentileMs(&waits_us, 0.99), PercentileMs(&waits_us, 0.999), PercentileMs(&waits_us, 1),
        100 * (1 - miss_share));
    PrintMeanAndTail("get", &get_waits_us);
    PrintMeanAndTail("other", &other_waits_us);
    std::puts("}");
    std::fflush(stdout);
  }
};

template <typename T>
T OrFail(Result<T> result) {
  if (!result.ok()) Fail(result.status().ToString());
  return *std::move(result);
}

struct Connection {
  int fd = -1;
  size_t port_index = 0;
  std::unique_ptr<tls::Session> tls;
  std::string out;
  size_t sent = 0;
  bool polls_output = false;
  Clock::time_point since;
  std::vector<uint32_t> read_keys;  // Has one element for each request of the pipeline.
  size_t answered = 0;
  ReplyScanner scanner;
};

class Load {
 public:
  explicit Load(const Options& options)
      : options_(options), generator_(options), connections_(options.connections) {
    std::shared_ptr<const tls::Context> context;
    if (!options.tls.ca_cert_file.empty()) context = OrFail(tls::Context::Load(options.tls));
    size_t opened = 0;
    for (Connection& c : connections_) {
      c.port_index = opened++ % options.ports.size();
      c.fd = Connect(options.ports[c.port_index]);
      if (context != nullptr) {
        c.tls = OrFail(tls::Session::Connect(*context, c.fd, "127.0.0.1"));
        OrFail(c.tls->Handshake());
      }
      Poll(&c, EPOLL_CTL_ADD);
    }
  }

  // Pipelines that are under way at the end are awaited, so a stall at the end counts in full.
  void Run() {
    begin_ = next_due_ = second_begin_ = last_reply_ = Clock::now();
    for (Connection& c : connections_) OnIdle(&c);
    std::array<epoll_event, 64> events{};
    while (busy_ > 0 || (options_.rate > 0 && !Ended(next_due_))) {
      timespec timeout{.tv_sec = 0, .tv_nsec = StartDuePipelines().count()};
      if (options_.busy_poll != 0) {
        timeout = {};
        sched_yield();  // delay_relay may share the core.
      }
      const int ready = epoll_pwait2(epoll_, events.data(), events.size(), &timeout, nullptr);
      if (ready < 0 && errno != EINTR) Fail("epoll_pwait2 failed");
      CloseSeconds(Clock::now());
      for (int i = 0; i < ready; ++i) {
        const epoll_event& event = events[static_cast<size_t>(i)];
        auto* c = static_cast<Connection*>(event.data.ptr);
        if ((event.events & EPOLLOUT) != 0) Send(c);
        if (event.events != EPOLLOUT) Receive(c);
      }
    }
    Tally total = second_;
    for (const Tally& second : past_) total.Add(second);
    total.Print(std::chrono::duration<double>(last_reply_ - begin_).count());
  }

 private:
  void CloseSeconds(Clock::time_point now) {
    if (now - last_reply_ > kLongestWait) Fail("the server does not answer");
    while (now - second_begin_ >= std::chrono::seconds(1)) {
      second_begin_ += std::chrono::seconds(1);
      second_.Print(1);
      past_.push_back(std::exchange(second_, {}));
    }
  }

  void Poll(Connection* c, int operation) const {
    epoll_event event{c->polls_output ? EPOLLIN | EPOLLOUT : uint32_t{EPOLLIN}, {c}};
    if (epoll_ctl(epoll_, operation, c->fd, &event) != 0) Fail("epoll_ctl failed");
  }

  bool Ended(Clock::time_point at) const {
    const std::chrono::duration<double> elapsed = at - begin_;
    return (options_.seconds > 0 && elapsed.count() >= options_.seconds) ||
           (options_.requests > 0 && issued_ == options_.requests);
  }

  std::chrono::nanoseconds NextInterval() {
    const double periods = options_.poisson != 0 ? std::exponential_distribution()(arrivals_) : 1;
    return std::chrono::nanoseconds(static_cast<uint64_t>(periods * 1e9) / options_.rate);
  }

  // Returns the idle connections of the port that gets the next pipeline.
  std::vector<Connection*>& NextIdle() { return idle_[issued_ / options_.pipeline % idle_.size()]; }

  // Returns how long the client may sleep.
  std::chrono::nanoseconds StartDuePipelines() {
    constexpr std::chrono::nanoseconds kLongestSleep = std::chrono::milliseconds(100);
    const Clock::time_point now = Clock::now();
    while (!NextIdle().empty() && !Ended(next_due_)) {
      const Clock::time_point due = next_due_;
      if (due > now) return std::min<std::chrono::nanoseconds>(due - now, kLongestSleep);
      Connection* const c = NextIdle().back();
      NextIdle().pop_back();
      StartPipeline(c);
      c->since = due;
      next_due_ += NextInterval();
    }
    return kLongestSleep;
  }

  void OnIdle(Connection* c) {
    if (options_.rate > 0) {
      idle_[c->port_index].push_back(c);
    } else if (!Ended(last_reply_)) {
      StartPipeline(c);
    }
  }

  void StartPipeline(Connection* c) {
    uint64_t count = options_.pipeline;
    if (options_.requests > 0) count = std::min(count, options_.requests - issued_);
    issued_ += count;
    ++busy_;
    c->out.clear();
    c->read_keys.clear();
    c->sent = c->answered = 0;
    while (count-- > 0) c->read_keys.push_back(generator_.Append(&c->out));
    if (options_.wait_replicas > 0) {
      c->out.append("*3\r\n");
      for (const std::string& word : {"WAIT"s, std::to_string(options_.wait_replicas), "0"s}) {
        AppendBulk(word, &c->out);
      }
      c->read_keys.push_back(kNotARequest);
    }
    c->since = Clock::now();
    Send(c);
  }

  void Send(Connection* c) const {
    const std::string_view rest = std::string_view(c->out).substr(c->sent);
    const ssize_t n = c->tls ? c->tls->Write(rest, MSG_DONTWAIT)
                             : send(c->fd, rest.data(), rest.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
    if (n < 0 && errno != EAGAIN) Fail("the server closed a connection");
    if (n > 0) c->sent += static_cast<size_t>(n);
    if (c->polls_output == (c->sent < c->out.size())) return;
    c->polls_output = !c->polls_output;
    Poll(c, EPOLL_CTL_MOD);
  }

  void Receive(Connection* c) {
    const ssize_t n = c->tls ? c->tls->Read(buffer_.data(), buffer_.size(), MSG_DONTWAIT)
                             : recv(c->fd, buffer_.data(), buffer_.size(), MSG_DONTWAIT);
    if (n < 0 && errno == EAGAIN) return;
    if (n <= 0) Fail("the server closed a connection");
    const size_t replies = c->scanner.Feed({buffer_.data(), static_cast<size_t>(n)}, [&](size_t i) {
      const uint32_t key = c->read_keys.at(c->answered + i);
      if (key == kNotARead) return;
      ++second_.misses;
      generator_.NoteMiss(key);
    });
    if (c->scanner.errors() > 0) Fail("the server replied " + c->scanner.last_error());
    for (size_t i = 0; i < replies; ++i) {
      const uint32_t key = c->read_keys.at(c->answered++);
      if (key == kNotARequest) continue;
      ++second_.requests;
      if (key != kNotARead) ++second_.reads;
    }
    if (replies > 0 && c->answered == c->read_keys.size()) EndPipeline(c);
  }

  void EndPipeline(Connection* c) {
    last_reply_ = Clock::now();
    const auto wait = std::chrono::duration_cast<std::chrono::microseconds>(last_reply_ - c->since);
    auto& waits_us = c->read_keys[0] == kNotARead ? second_.other_waits_us : second_.get_waits_us;
    waits_us.push_back(static_cast<uint32_t>(wait.count()));
    --busy_;
    OnIdle(c);
  }

  const Options& options_;
  Generator generator_;
  const int epoll_ = epoll_create1(0);
  std::vector<Connection> connections_;
  // One list for each port. The lists stay empty without a rate.
  std::vector<std::vector<Connection*>> idle_{options_.ports.size()};
  std::vector<char> buffer_ = std::vector<char>(size_t{256} << 10);
  uint64_t issued_ = 0;
  size_t busy_ = 0;               // Counts the connections that await replies.
  std::minstd_rand arrivals_{1};  // NOLINT: the same times for each server
  Clock::time_point begin_;
  Clock::time_point next_due_;
  Clock::time_point second_begin_;
  Clock::time_point last_reply_;
  Tally second_;
  std::vector<Tally> past_;
};

}  // namespace
}  // namespace kiwi::bench

int main(int argc, char** argv) {
  const kiwi::bench::Options options = kiwi::bench::ParseOptions({argv + 1, argv + argc});
  kiwi::bench::Load(options).Run();
  return 0;
}
