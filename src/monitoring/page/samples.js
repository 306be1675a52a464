// Reads Prometheus's text format, and computes rates and percentiles from two scrapes.
'use strict';

class Scrape {
  // `timeMs` is monotonic, and `unixS` is the time of day on the node.
  constructor(text, timeMs, unixS) {
    this.timeMs = timeMs;
    this.unixS = unixS;
    this.samples = new Map();
    for (const line of text.split('\n')) {
      // Skip the per-command series, which are numerous and not shown on the page.
      const [, name, labelText, value] = /^(kiwi_(?!command)\w+)(?:\{(.*)\})? (\S+)$/s.exec(line) ?? [];
      if (!name) continue;
      const labels = {};
      for (const [, label, quoted] of (labelText ?? '').matchAll(/(\w+)="((?:[^"\\]|\\.)*)"/g)) {
        labels[label] = quoted.replace(/\\(.)/g, (_, c) => (c === 'n' ? '\n' : c));
      }
      if (!this.samples.has(name)) this.samples.set(name, []);
      this.samples.get(name).push({labels, value: Number(value)});
    }
  }

  // Returns the samples of a metric that have the wanted labels.
  all(name, wanted = {}) {
    const fits = ({labels}) => Object.entries(wanted).every(([label, value]) => labels[label] === value);
    return (this.samples.get(name) ?? []).filter(fits);
  }

  // Returns the sum of a metric's samples that have the wanted labels, or NaN if there is none.
  sum(name, wanted) {
    const samples = this.all(name, wanted);
    return samples.length ? samples.reduce((total, {value}) => total + value, 0) : NaN;
  }

  // Returns the growth of a counter per second since the scrape `before`.
  rate(before, name, wanted) {
    return (this.sum(name, wanted) - before.sum(name, wanted)) * 1000 / (this.timeMs - before.timeMs);
  }

  // Estimates a quantile of the values that a histogram has recorded since `before`, as Prometheus
  // does. Returns NaN if there are none.
  quantile(before, share, name, wanted) {
    // An empty histogram has no buckets.
    const counted = (scrape, le) => scrape.sum(`${name}_bucket`, {...wanted, le}) || 0;
    const grown = le => counted(this, le) - counted(before, le);
    const rank = share * grown('+Inf');
    if (!(rank > 0)) return NaN;
    let lower = {bound: 0, count: 0};
    for (const le of new Set(this.all(`${name}_bucket`, wanted).map(({labels}) => labels.le))) {
      if (le === '+Inf') continue;
      const upper = {bound: Number(le), count: grown(le)};
      if (upper.count >= rank) {
        return lower.bound + (upper.bound - lower.bound) * (rank - lower.count) / (upper.count - lower.count);
      }
      lower = upper;
    }
    return lower.bound;
  }
}
