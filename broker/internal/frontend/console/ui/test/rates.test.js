import assert from 'node:assert/strict'
import { test } from 'node:test'
import { changes, growth, p50, p99, perSecond, totals } from '../src/rates.js'

const now = Date.parse('2026-01-02T12:00:00Z')
const pulse = (node, values) => ({ node, values, streams: {} })
const sample = (seconds, pulses) => ({ time: now + seconds * 1000, pulses: pulses.map((p) => ({ ...p, time: now + seconds * 1000 })) })

test('a rate leaves out nodes that are new or have started again', () => {
  const before = sample(-2, [pulse(1, { published: 100 }), pulse(2, { published: 900 })])
  const after = sample(0, [pulse(1, { published: 300 }), pulse(2, { published: 5 }), pulse(3, { published: 1e6 })])
  assert.equal(perSecond(changes(before, after), 'published'), 100)
})

// acked is a pulse with buckets that end at 1, 2 and 4 s, and one for the rest.
const acked = (node, ...counts) => ({ ...pulse(node, { ackCount: counts.reduce((a, b) => a + b) }), histograms: { ack: { first: 1, counts } } })
const quantiles = (before, after) => [p50, p99].map((of) => of(changes(sample(-2, before), sample(0, after)), 'ack'))

test('quantiles come from the growth of the buckets of all nodes', () => {
  const before = [acked(1, 0, 0, 0, 500), acked(2, 7, 0, 0, 0)]
  assert.deepEqual(quantiles(before, [acked(1, 96, 0, 0, 500), acked(2, 7, 0, 4, 0)]), [50 / 96, 3.5])
  assert.deepEqual(quantiles(before, [acked(1, 0, 0, 0, 501)]), [4, 4], 'beyond the last bound')
  assert.deepEqual(quantiles(before, before), [null, null], 'no acks')
  assert.deepEqual(quantiles(before, [acked(1, 900, 0, 0, 0)]), [null, null], 'a restart')
})

test('acks of an older node leave a gap', () => {
  const before = [acked(1, 0, 0, 0, 0), pulse(2, { ackCount: 5 })]
  assert.deepEqual(quantiles(before, [acked(1, 100, 0, 0, 0), pulse(2, { ackCount: 6 })]), [null, null])
  assert.deepEqual(quantiles(before, [acked(1, 100, 0, 0, 0), acked(2, 6, 0, 0, 0)]), [null, null])
  assert.deepEqual(quantiles(before, [acked(1, 100, 0, 0, 0), pulse(2, { ackCount: 5 })]), [0.5, 0.99])
})

test('the offsets that a recovery skips are no traffic', () => {
  const look = (time, high, skipped) => ({ time, ...totals({ partitionStates: [{ leader: '1', highWatermark: `${high}`, skippedOffsets: `${skipped}` }] }) })
  assert.equal(growth(look(0, 10, 0), look(1000, 1e12, 1e12 - 10)), null)
  assert.equal(growth(look(0, 1e12, 1e12 - 10), look(1000, 1e12 + 5, 1e12 - 10)), 5)
})
