import assert from 'node:assert/strict'
import { test } from 'node:test'
import { exactSize, exactSpan } from '../src/format.js'

test('limits are not rounded', () => {
  assert.deepEqual(['216000s', '86400s', '604800s', '5400s', '121s', '1.500s', '0s'].map(exactSpan),
    ['60 h', '1 day', '7 days', '90 min', '121 s', '1,500 ms', '0 ms'])
  assert.deepEqual([1 << 20, '1610612736', '500000000', '1048577', '18446744073709551615', 0].map(exactSize),
    ['1 MiB', '1,536 MiB', '500 MB', '1,048,577 B', '18,446,744,073,709,551,615 B', '0 B'])
})
