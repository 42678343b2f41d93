import assert from 'node:assert/strict'
import { test } from 'node:test'
import { changes, perSecond } from '../src/rates.js'

const now = Date.parse('2026-01-02T12:00:00Z')
const pulse = (node, values) => ({ node, values, streams: {} })
const sample = (seconds, pulses) => ({ time: now + seconds * 1000, pulses: pulses.map((p) => ({ ...p, time: now + seconds * 1000 })) })

test('a rate leaves out nodes that are new or have started again', () => {
  const before = sample(-2, [pulse(1, { published: 100 }), pulse(2, { published: 900 })])
  const after = sample(0, [pulse(1, { published: 300 }), pulse(2, { published: 5 }), pulse(3, { published: 1e6 })])
  assert.equal(perSecond(changes(before, after), 'published'), 100)
})
