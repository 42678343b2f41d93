// OlderNodes explains the gaps that nodes without histogram buckets leave in the latency charts.
export function OlderNodes({ pulses = [] }) {
  const older = pulses.filter((p) => !p.histograms).map((p) => `node ${p.node}`)
  return older.length > 0 && <p class="muted">The latency charts have gaps until you upgrade {older.join(', ')}.</p>
}
