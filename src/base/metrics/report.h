// Collects the statistics for one INFO reply or one scrape.
//
// Each feature has an AddStats function, which reads the feature's state once and then adds one row
// for each statistic. A row names the INFO field, the metric, or both, and supplies the value:
//
//   const metrics::Rows rows(out, metrics::kInfoRaft | metrics::kPageRaft);
//   if (!rows) return;
//   const NodeStatus status = GetStatus();
//   rows.Gauge("term", {"kiwi_raft_term", "Current term."}, status.term);
//
// The rows are the only list of statistics, so every name that is printed has a real value. A
// report ignores the rows that were not asked for, but their arguments are still evaluated. Guard
// costly reads with in_info() or in_metrics(): INFO must stay cheap, and a scrape must not wait for
// the keyspace.
#pragma once

#include <concepts>
#include <cstdint>
#include <functional>
#include <initializer_list>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "base/mutex.h"

namespace prometheus {
struct ClientMetric;
struct MetricFamily;
}  // namespace prometheus

namespace kiwi::metrics {

class HistogramSum;

// The sections of INFO, in the order in which they are printed, and the pages under /metrics.
enum Section : uint32_t {
  kInfoServer = 1u << 0,
  kInfoTls = 1u << 1,
  kInfoClients = 1u << 2,
  kInfoMemory = 1u << 3,
  kInfoPersistence = 1u << 4,
  kInfoStats = 1u << 5,
  kInfoReplication = 1u << 6,
  kInfoCpu = 1u << 7,
  kInfoModules = 1u << 8,
  kInfoCommands = 1u << 9,
  kInfoErrors = 1u << 10,
  kInfoLatencies = 1u << 11,
  kInfoCluster = 1u << 12,
  kInfoKeyspace = 1u << 13,
  kInfoRuntime = 1u << 14,
  kInfoTiering = 1u << 15,
  kInfoRaft = 1u << 16,  // Also shown by RAFT.STATUS. INFO prefixes each field name with "raft_".
  kInfoHealth = 1u << 17,
  kInfoHistory = 1u << 18,
  kInfoUsers = 1u << 19,
  kInfoSentinel = 1u << 20,  // Only on the Sentinel port.
  kPageRuntime = 1u << 21,
  kPageRaft = 1u << 22,
  kPageStorage = 1u << 23,
  kPageShard = 1u << 24,
  kPageOverview = 1u << 25,  // Only for the status page.
};
using Sections = uint32_t;  // A set of Section bits.
inline constexpr Sections kInfoSections = kPageRuntime - 1;

// Returns the INFO section with this name, ignoring case, or 0 if there is none.
Sections InfoSectionNamed(std::string_view name);

std::string FormatDecimal(double value, int digits);
// Returns text such as "512B", "1.50K" or "23.54G".
std::string HumanBytes(uint64_t bytes);
// Returns a / b, or 0 if b is 0.
double Ratio(uint64_t a, uint64_t b);

// An integer, a decimal number or a string. Strings appear only in INFO, not in metrics.
class Value {
 public:
  enum class Type : uint8_t { kInteger, kDecimal, kText };

  // NOLINTBEGIN(google-explicit-constructor)
  Value(std::integral auto number) : integer_(static_cast<int64_t>(number)) {}
  Value(double number, int digits = 2) : type_(Type::kDecimal), digits_(digits), decimal_(number) {}
  Value(std::string text) : type_(Type::kText), text_(std::move(text)) {}
  Value(std::string_view text) : Value(std::string(text)) {}
  Value(const char* text) : Value(std::string(text)) {}
  // NOLINTEND(google-explicit-constructor)

  // Returns 100 * part / whole, which INFO prints with a percent sign.
  static Value Percent(uint64_t part, uint64_t whole);

  Type type() const { return type_; }
  int64_t integer() const { return integer_; }  // 0 for the other types.
  double number() const {
    return type_ == Type::kInteger ? static_cast<double>(integer_) : decimal_;
  }
  std::string ToString() const;

 private:
  Type type_ = Type::kInteger;
  int digits_ = 0;
  int64_t integer_ = 0;
  double decimal_ = 0;
  std::string text_;  // The value of a kText, or the suffix (such as "%") of a kDecimal.
};

struct Field {
  std::string name;
  Value value;
};

inline constexpr double kFromMs = 1e-3;
inline constexpr double kFromUs = 1e-6;
inline constexpr double kFromNs = 1e-9;

// A family of Prometheus samples. docs/metrics.md lists all of them.
struct Metric {
  std::string_view name;  // kiwi_<subject>_<base unit>; counters end in _total.
  std::string_view help;
  double scale = 1;  // Converts the row's value to the base unit.
};

using Label = std::pair<std::string_view, std::string_view>;
using Labels = std::initializer_list<Label>;

// The value of each INFO counter at the last CONFIG RESETSTAT, by field name.
using Baselines = std::map<std::string, uint64_t, std::less<>>;

// Not thread-safe.
class Report {
 public:
  // If `tls` is set, addresses in the report use the nodes' TLS ports. `db` is the database that
  // the reader has selected, if the reader is a client.
  explicit Report(Sections wanted, bool tls = false, std::optional<int> db = std::nullopt);
  Report(Report&& other) noexcept;
  ~Report();

  bool Wants(Sections any) const { return (wanted_ & any) != 0; }
  bool tls() const { return tls_; }
  std::optional<int> db() const { return db_; }

  // Returns the fields of an INFO section, in the order of their rows.
  const std::vector<Field>& fields(Section section) const;
  // Returns the value of a field, which must exist.
  const Value& Get(Section section, std::string_view name) const;
  std::string InfoText() const;
  // Returns the metrics in the Prometheus text format 0.0.4. A family without samples still gets
  // its HELP and TYPE lines.
  std::string MetricsText() const;

 private:
  friend class Registry;
  friend class Rows;

  const Sections wanted_;
  const bool tls_;
  const std::optional<int> db_;
  std::vector<std::vector<Field>> fields_;  // Indexed by the position of the Section's bit.
  std::vector<prometheus::MetricFamily> families_;
  std::shared_ptr<const Baselines> baselines_;  // Null before the first CONFIG RESETSTAT.
  // Receives the new baselines during CONFIG RESETSTAT; otherwise null.
  Baselines* new_baselines_ = nullptr;
};

// Receives the samples of one Prometheus metric family.
class Samples {
 public:
  struct Bucket {
    double upper_s = 0;
    uint64_t cumulative = 0;  // The number of values at or below upper_s.
  };

  void Add(Labels labels, const Value& value);
  // Adds a histogram in seconds, with buckets at the powers of two.
  void Add(Labels labels, const HistogramSum& sum);
  void Add(Labels labels, std::span<const Bucket> buckets, uint64_t count, double sum_s);

 private:
  friend class Rows;
  using Common = std::vector<std::pair<std::string_view, std::string>>;

  Samples(prometheus::MetricFamily* family, const Common& common, double scale)
      : family_(family), common_(common), scale_(scale) {}
  prometheus::ClientMetric& NewSample(Labels labels);

  prometheus::MetricFamily* const family_;
  const Common& common_;
  const double scale_;
};

// Adds rows to a report, which must outlive this object. In all methods, `name` is the name of the
// INFO field.
class Rows {
 public:
  using Getter = FunctionRef<void(Samples&)>;

  // `where` says where the rows appear: in at most one INFO section and at most one metrics page.
  Rows(Report& report, Sections where) : report_(report), where_(where & report.wanted_) {}

  explicit operator bool() const { return where_ != 0; }
  bool in_info() const { return (where_ & kInfoSections) != 0; }
  bool in_metrics() const { return (where_ & ~kInfoSections) != 0; }

  // Returns a copy that adds a label to every sample, and puts `prefix` before every field name.
  Rows With(std::string_view label, const Value& value, std::string_view prefix = "") const;
  // Returns a copy for statistics that may not apply. If `present` is false, the copy declares its
  // metric families, but adds no samples or INFO fields.
  Rows If(bool present) const;

  // --- INFO only ---
  void Field(std::string_view name, Value value) const;
  // Adds the fields `name` and `name`_human.
  void Bytes(std::string_view name, uint64_t bytes) const;
  // Constant and Zeros add fields that never change, and exist only because Redis tools expect
  // them.
  void Constant(std::string_view name, Value value) const { Field(name, std::move(value)); }
  void Zeros(std::initializer_list<std::string_view> names) const;

  // --- INFO and metrics ---
  void Gauge(std::string_view name, const Metric& metric, const Value& value) const;
  void Counter(std::string_view name, const Metric& metric, const Value& value) const;
  // Adds a counter whose INFO field restarts from 0 at CONFIG RESETSTAT. The metric is not reset.
  void Resettable(std::string_view name, const Metric& metric, uint64_t since_start) const;
  void Resettable(std::string_view name, uint64_t since_start) const;

  // --- metrics only ---
  void Gauge(const Metric& metric, const Value& value) const;
  void Counter(const Metric& metric, const Value& value) const;
  void Histogram(const Metric& metric, const HistogramSum& sum) const;
  // These three add a metric family with any number of samples. `get` is called only during a
  // scrape, and must not add rows.
  void Gauges(const Metric& metric, Getter get) const;
  void Counters(const Metric& metric, Getter get) const;
  void Histograms(const Metric& metric, Getter get) const;

 private:
  enum class Kind : uint8_t;
  void AddFamily(Kind kind, const Metric& metric, Getter get) const;

  Report& report_;
  const Sections where_;
  bool present_ = true;
  std::string prefix_;
  Samples::Common labels_;
};

// Collects the statistics of all features. Thread-safe.
class Registry {
 public:
  // `add_stats` adds the rows of all features. Several threads may call it at once.
  explicit Registry(std::function<void(Report&)> add_stats) : add_stats_(std::move(add_stats)) {}

  Report Collect(Sections wanted, bool tls = false, std::optional<int> db = std::nullopt) const
      KIWI_EXCLUDES(mu_);
  // Restarts the Resettable fields at 0.
  void Reset() KIWI_EXCLUDES(mu_);

 private:
  const std::function<void(Report&)> add_stats_;
  mutable Mutex mu_;
  std::shared_ptr<const Baselines> baselines_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::metrics
