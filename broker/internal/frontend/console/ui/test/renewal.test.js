import assert from 'node:assert/strict'
import { test } from 'node:test'
import { currentToken } from '../src/credentials.js'

test('only a refusal for good ends the renewals', async (t) => {
  let stored
  const storage = { getItem: () => stored, setItem: (_, value) => (stored = value) }
  Object.defineProperty(globalThis, 'sessionStorage', { value: storage })
  for (const [status, body, ends] of [
    [400, '{"error":"invalid_grant"}', true],
    [401, '{"error":"invalid_client"}', true],
    [403, '{"error":"invalid_grant"}', true],
    [200, '{"error":"bad_refresh_token"}', true],
    [200, '{"access_token":"opaque"}', true],
    [400, '{"error":"temporarily_unavailable"}', false],
    [200, '{"error":"slow_down"}', false],
    [429, '{"error":"too_many_requests"}', false],
    [503, '{"error":"invalid_grant"}', false],
    [400, '<p>a proxy</p>', false],
    [401, '', false],
    [200, '<p>a portal</p>', false],
  ]) {
    await t.test(`${status} ${body}`, async (t) => {
      t.mock.method(globalThis, 'fetch', async () => new Response(body, { status }))
      stored = JSON.stringify({ token: 'old', issuer: { client_id: 'console' }, refreshToken: 'next', renewAt: 0, waitAt: 0 })
      assert.equal(await currentToken(), 'old')
      assert.equal(fetch.mock.callCount(), 1)
      assert.equal(JSON.parse(stored).refreshToken, ends ? undefined : 'next')
    })
  }
})
