// A user with a client certificate may read only some subjects of a stream.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { click, column, dev, field, inspect, lines, open, shownCommand } from './harness.js'

test('browsing shows the permitted records', async (t) => {
  const node = await dev(t, '--tls')
  node.sh(`
    tidewire pub orders bare; tidewire pub orders.eu.new eu; tidewire pub orders.us.new us; tidewire pub orders.us.paid paid
    tidewire cert client support
    tidewire acl allow support read 'orders.>'`)
  const clientCertificates = [{ origin: new URL(node.url).origin, certPath: `${node.certs}/clients/support/client.crt`, keyPath: `${node.certs}/clients/support/client.key` }]
  const page = await open(t, node, 'stream?name=orders', { clientCertificates })
  await page.getByText('signed in as support, with a certificate').waitFor()
  await page.getByRole('link', { name: 'Browse records' }).click()
  assert.deepEqual(await column(page, 'Records', 'Value', 3), ['paid', 'us', 'eu'])
  await page.getByText('Your permissions limit this search to orders.>.').waitFor()
  await inspect(page, 'permitted')
  const shown = node.sh(`export TIDEWIRE_CERTS=${node.certs}/clients/support; ${await shownCommand(page)}`, { shown: true })
  assert.deepEqual(lines(shown).map((r) => r.value), ['eu', 'us', 'paid'])
  await click(page, '1')
  assert.equal(await page.getByRole('group', { name: 'Value', exact: true }).textContent(), 'eu')
  await click(page, 'Close')

  await field(page, 'Subject').fill('*.*.new')
  await click(page, 'Search')
  assert.deepEqual(await column(page, 'Records', 'Value', 2), ['us', 'eu'])
})
