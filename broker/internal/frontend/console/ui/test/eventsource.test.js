// Tests the HTTP door as a page of another origin uses it.
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer as httpServer } from 'node:http'
import { connect, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { dev, newPage } from './harness.js'

const tidewire = fileURLToPath(new URL('../../../../../../build/tidewire', import.meta.url))

async function listen(t, server) {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close())
  return server.address().port
}

// site returns an empty page with an origin of its own.
async function site(t) {
  const origin = `http://127.0.0.1:${await listen(t, httpServer((_, answer) => answer.end('<title>shop</title>')))}`
  const page = await newPage(t)
  await page.goto(origin)
  return { origin, page }
}

// follow opens an EventSource. The page keeps the values in got, and the other events in told.
const follow = (page, url) => page.evaluate((from) => {
  Object.assign(window, { events: new EventSource(from), got: [], told: [] })
  events.onmessage = (e) => got.push(JSON.parse(e.data).value)
  for (const name of ['ready', 'gap', 'failure']) events.addEventListener(name, (e) => told.push(JSON.parse(e.data).reason ?? name))
}, url)

const until = (page, condition, argument) => page.waitForFunction(condition, argument, { polling: 50 })

// cluster starts three nodes, and a load balancer that connects to the first node that runs.
async function cluster(t, origin) {
  const dir = mkdtempSync(`${tmpdir()}/tidewire-events-`)
  const env = { HOME: dir, TIDEWIRE_CLUSTER_SECRET: 'the secret of three nodes in a test' }
  const nodes = []
  t.after(async () => {
    for (const n of nodes) await n.stop('SIGKILL')
    rmSync(dir, { recursive: true })
  })
  const start = async (i, address = '127.0.0.1:0') => {
    const join = nodes.length > 0 && !nodes[i] ? ['--join', nodes[0].address] : []
    const child = spawn(tidewire, ['server', '--data', `${dir}/${i}`, '--listen', address, '--http-origins', origin, ...join], { env, stdio: ['ignore', 'pipe', 'ignore'] })
    const ended = once(child, 'exit')
    const said = await Promise.race([once(child.stdout, 'data'), ended.then(() => assert.fail(`node ${i} has ended`))])
    nodes[i] = { address: /127\.0\.0\.1:\d+/.exec(said)[0], runs: true, stop: (signal) => ((nodes[i].runs = false), child.kill(signal), ended) }
  }
  for (const i of [0, 1, 2]) {
    const free = createServer()
    const port = await listen(t, free)
    await once(free.close(), 'close')
    await start(i, `127.0.0.1:${port}`)
  }
  const port = await listen(t, createServer((browser) => {
    const node = connect(nodes.find((n) => n.runs).address.split(':')[1], '127.0.0.1')
    for (const [from, to] of [[browser, node], [node, browser]]) from.on('error', () => to.destroy()).pipe(to)
  }))
  const run = (...args) => execFileSync(tidewire, [...args, '--server', nodes[2].address], { env, stdio: 'pipe' })
  run('cluster', 'status', '--wait', '60s')
  return { url: `http://127.0.0.1:${port}`, nodes, run, restart: (i) => start(i, nodes[i].address) }
}

test('an EventSource gets each record once, while nodes are killed and stopped', async (t) => {
  const { origin, page } = await site(t)
  const { url, nodes, run, restart } = await cluster(t, origin)
  run('stream', 'create', 'orders', '--partitions', '3', '--replicas', '3')
  await follow(page, `${url}/v1/events/orders.>`)
  await until(page, () => told.includes('ready'))

  const sent = []
  const publish = async (count) => {
    const values = Array.from({ length: count }, (_, i) => `${sent.length + i}\r\n\r\ndata: é`)
    const request = { method: 'POST', body: values.map((value) => JSON.stringify({ key: value, value })).join('\n') }
    const to = `http://${nodes[2].address}/v1/publish?subject=orders.new&id=${sent.length}`
    for (let answer; (answer = await fetch(to, request)).status !== 200;) assert.ok(answer.status >= 503, await answer.text())
    sent.push(...values)
  }
  await publish(1) // two partitions have sent no event
  await until(page, () => got.length === 1)
  await nodes[0].stop('SIGKILL')
  await publish(3000)
  await restart(0)
  run('cluster', 'status', '--wait', '60s')
  await until(page, (n) => got.length >= n, sent.length)
  await Promise.all([publish(3000), nodes[0].stop('SIGTERM').then(() => restart(0))])
  run('cluster', 'status', '--wait', '60s')
  await Promise.all([publish(3000), nodes[1].stop('SIGKILL')])
  await publish(1)
  await until(page, (n) => got.length >= n && told.filter((name) => name === 'ready').length > 1, sent.length)
  assert.deepEqual((await page.evaluate(() => got)).sort(), sent.sort())
})

test('only a page of a named origin publishes, reads and uses keys', async (t) => {
  const [named, other] = [await site(t), await site(t)]
  const node = await dev(t, '--http-origins', named.origin)
  const api = `${new URL(node.url).origin}/v1`
  node.sh('tidewire kv create users && tidewire pub orders.new first')

  await other.page.evaluate((to) => fetch(to, { method: 'POST', mode: 'no-cors', body: 'forged' }).catch(() => {}), `${api}/publish/orders.new`)
  assert.equal(await other.page.evaluate((from) => fetch(from).then(() => 'read', () => 'refused'), `${api}/records/orders/0`), 'refused')
  await follow(other.page, `${api}/events/orders.>?from=first`)
  await until(other.page, () => events.readyState === EventSource.CLOSED)
  assert.deepEqual(await other.page.evaluate(() => got), [])

  await follow(named.page, `${api}/events/orders.>?from=first`)
  const statuses = await named.page.evaluate(async (at) => {
    await fetch(`${at}/publish/orders.new`, { method: 'POST', body: 'last', headers: { 'Content-Type': 'application/json', traceparent: '00-1-2-01' } })
    const key = (method, headers, body) => fetch(`${at}/kv/users/a/b`, { method, headers, body })
    const etag = (await key('PUT', { 'If-None-Match': '*' }, 'Ada')).headers.get('ETag')
    return [(await key('GET', { 'If-None-Match': etag })).status, (await key('PUT', { 'If-Match': etag }, '<script>alert(1)</script>')).status,
      (await key('DELETE', { 'If-Match': etag })).status]
  }, api)
  assert.deepEqual(statuses, [304, 200, 412])
  await until(named.page, () => got.includes('last'))
  assert.deepEqual(await named.page.evaluate(() => got), ['first', 'last'])
  await assert.rejects(named.page.goto(`${api}/kv/users/a/b`), /Download is starting|ERR_ABORTED/)
})

test('over https, an EventSource shows a token, and gives up when that is revoked', async (t) => {
  const { origin, page } = await site(t)
  const node = await dev(t, '--tls', '--http-origins', origin)
  const token = node.sh('tidewire token create page').trim()
  node.sh("tidewire acl allow page read 'orders.>' && tidewire pub orders.new first")
  await follow(page, `${new URL(node.url).origin}/v1/events/orders.>?from=first&access_token=${encodeURIComponent(token)}`)
  await until(page, () => got.includes('first'))
  node.sh(`tidewire token revoke ${/"id": ?"([^"]+)"/.exec(node.sh('tidewire token ls --json'))[1]}`)
  await until(page, () => events.readyState === EventSource.CLOSED)
  assert.deepEqual(await page.evaluate(() => told), ['ready', 'AUTH'])
})
