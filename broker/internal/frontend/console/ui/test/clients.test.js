// The pages of the clients.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import { test } from 'node:test'
import { column, dev, inspect, open, phone, shownCommand } from './harness.js'

const html = '<img src=x onerror=alert(1)><b>shop</b>'

async function freePort() {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address()
  await once(server.close(), 'close')
  return port
}

// nats connects a client of NATS, and waits until the node has served its lines. closed settles when the connection ends.
async function nats(t, port, name, lines = '') {
  const socket = connect(port, '127.0.0.1')
  t.after(() => socket.destroy())
  const closed = once(socket, 'close')
  socket.write(`CONNECT ${JSON.stringify({ name, verbose: false })}\r\n${lines}PING\r\n`)
  await new Promise((resolve) => socket.on('data', (text) => text.includes('PONG') && resolve()))
  return { closed }
}

test('clients', async (t) => {
  const port = await freePort()
  const node = await dev(t, '--nats-listen', `127.0.0.1:${port}`)
  node.sh('tidewire stream create orders')
  const shop = await nats(t, port, html, `SUB <i>.> 1\r\n${'PUB orders.new 2\r\nhi\r\n'.repeat(100)}`)
  const billing = await nats(t, port, 'billing')

  await t.test('fit a phone', async (t) => {
    const page = await open(t, node, 'clients', phone)
    const [id] = await column(page, 'Clients', 'Client', 2)
    await inspect(page, 'clients-phone')
    await page.getByRole('link', { name: id }).click()
    await page.getByRole('button', { name: `Disconnect ${id}` }).waitFor()
    await inspect(page, 'client-phone')
  })

  await t.test('a node that cannot be asked is named', async (t) => {
    const page = await open(t, node)
    await page.route('**/api/ListClients', (route) => route.fulfill({ json: { clients: [], unlisted: [{ node: '2' }, { node: '3', outdated: true }] } }))
    await page.getByRole('link', { name: 'Clients' }).click()
    await page.getByText('Node 2 does not answer, so its clients are missing.').waitFor()
    await page.getByText('Node 3 runs an older version').waitFor()
  })

  await t.test('their own text stays text, and the button disconnects one', async (t) => {
    const page = await open(t, node, 'clients')
    assert.deepEqual((await column(page, 'Clients', 'Name', 2)).sort(), [html, 'billing'])
    await inspect(page, 'clients')
    await page.getByRole('searchbox').fill('SHOP')
    const [id] = await column(page, 'Clients', 'Client', 1)
    await page.getByRole('link', { name: id }).click()
    assert.deepEqual(await column(page, 'Uses', 'Subject', 2), ['<i>.>', '–'])
    await page.getByText('100 records').waitFor()
    assert.equal(await page.locator('main :is(img, b, i)').count(), 0)
    await inspect(page, 'client')
    await page.getByRole('button', { name: `Disconnect ${id}` }).click()
    await shop.closed
    await page.getByRole('link', { name: 'Show all clients' }).click()
    assert.deepEqual(await column(page, 'Clients', 'Name', 1), ['billing'])
  })

  await t.test('the command disconnects one too', async (t) => {
    const page = await open(t, node, 'clients')
    const [id] = await column(page, 'Clients', 'Client', 1)
    await page.getByRole('link', { name: id }).click()
    await page.getByRole('button', { name: `Disconnect ${id}` }).waitFor()
    node.sh(await shownCommand(page), { shown: true })
    await billing.closed
    await page.getByText(`Client ${id} is not connected`).waitFor()
  })

  await t.test('a name cannot reverse the text', async (t) => {
    await nats(t, port, 'shop\u202egnp.exe')
    const page = await open(t, node, 'clients')
    assert.deepEqual(await column(page, 'Clients', 'Name', 1), ['shop\\u202egnp.exe'])
    const [id] = await column(page, 'Clients', 'Client', 1)
    await page.getByRole('link', { name: id }).click()
    await page.getByRole('button', { name: `Disconnect ${id}` }).waitFor()
    await page.getByText('shop\\u202egnp.exe').first().waitFor()
    assert.doesNotMatch(await page.content(), /\u202e/)
  })
})
