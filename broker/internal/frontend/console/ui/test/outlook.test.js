import assert from 'node:assert/strict'
import { test } from 'node:test'
import { outlook } from '../src/outlook.js'

const noon = Date.parse('2026-01-02T12:00:00Z')
const minutes = (n) => new Date(noon + n * 60_000).toISOString()
const mean = Array.from({ length: 48 }, (_, i) => 100 + i)
const learned = { basis: 'FORECAST_BASIS_LEARNED', startTime: minutes(0), mean, low: mean, high: mean, past: [7, 'NaN', 9], pastStartTime: minutes(-10), pastStep: '600s' }
const drawn = (rate) => outlook(rate).map((p) => [(p.time - noon) / 60_000, p.mean ?? p.measured])

test('the forecast begins where the past ends, and an unknown rate is a gap', () => {
  assert.deepEqual(drawn(learned).slice(0, 6), [[-5, 7], [5, null], [15, 9], [20, 100], [45, 101], [75, 102]])
  assert.deepEqual(drawn(learned).at(-1), [1425, 147])
})

test('a forecast from the present rate leaves room for a short past', () => {
  assert.deepEqual(drawn({ ...learned, basis: 'FORECAST_BASIS_PRESENT_RATE' }).at(-1), [75, 102])
})

test('the forecast of an older node has no past', () => {
  assert.deepEqual(drawn({ startTime: minutes(0), mean, low: mean, high: mean, past: [] }).slice(0, 3), [[0, 100], [15, 100], [45, 101]])
})
