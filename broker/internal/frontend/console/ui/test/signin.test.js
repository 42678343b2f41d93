// Sign-in through a real issuer: test/oidc/README.md lists its users and controls.
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { click, column, dev, field, inspect, open, phone } from './harness.js'

const script = fileURLToPath(new URL('../../../../../../test/oidc/js/issuer.js', import.meta.url))

async function startIssuer(t) {
  const dir = mkdtempSync(`${tmpdir()}/tidewire-issuer-`)
  const issuer = {
    dir,
    post: (path, ...form) => execFileSync('curl', ['-fsS', '--cacert', `${dir}/ca.crt`, '-d', form.join('&'), issuer.url + path], { encoding: 'utf8' }),
    async start() {
      const child = spawn(process.execPath, [script, dir], { stdio: ['ignore', 'pipe', 'inherit'] })
      const ended = once(child, 'exit')
      issuer.stop = () => (child.kill(), ended)
      issuer.url = await new Promise((resolve, reject) => {
        child.stdout.on('data', (text) => /ready at/.test(text) && resolve(/ready at (\S+)/.exec(text)[1]))
        ended.then(() => reject(new Error('the issuer has ended')), reject)
      })
    },
  }
  t.after(async () => {
    await issuer.stop()
    rmSync(dir, { recursive: true })
  })
  await issuer.start()
  return issuer
}

// startNode starts a node that trusts the issuer. By default, people send their ID token.
async function startNode(t, issuer, settings) {
  const entry = { prefix: 'corp', url: issuer.url, ca: `${issuer.dir}/ca.crt`, audience: ['tidewire', 'people'], 'client-id': 'people', ...settings }
  writeFileSync(`${issuer.dir}/node.yaml`, `auth:\n  issuers:\n    - ${JSON.stringify(entry)}\n`)
  const node = await dev(t, '--tls', '--config', `${issuer.dir}/node.yaml`)
  node.sh(`
    tidewire pub orders.new one; tidewire pub secret.plan two
    tidewire acl allow corp:group:web read orders; tidewire acl allow corp:group:web read 'orders.>'
    tidewire acl allow corp:group:services read 'secret.>'`)
  return { ...node, issuer }
}

// register waits until the node has reached the issuer, and registers the node's console there.
async function register(node) {
  node.issuer.post('/test/console', `url=${node.url}`)
  await until(() => JSON.parse(node.sh(`curl -fsS --cacert ${node.certs}/ca.crt ${new URL('/sign-in', node.url)}`)).issuers[0].token_endpoint)
  return node
}

async function until(holds) {
  for (const late = Date.now() + 120_000; !(await holds()); await new Promise((resolve) => setTimeout(resolve, 200))) assert.ok(Date.now() < late, String(holds))
}

async function signIn(page, user) {
  await click(page, 'Sign in with corp')
  await field(page, 'User').fill(user)
  await click(page, 'Allow')
}

const signedIn = (page, user) => page.getByText(`signed in as corp:${user}, with OIDC`).waitFor()
const held = (page) => page.evaluate(() => JSON.parse(sessionStorage.getItem('tidewire.signed-in')))
const stored = (page) => page.evaluate(() => [...Object.keys(sessionStorage), ...Object.keys(localStorage)])
const problem = (page) => page.getByRole('alert').textContent()
const claims = (token) => JSON.parse(Buffer.from(token.split('.')[1], 'base64url'))

// renewed waits for the page's next token, and fails if the page loses its session instead.
async function renewed(page) {
  const { token } = await held(page)
  await until(async () => (await held(page))?.token !== token)
  assert.ok((await held(page))?.refreshToken, 'the session has ended')
}

// shortTokens makes the issuer's tokens expire within seconds, until the test ends.
function shortTokens(t, issuer) {
  issuer.post('/test/lifetime', 'seconds=9')
  t.after(() => issuer.post('/test/lifetime', 'seconds=300'))
}

// whileDown stops the issuer during an action.
async function whileDown(issuer, action) {
  await issuer.stop()
  await action().finally(issuer.start)
}

// answerWith replaces the issuer's pages by a redirect to the console with these parameters, and by default the right state.
const answerWith = (page, node, params) => page.route(`${node.issuer.url}/auth?*`, (route) => {
  const state = new URL(route.request().url()).searchParams.get('state')
  return route.fulfill({ status: 303, headers: { Location: `${node.url}?${new URLSearchParams({ state, ...params })}` } })
})

test('a node with an issuer', async (t) => {
  const issuer = await startIssuer(t)
  const node = await register(await startNode(t, issuer))

  await t.test('signs in, returns to the page, and forgets everything at sign-out', async (t) => {
    const page = await open(t, node, 'records?stream=orders')
    const urls = []
    page.on('request', (r) => urls.push(r.url()))
    await page.getByRole('button', { name: 'Sign in with corp' }).waitFor()
    assert.equal(await page.getByRole('alert').count(), 0)
    await inspect(page, 'sign-in-issuer')
    await signIn(page, 'ann')
    assert.deepEqual(await column(page, 'Records', 'Value', 1), ['one'])
    assert.equal(page.url(), `${node.url}#/records?stream=orders`)
    assert.ok(urls.some((url) => url.includes('code_challenge_method=S256')))
    await page.reload()
    await signedIn(page, 'ann')
    await inspect(page, 'signed-in')
    await click(page, '2 groups')
    assert.deepEqual(await page.getByRole('dialog').getByRole('listitem').allTextContents(), ['corp:group:admins', 'corp:group:web'])
    await inspect(page, 'groups')
    await click(page, 'Close')

    const { token, refreshToken } = await held(page)
    assert.equal(claims(token).aud, 'people')
    assert.deepEqual(urls.filter((url) => url.includes(token) || url.includes(refreshToken)), [])
    assert.deepEqual(await page.evaluate(() => localStorage.length), 0)
    await click(page, 'Sign out')
    await page.getByRole('button', { name: 'Sign in with corp' }).waitFor()
    assert.deepEqual(await stored(page), [])
    assert.equal(await page.getByRole('alert').count(), 0)
  })

  await t.test('takes a user with 200 groups, on a phone', async (t) => {
    const page = await open(t, node, 'streams', phone)
    await page.getByRole('button', { name: 'Sign in with corp' }).waitFor()
    await inspect(page, 'sign-in-issuer-phone')
    await signIn(page, 'crowd')
    assert.deepEqual(await column(page, 'Streams', 'Name', 1), ['secret'])
    await click(page, '200 groups')
    await inspect(page, 'groups-phone')
  })

  await t.test('takes a pasted JWT', async (t) => {
    const page = await open(t, node, 'streams')
    await field(page, 'Token').fill(JSON.parse(issuer.post('/token', 'grant_type=client_credentials', 'client_id=orders', 'client_secret=secret')).access_token)
    await click(page, 'Sign in')
    await signedIn(page, 'orders')
    await click(page, 'Sign out')
    await page.getByRole('heading', { name: 'Sign in' }).waitFor()
    assert.deepEqual(await stored(page), [])
  })

  await t.test('may call the token endpoint, and nothing else of the issuer', async () => {
    const policy = /^content-security-policy: (.*)/im.exec(node.sh(`curl -fsSI --cacert ${node.certs}/ca.crt ${node.url}`))[1]
    assert.equal(/connect-src ([^;]*)/.exec(policy)[1], `'self' ${issuer.url}/token`)
  })

  await t.test('follows records while tokens expire and the keys rotate', async (t) => {
    shortTokens(t, issuer)
    const page = await open(t, node, 'records?stream=orders')
    await signIn(page, 'bob')
    await field(page, 'Follow').check()
    const refused = []
    page.on('response', (r) => r.status() === 401 && refused.push(r.url()))
    issuer.post('/test/rotate')
    // Each refresh token works once, so the second renewal shows that the page keeps the new one.
    for (let renewals = 0; renewals < 2; renewals++) {
      const { token } = await held(page)
      await until(async () => Date.now() > claims(token).exp * 1000 && (await held(page)).token !== token)
    }
    node.sh('tidewire pub orders.new later')
    assert.deepEqual((await column(page, 'Records', 'Value', 2)).sort(), ['later', 'one'])
    assert.deepEqual(refused, [])
  })

  for (const reloaded of [false, true]) {
    await t.test(`leaves the session to the first tab if that is ${reloaded ? 'reloaded and ' : ''}copied`, async (t) => {
      shortTokens(t, issuer)
      const page = await open(t, node, 'streams')
      await signIn(page, 'bob')
      await signedIn(page, 'bob')
      if (reloaded) {
        await renewed(page)
        await page.reload()
        await signedIn(page, 'bob')
      }
      // Like Duplicate Tab, window.open copies sessionStorage.
      const [copy] = await Promise.all([page.waitForEvent('popup'), page.evaluate(() => void window.open(location.href))])
      await copy.getByRole('heading', { name: 'Sign in' }).waitFor()
      assert.match(await problem(copy), /^This tab is a copy/)
      assert.deepEqual(await stored(copy), [])
      await renewed(page)

      await signIn(copy, 'bob')
      await signedIn(copy, 'bob')
      assert.equal(copy.url(), `${node.url}#/streams`)
      await Promise.all([renewed(page), renewed(copy)])
    })
  }

  await t.test('keeps its token while the issuer is down, and renews it afterwards', async (t) => {
    const page = await open(t, node, 'streams')
    await signIn(page, 'bob')
    await signedIn(page, 'bob')
    const { token, renewAt } = await held(page)
    await whileDown(issuer, async () => {
      await Promise.all([page.waitForEvent('requestfailed', (r) => r.url() === `${issuer.url}/token`), page.clock.setSystemTime(renewAt)])
      await page.getByRole('link', { name: 'orders' }).click()
      await page.getByRole('heading', { name: 'Stream orders' }).waitFor()
    })
    await until(async () => (await held(page)).token !== token)
  })

  await t.test('stays signed out if a renewal ends after the sign-out', async (t) => {
    const page = await open(t, node, 'streams')
    await signIn(page, 'bob')
    await signedIn(page, 'bob')
    const asked = new Promise((resolve) => page.route(`${issuer.url}/token`, resolve))
    await page.clock.setSystemTime((await held(page)).renewAt)
    const route = await asked
    await click(page, 'Sign out')
    await Promise.all([page.waitForEvent('requestfinished', (r) => r.url() === `${issuer.url}/token`), route.continue()])
    await page.evaluate(async () => (await fetch('/sign-in')).json()) // meanwhile the page handles the earlier answer
    assert.deepEqual(await stored(page), [])
  })

  await t.test('says why a session has expired', async (t) => {
    shortTokens(t, issuer)
    const revoked = await open(t, node)
    await signIn(revoked, 'bob')
    await signedIn(revoked, 'bob')
    issuer.post('/test/revoke')
    await revoked.getByRole('heading', { name: 'Sign in' }).waitFor()
    assert.match(await problem(revoked), /expired, so sign in again.*has refused\. It says: invalid_grant/)
    assert.deepEqual(await stored(revoked), [])

    const page = await open(t, node)
    await signIn(page, 'bob')
    await signedIn(page, 'bob')
    await whileDown(issuer, async () => {
      await page.getByRole('heading', { name: 'Sign in' }).waitFor()
      assert.match(await problem(page), /expired, so sign in again.*does not answer/)
      await click(page, 'Sign in with corp')
      await page.getByText('This issuer does not answer').waitFor()
      await inspect(page, 'issuer-down')
    })
    await click(page, 'Go there anyway')
    await field(page, 'User').waitFor()
  })

  await t.test("shows the issuer's refusal as text", async (t) => {
    const page = await open(t, node, 'streams')
    await click(page, 'Sign in with corp')
    await click(page, 'Deny')
    assert.match(await problem(page), /has refused\. It says: access_denied: the user said <b>no<\/b>/)
    assert.equal(page.url(), `${node.url}#/streams`)
    await inspect(page, 'issuer-refuses')
  })

  for (const [name, params, want] of [
    ['another state', { code: 'x', state: 'other' }, /did not start that sign-in/],
    ['an error with another state', { error: 'call this number', state: 'other' }, /did not start that sign-in, so sign in again\.$/],
    ['another issuer', { code: 'x', iss: 'https://other.example' }, /is not from the issuer/],
  ]) {
    await t.test(`refuses an answer with ${name}`, async (t) => {
      const page = await open(t, node)
      const posts = []
      page.on('request', (r) => r.method() === 'POST' && r.url().startsWith(issuer.url) && posts.push(r.url()))
      await answerWith(page, node, params)
      await click(page, 'Sign in with corp')
      assert.match(await problem(page), want)
      assert.deepEqual([posts, await stored(page), new URL(page.url()).search], [[], [], ''])
    })
  }

  await t.test('shows why the node refuses a user', async (t) => {
    const page = await open(t, node)
    await signIn(page, 'eve')
    await signedIn(page, 'eve')
    node.sh("tidewire acl deny corp:eve admin '>'")
    await page.getByRole('heading', { name: 'Sign in' }).waitFor()
    assert.match(await problem(page), /^corp:eve is shut out/)
    assert.deepEqual(await stored(page), [])
  })
})

test('an access token without a refresh token, from an issuer that was down at the start', async (t) => {
  const issuer = await startIssuer(t)
  let node, page
  await whileDown(issuer, async () => {
    node = await startNode(t, issuer, { audience: 'tidewire', resource: 'urn:tidewire', scopes: ['openid', 'profile'] })
    page = await open(t, node, 'streams')
    assert.match(await problem(page), /has not reached this issuer/)
    assert.ok(await page.getByRole('button', { name: 'Sign in with corp' }).isDisabled())
  })
  await register(node)
  await page.reload()
  issuer.post('/test/lifetime', 'seconds=15')
  await signIn(page, 'ann')
  assert.deepEqual(await column(page, 'Streams', 'Name', 1), ['orders'])
  assert.equal(claims((await held(page)).token).aud, 'tidewire')
  await page.getByRole('heading', { name: 'Sign in' }).waitFor()
  assert.match(await problem(page), /expired, so sign in again.*no refresh token/)
})
