#include "base/metrics/report.h"

#include <prometheus/metric_family.h>
#include <prometheus/text_serializer.h>

#include <algorithm>
#include <array>
#include <bit>
#include <charconv>
#include <cmath>

#include "base/check.h"
#include "base/display.h"
#include "base/metrics/histogram.h"
#include "base/text.h"

namespace kiwi::metrics {
namespace {

constexpr size_t kLabelBytesMax = 1024;

// Indexed by the position of the Section's bit.
constexpr std::array<std::string_view, 21> kSectionTitles = {
    "Server",  "TLS",     "Clients",      "Memory",     "Persistence",  "Stats",     "Replication",
    "CPU",     "Modules", "Commandstats", "Errorstats", "Latencystats", "Cluster",   "Keyspace",
    "Runtime", "Tiering", "Raft",         "Health",     "History",      "Userstats", "Sentinel"};
static_assert(kInfoSections == (1u << kSectionTitles.size()) - 1);

size_t BitOf(Sections section) { return static_cast<size_t>(std::countr_zero(section)); }

}  // namespace

Sections InfoSectionNamed(std::string_view name) {
  if (AsciiLower(name) == "search") return kInfoModules;  // In Redis, search is a module.
  for (size_t i = 0; i < kSectionTitles.size(); ++i) {
    const std::string_view title = kSectionTitles[i];
    if (name.size() == title.size() && AsciiLower(name) == AsciiLower(title)) return 1u << i;
  }
  return 0;
}

std::string FormatDecimal(double value, int digits) {
  if (!std::isfinite(value)) value = 0;
  char buffer[340 + 32];  // Large enough for any double in fixed notation, including the decimals.
  const auto result =
      std::to_chars(buffer, buffer + sizeof(buffer), value, std::chars_format::fixed, digits);
  return std::string(buffer, result.ptr);
}

std::string HumanBytes(uint64_t bytes) {
  if (bytes < 1024) return std::to_string(bytes) + "B";
  constexpr std::array<char, 5> kUnits = {'K', 'M', 'G', 'T', 'P'};
  double value = static_cast<double>(bytes) / 1024;
  size_t unit = 0;
  while (value >= 1024 && unit + 1 < kUnits.size()) {
    value /= 1024;
    ++unit;
  }
  return FormatDecimal(value, 2) + kUnits[unit];
}

double Ratio(uint64_t a, uint64_t b) {
  return b == 0 ? 0 : static_cast<double>(a) / static_cast<double>(b);
}

// --- Value ---

Value Value::Percent(uint64_t part, uint64_t whole) {
  Value value(100 * Ratio(part, whole));
  value.text_.push_back('%');
  return value;
}

std::string Value::ToString() const {
  if (type_ == Type::kInteger) return std::to_string(integer_);
  return type_ == Type::kDecimal ? FormatDecimal(decimal_, digits_) + text_ : text_;
}

// --- Report ---

Report::Report(Sections wanted, bool tls, std::optional<int> db)
    : wanted_(wanted), tls_(tls), db_(db), fields_(kSectionTitles.size()) {}
Report::Report(Report&& other) noexcept = default;
Report::~Report() = default;

const std::vector<Field>& Report::fields(Section section) const { return fields_[BitOf(section)]; }

const Value& Report::Get(Section section, std::string_view name) const {
  const std::vector<Field>& all = fields(section);
  const auto found = std::ranges::find(all, name, &Field::name);
  KIWI_CHECK(found != all.end(), "the report has no such field");
  return found->value;
}

std::string Report::InfoText() const {
  std::string text;
  for (size_t i = 0; i < kSectionTitles.size(); ++i) {
    if (!Wants(1u << i)) continue;
    if (!text.empty()) text += "\r\n";
    text.append("# ").append(kSectionTitles[i]).append("\r\n");
    // Prefix the Raft fields, because tools read all sections into one map, where Raft's "role"
    // would collide with Redis's.
    const std::string_view prefix = i == BitOf(kInfoRaft) ? "raft_" : "";
    for (const auto& [name, value] : fields_[i]) {
      text.append(prefix).append(name).append(":").append(value.ToString()).append("\r\n");
    }
  }
  return text;
}

std::string Report::MetricsText() const {
  return prometheus::TextSerializer().Serialize(families_);
}

// --- Samples ---

prometheus::ClientMetric& Samples::NewSample(Labels labels) {
  prometheus::ClientMetric& sample = family_->metric.emplace_back();
  const auto add = [&sample](std::string_view name, std::string_view value) {
    sample.label.push_back({std::string(name), Printable(EscapeText(value), kLabelBytesMax)});
  };
  for (const auto& [name, value] : common_) add(name, value);
  for (const auto& [name, value] : labels) add(name, value);
  return sample;
}

void Samples::Add(Labels labels, const Value& value) {
  KIWI_DCHECK(family_->type != prometheus::MetricType::Histogram, "expected a histogram");
  prometheus::ClientMetric& sample = NewSample(labels);
  const bool counter = family_->type == prometheus::MetricType::Counter;
  (counter ? sample.counter.value : sample.gauge.value) = value.number() * scale_;
}

void Samples::Add(Labels labels, const HistogramSum& sum) {
  std::vector<Bucket> buckets;
  for (const HistogramSum::Bound& bound : sum.PowersOfTwo()) {
    buckets.push_back({static_cast<double>(bound.upper_ns) * kFromNs, bound.cumulative});
  }
  Add(labels, buckets, sum.count(), static_cast<double>(sum.sum_ns()) * kFromNs);
}

void Samples::Add(Labels labels, std::span<const Bucket> buckets, uint64_t count, double sum_s) {
  KIWI_DCHECK(family_->type == prometheus::MetricType::Histogram, "expected a single value");
  prometheus::ClientMetric& sample = NewSample(labels);
  sample.histogram.sample_count = count;
  sample.histogram.sample_sum = sum_s;
  for (const Bucket& bucket : buckets) {
    sample.histogram.bucket.push_back({bucket.cumulative, bucket.upper_s});
  }
}

// --- Rows ---

enum class Rows::Kind : uint8_t { kGauge, kCounter, kHistogram };

Rows Rows::With(std::string_view label, const Value& value, std::string_view prefix) const {
  Rows rows = *this;
  rows.prefix_ += prefix;
  if (in_metrics()) rows.labels_.emplace_back(label, value.ToString());
  return rows;
}

Rows Rows::If(bool present) const {
  Rows rows = *this;
  rows.present_ = present_ && present;
  return rows;
}

void Rows::Field(std::string_view name, Value value) const {
  if (!in_info() || !present_) return;
  report_.fields_[BitOf(where_)].push_back({prefix_ + std::string(name), std::move(value)});
}

void Rows::Bytes(std::string_view name, uint64_t bytes) const {
  Field(name, bytes);
  Field(std::string(name) + "_human", HumanBytes(bytes));
}

void Rows::Zeros(std::initializer_list<std::string_view> names) const {
  for (const std::string_view name : names) Constant(name, 0);
}

void Rows::Gauge(std::string_view name, const Metric& metric, const Value& value) const {
  Field(name, value);
  Gauge(metric, value);
}

void Rows::Counter(std::string_view name, const Metric& metric, const Value& value) const {
  Field(name, value);
  Counter(metric, value);
}

void Rows::Resettable(std::string_view name, const Metric& metric, uint64_t since_start) const {
  Resettable(name, since_start);
  Counter(metric, since_start);
}

void Rows::Resettable(std::string_view name, uint64_t since_start) const {
  if (!in_info()) return;
  const std::string key = prefix_ + std::string(name);
  if (report_.new_baselines_ != nullptr) (*report_.new_baselines_)[key] = since_start;
  uint64_t baseline = 0;
  if (const Baselines* const baselines = report_.baselines_.get()) {
    if (const auto found = baselines->find(key); found != baselines->end())
      baseline = found->second;
  }
  Field(name, since_start - std::min(baseline, since_start));
}

void Rows::Gauge(const Metric& metric, const Value& value) const {
  Gauges(metric, [&value](Samples& samples) { samples.Add({}, value); });
}

void Rows::Counter(const Metric& metric, const Value& value) const {
  Counters(metric, [&value](Samples& samples) { samples.Add({}, value); });
}

void Rows::Histogram(const Metric& metric, const HistogramSum& sum) const {
  Histograms(metric, [&sum](Samples& samples) { samples.Add({}, sum); });
}

void Rows::Gauges(const Metric& metric, Getter get) const { AddFamily(Kind::kGauge, metric, get); }

void Rows::Counters(const Metric& metric, Getter get) const {
  AddFamily(Kind::kCounter, metric, get);
}

void Rows::Histograms(const Metric& metric, Getter get) const {
  AddFamily(Kind::kHistogram, metric, get);
}

void Rows::AddFamily(Kind kind, const Metric& metric, Getter get) const {
  using prometheus::MetricType;
  constexpr MetricType kTypes[] = {MetricType::Gauge, MetricType::Counter, MetricType::Histogram};
  if (!in_metrics()) return;
  std::vector<prometheus::MetricFamily>& families = report_.families_;
  auto family = std::ranges::find(families, metric.name, &prometheus::MetricFamily::name);
  if (family == families.end()) {
    family = families.emplace(family);
    family->name = metric.name;
    family->help = metric.help;
    family->type = kTypes[static_cast<size_t>(kind)];
  }
  Samples samples(&*family, labels_, metric.scale);
  if (present_) get(samples);
}

// --- Registry ---

Report Registry::Collect(Sections wanted, bool tls, std::optional<int> db) const {
  Report report(wanted, tls, db);
  {
    MutexLock lock(mu_);
    report.baselines_ = baselines_;
  }
  add_stats_(report);
  return report;
}

void Registry::Reset() {
  auto baselines = std::make_shared<Baselines>();
  // Skip the keyspace and history sections, which have no counters and are costly to read.
  Report report(kInfoSections & ~(kInfoKeyspace | kInfoHistory));
  report.new_baselines_ = baselines.get();
  add_stats_(report);
  MutexLock lock(mu_);
  baselines_ = std::move(baselines);
}

}  // namespace kiwi::metrics
