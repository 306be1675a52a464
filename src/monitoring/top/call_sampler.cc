#include "monitoring/top/call_sampler.h"

#include <sys/resource.h>

#include <algorithm>
#include <utility>

#include "base/hash.h"
#include "base/random.h"
#include "request/batch/session_state.h"

namespace kiwi::monitoring {
namespace {

// Bounds the work for one call, which may name a million keys.
constexpr size_t kSampledKeysMax = 64;

bool DrawSample(uint32_t ratio) {
  thread_local Random random(EntropySeed());
  return random.OneIn(ratio);
}

std::vector<std::string_view> SampledKeys(const request::Call& call) {
  std::vector<int> positions;
  std::vector<std::string_view> keys;
  // The arguments that give a sharded channel its slot are no keys.
  if (call.command.Is(commands::kPubsub) ||
      !commands::CommandTable::KeyPositions(call.command, call.args, &positions))
    return keys;
  for (size_t i = 0; i < std::min(positions.size(), kSampledKeysMax); ++i)
    keys.push_back(call.args[static_cast<size_t>(positions[i])]);
  return keys;
}

// Each key of a call counts as called, and gets an equal share of its time and bytes.
CallRow ShareOf(CallRow cost, size_t keys) {
  cost.cpu_ns /= keys;
  cost.net_bytes /= keys;
  return cost;
}

// Returns the user time and the system time.
std::pair<int64_t, int64_t> ProcessorMs() {
  rusage usage{};
  getrusage(RUSAGE_SELF, &usage);
  const auto ms = [](const timeval& time) { return time.tv_sec * 1000 + time.tv_usec / 1000; };
  return {ms(usage.ru_utime), ms(usage.ru_stime)};
}

}  // namespace

void HotKeys::Add(const HotKeys& other) {
  active |= other.active;
  user_ms += other.user_ms;
  system_ms += other.system_ms;
  all.Add(other.all);
  selected.Add(other.selected);
  sampled.Add(other.sampled);
  AddRows(other.by_cpu, &CallRow::cpu_ns, &by_cpu);
  AddRows(other.by_net, &CallRow::net_bytes, &by_net);
}

void CallSampler::OnCall(const request::SessionState& client, const request::Call& call,
                         const request::CallSize& size) {
  // A sample would miss the rare slow calls, or overrate them.
  constexpr int64_t kAlwaysSampledNs = 1'000'000;
  CallRow cost = {.calls = 1,
                  .cpu_ns = static_cast<uint64_t>(size.elapsed_ns),
                  .net_bytes = static_cast<uint64_t>(size.request_bytes + size.reply_bytes)};
  if (session_active_.load(std::memory_order_relaxed)) AddToSession(call, cost);
  uint32_t ratio = rates_ratio_.load(std::memory_order_relaxed);
  if (ratio == 0) return;
  if (size.elapsed_ns >= kAlwaysSampledNs) ratio = 1;
  if (!DrawSample(ratio)) return;
  cost.Scale(ratio * kRateSeconds);
  AddToRates(client, call, cost);
}

void CallSampler::Publish() {
  session_active_ = session_ && session_->state.active;
  recorder_.SetObserver(rates_ || session_active_ ? this : nullptr);
}

// --- the rates ---

void CallSampler::AddToRates(const request::SessionState& client, const request::Call& call,
                             const CallRow& cost) {
  const std::vector<std::string_view> keys = SampledKeys(call);
  // Without the port, all connections of an application on one host share a row.
  const std::string& address = client.record->endpoint.address;
  std::string name = address.substr(0, address.rfind(':')) + " user=" + client.user().name;
  if (!client.name().empty()) name.append(" name=").append(client.name());
  MutexLock lock(mu_);
  if (!rates_) return;
  rates_->total.Add(cost);
  rates_->commands.Add(0, call.command.full_name, cost);
  rates_->clients.Add(0, name, cost);
  for (const std::string_view key : keys)
    rates_->keys.Add(static_cast<uint32_t>(call.db), key, ShareOf(cost, keys.size()));
}

void CallSampler::Describe(TopReport* report) {
  constexpr uint32_t kFirstRatio = 16;
  constexpr double kSamplesPerSecond = 2000;
  const int64_t now_ns = clock_.MonotonicNs();
  MutexLock lock(mu_);
  if (!rates_) {
    rates_ = Rates{.begun_ns = now_ns, .described_ns = now_ns};
    rates_ratio_ = kFirstRatio;
    return Publish();
  }
  Rates& rates = *rates_;
  rates.seconds += static_cast<double>(now_ns - std::exchange(rates.described_ns, now_ns)) / 1e9;
  const double per_second = 1 / std::max(rates.seconds, 1e-3);
  report->sampled_s = static_cast<uint32_t>((now_ns - rates.begun_ns) / 1'000'000'000);
  report->calls = rates.total;
  report->calls.Scale(per_second);
  report->hot_keys = rates.keys.Heaviest(TopReport::kRowsMax, per_second);
  report->commands = rates.commands.Heaviest(TopReport::kRowsMax, per_second);
  report->clients = rates.clients.Heaviest(TopReport::kRowsMax, per_second);

  rates_ratio_ = 1 + static_cast<uint32_t>(static_cast<double>(report->calls.calls) / kRateSeconds /
                                           kSamplesPerSecond);
  rates.seconds *= kRateDecay;
  rates.total.Scale(kRateDecay);
  for (Tally<CallRow>* tally : {&rates.keys, &rates.commands, &rates.clients})
    tally->Scale(kRateDecay);
}

void CallSampler::EndRates() {
  MutexLock lock(mu_);
  rates_.reset();
  rates_ratio_ = 0;
  Publish();
}

// --- HOTKEYS ---

void CallSampler::AddToSession(const request::Call& call, const CallRow& cost) {
  const std::vector<std::string_view> keys = SampledKeys(call);
  MutexLock lock(mu_);
  StopIfDue();
  if (!session_active_ || !session_) return;
  HotKeys& state = session_->state;
  state.all.Add(cost);
  const std::vector<uint16_t>& slots = state.options.slots;
  if (keys.empty() || !(slots.empty() || std::ranges::binary_search(slots, KeySlot(keys[0]))))
    return;
  state.selected.Add(cost);
  if (!DrawSample(state.options.ratio)) return;
  state.sampled.Add(cost);
  const auto db = static_cast<uint32_t>(call.db);
  for (const std::string_view key : keys) {
    if (state.options.cpu) session_->by_cpu.Add(db, key, ShareOf(cost, keys.size()));
    if (state.options.net) session_->by_net.Add(db, key, ShareOf(cost, keys.size()));
  }
}

// While the session is active, its state holds the processor times at its start.
HotKeys CallSampler::Measure() const {
  HotKeys state = session_->state;
  if (!state.active) return state;
  const auto [user_ms, system_ms] = ProcessorMs();
  state.user_ms = user_ms - state.user_ms;
  state.system_ms = system_ms - state.system_ms;
  state.duration_ms = (clock_.MonotonicNs() - session_->begun_ns) / 1'000'000;
  state.by_cpu = session_->by_cpu.Heaviest(HotKeysOptions::kCountMax);
  state.by_net = session_->by_net.Heaviest(HotKeysOptions::kCountMax);
  return state;
}

void CallSampler::StopIfDue() {
  if (!session_ || !session_->state.active) return;
  const int64_t limit_ms = int64_t{session_->state.options.duration_s} * 1000;
  if (limit_ms == 0 || (clock_.MonotonicNs() - session_->begun_ns) / 1'000'000 < limit_ms) return;
  session_ = Session{.state = Measure()};
  session_->state.active = false;
  session_->state.duration_ms = limit_ms;
  Publish();
}

void CallSampler::StartSession(const HotKeysOptions& options) {
  HotKeys state;
  state.options = options;
  state.active = true;
  state.start_unix_ms = clock_.WallMs();
  std::tie(state.user_ms, state.system_ms) = ProcessorMs();
  MutexLock lock(mu_);
  session_ = Session{.state = std::move(state), .begun_ns = clock_.MonotonicNs()};
  Publish();
}

void CallSampler::StopSession() {
  MutexLock lock(mu_);
  StopIfDue();
  if (!session_) return;
  session_ = Session{.state = Measure()};
  session_->state.active = false;
  Publish();
}

void CallSampler::ResetSession() {
  MutexLock lock(mu_);
  session_.reset();
  Publish();
}

std::optional<HotKeys> CallSampler::ReadSession() {
  MutexLock lock(mu_);
  StopIfDue();
  return session_ ? std::optional(Measure()) : std::nullopt;
}

}  // namespace kiwi::monitoring
