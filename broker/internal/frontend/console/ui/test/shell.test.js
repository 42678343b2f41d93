import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { test } from 'node:test'
import { quote, withServer } from '../src/shell.js'

test('a shell reads each quoted word as it was', () => {
  const ascii = Array.from({ length: 127 }, (_, i) => String.fromCharCode(i + 1))
  const words = ['', 'orders.>', 'ü', 'a\u202eb', "''", ascii.join(''), ...ascii, ...ascii.map((c) => `a${c}b`)]
  const line = words.map(quote).join(' ')
  assert.doesNotMatch(line, /[\0-\x09\x0b-\x1f\x7f\u202e]/)
  assert.deepEqual(execFileSync('sh', ['-c', `printf '%s\\0' ${line}`], { encoding: 'utf8' }).split('\0').slice(0, -1), words)
})

test('only the characters of the allow list stay bare', () => {
  const bare = Array.from({ length: 255 }, (_, i) => String.fromCharCode(i + 1)).filter((c) => quote(c) === c)
  assert.equal(bare.join('').replace(/[A-Za-z0-9]/g, ''), '%+,-./:=@_')
  assert.equal(quote('a\n'), "'a\n'")
})

test('the address of the node is a flag of each command that asks a node', () => {
  for (const [line, want] of [
    ['tidewire stream show a', 'tidewire stream show a --server n:1'],
    ['tidewire stream edit --replicas 3 -- -a', 'tidewire stream edit --replicas 3 --server n:1 -- -a'],
    ['tidewire stream edit -- --server a', 'tidewire stream edit --server n:1 -- --server a'],
    ['tidewire why --server m:2', 'tidewire why --server m:2'],
    ['tidewire explain TW-1020', 'tidewire explain TW-1020'],
  ]) assert.equal(withServer('n:1', line), want)
})
