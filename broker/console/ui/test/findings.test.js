import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findings } from '../src/findings.js'
import { changes, perSecond } from '../src/rates.js'

const now = Date.parse('2026-01-02T12:00:00Z')
const at = (seconds) => new Date(now + seconds * 1000).toISOString()
const pulse = (node, values = {}, more = {}) => ({ node, values, streams: {}, forecast: { consumers: [] }, ...more })
const sample = (seconds, pulses) => ({ time: now + seconds * 1000, pulses: pulses.map((p) => ({ ...p, time: now + seconds * 1000 })) })
// since returns the samples of nodes whose counters were 0 twenty seconds ago.
const since = (...pulses) => [sample(-20, pulses.map((p) => pulse(p.node))), sample(0, pulses)]
const syncs = (node, seconds) => pulse(node, { fsyncCount: 10, fsyncSum: 10 * seconds })
const consumer = (behind, members) => ({ name: 'billing', members, lag: { records: '7', oldest: at(-behind) } })

for (const [name, state, ...want] of [
  ['a healthy cluster', { samples: since(syncs(1, 0.002), syncs(2, 0.02)), consumers: [consumer(5, [])] }],
  ['disks that are all slow', { samples: since(syncs(1, 0.1), syncs(2, 0.12)) }],
  ['a slow disk', { samples: since(syncs(1, 0.002), syncs(2, 0.2)) }, /^warning The disk of node 2 is slow: a sync takes 200 ms, and 2 ms/],
  ['a write that hangs', { samples: since(pulse(1, { writeAge: 30 })) }, /^problem A write on node 1 has been running for 30 s/],
  ['a full disk', { samples: since(pulse(1, { diskFull: 1 })) }, /^problem The disk of node 1 is almost full/],
  ['a disk that may be full', { samples: since(pulse(1, {}, { forecast: { consumers: [], disk: { alarmTime: at(5 * 86400), stream: '', freeBytes: '1024' } } })) },
    /^warning The disk of node 1 may be full in 5 days: 1 KiB are free\. /],
  ['a disk that fills', { samples: since(pulse(1, { logBytes: 20 << 20, diskFree: 700 << 20, diskFloor: 100 << 20 }), pulse(2, { logBytes: 20, diskFree: 700 << 20, diskFloor: 0 })) },
    /^warning The logs of node 1 grow by 1 MiB\/s.* full in 10 min/],
  ['a consumer without members', { consumers: [consumer(600, [])] }, /^warning The consumer billing is 10 min behind, with 7 records left. No program/],
  ['a stream without readers', { samples: since(pulse(1, {}, { streams: { a: { published: 5, delivered: 0 }, b: { published: 5, delivered: 0 } } }),
    pulse(2, {}, { streams: { b: { published: 0, delivered: 5 } } })) }, /^note The stream a gets records/],
  ['several', { consumers: [consumer(600, ['worker'])], samples: since(pulse(1, {}, { forecast: { consumers: [{ consumer: 'mail', stream: 'orders', losesTime: at(3 * 3600) }] } })),
    cluster: { problems: ['Node 3 is down.'] } }, /^problem Node 3/, /^problem The consumer mail will lose records of orders to retention in 3 h/, /^warning .* hangs/],
]) {
  test(`findings for ${name}`, () => {
    const found = findings({ samples: [], now, ...state }).map((f) => `${f.level} ${f.text}`)
    assert.equal(found.length, want.length, found.join('\n'))
    want.forEach((pattern, i) => assert.match(found[i], pattern))
  })
}

test('a rate leaves out nodes that are new or have started again', () => {
  const before = sample(-2, [pulse(1, { published: 100 }), pulse(2, { published: 900 })])
  const after = sample(0, [pulse(1, { published: 300 }), pulse(2, { published: 5 }), pulse(3, { published: 1e6 })])
  assert.equal(perSecond(changes(before, after), 'published'), 100)
})
