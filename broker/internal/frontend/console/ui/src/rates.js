// Rates from the counters in the pulses of the nodes (pulse.go). A sample is {time, pulses}, with the time in ms by the browser's clock.
// A gap has no pulses.
import { sum } from './format.js'

// changes returns, for each node that is in both samples, by how much its counters have grown. It leaves out a node that has started again.
export function changes(before, after) {
  return (after.pulses ?? []).flatMap((now) => {
    const then = before.pulses?.find((p) => p.node === now.node)
    const grown = (name) => (now.values[name] ?? 0) - (then.values[name] ?? 0)
    if (!then || now.time <= then.time || ['published', 'delivered', 'fsyncCount'].some((name) => grown(name) < 0)) return []
    return [{ node: now.node, seconds: (now.time - then.time) / 1000, grown, then, now }]
  })
}

// perSecond returns the rate of a counter over all nodes, or null if it is not known.
export const perSecond = (all, name) => (all.length ? sum(all, (c) => c.grown(name) / c.seconds) : null)

// quantile merges the buckets of a histogram over all nodes, and interpolates within a bucket as Prometheus does. It returns null if nothing
// was counted, or if a node has counted something but has no matching buckets: that node may be the slow one.
function quantile(q, all, name) {
  const counts = []
  let first
  for (const { then, now } of all.filter((c) => c.grown(`${name}Count`) !== 0)) {
    const [before, after] = [then.histograms?.[name], now.histograms?.[name]]
    first ??= after?.first
    if (!before || !after || before.first !== first || after.first !== first) return null
    const grown = after.counts.map((n, i) => n - before.counts[i])
    if (!grown.every((n) => n >= 0)) return null // the node has restarted
    grown.forEach((n, i) => (counts[i] = (counts[i] ?? 0) + n))
  }
  let rank = q * sum(counts, (n) => n)
  for (const [i, n] of counts.entries()) {
    const [low, high] = [i && first * 2 ** (i - 1), first * 2 ** i]
    if (n > 0 && rank <= n) return i === counts.length - 1 ? low : low + ((high - low) * rank) / n
    rank -= n
  }
  return null
}

export const p50 = (all, name) => quantile(0.5, all, name)
export const p99 = (all, name) => quantile(0.99, all, name)

// steps returns the changes from each sample to the next.
export const steps = (samples) => samples.slice(1).map((sample, i) => ({ time: sample.time, all: changes(samples[i], sample) }))

// lacking returns the nodes of which the samples have no pulses at first. With each comes the time of its first pulse, if it has one.
export function lacking(samples, nodes) {
  const first = nodes.map((node) => ({ node, time: samples.find((s) => s.pulses?.some((p) => String(p.node) === node))?.time }))
  return samples.length > 2 ? first.filter(({ time }) => !(time <= samples[2].time)) : [] // nodes that start together differ a little
}

/**
 * recordsOf returns the number of records that the offsets of a partition give, and whether it may have fewer.
 * @param {{highWatermark: string, startOffset: string, skippedOffsets: string, recordsExact?: boolean}} p
 * @returns {{records: number, recordsAtMost: boolean}}
 */
export function recordsOf(p) {
  const records = p.highWatermark - p.startOffset - p.skippedOffsets
  return { records, recordsAtMost: records > 0 && !p.recordsExact }
}

// totals sums the partitions of a stream. end is null if a partition has no leader, as its offsets may then be unknown.
export function totals(stream) {
  const parts = stream.partitionStates
  const leaderless = parts.filter((p) => p.leader === '0').length
  return {
    records: sum(parts, (p) => recordsOf(p).records),
    recordsAtMost: parts.some((p) => recordsOf(p).recordsAtMost),
    bytes: sum(parts, (p) => p.bytes),
    archived: sum(parts, (p) => p.archivedBytes),
    end: leaderless ? null : sum(parts, (p) => p.highWatermark),
    skipped: sum(parts, (p) => p.skippedOffsets),
    leaderless,
  }
}

// growth returns the records a second between two looks at a stream, each {time, end, skipped}, or null if that is not known.
export function growth(before, after) {
  if (!before || before.end === null || after.end === null || after.end < before.end || after.time <= before.time) return null
  if (after.skipped > before.skipped) return null // a recovery has moved the end
  return ((after.end - before.end) * 1000) / (after.time - before.time)
}
