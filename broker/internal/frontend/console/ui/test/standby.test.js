// The name and the role of a cluster in the header, and on the pages of its streams.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { column, dev, inspect, open, phone } from './harness.js'

const role = (page) => page.getByRole('group', { name: 'Role of the cluster' })

test('the header names the cluster, and follows a standby until its promotion', async (t) => {
  const [primary, standby] = await Promise.all([dev(t), dev(t, '--cluster-name', 'frankfurt')])
  const from = new URL(primary.url).host
  primary.sh('tidewire stream create orders; tidewire stream create clicks; tidewire pub orders.new espresso')
  const old = await open(t, primary, 'stream?name=orders')
  const id = JSON.parse(primary.sh('tidewire cluster status --json')).id
  await old.getByRole('banner').getByText(id.slice(0, 8), { exact: true }).waitFor()
  assert.equal(await role(old).count(), 0)

  standby.sh(`tidewire mirror --all --from ${from} --once`)
  const page = await open(t, standby, 'streams')
  await page.getByRole('banner').getByText('frankfurt').waitFor()
  await role(page).getByText(/^Standby of .*: 2 streams, complete up to .*\d\d:\d\d:\d\d UTC\+[12]$/).waitFor()
  assert.deepEqual(await column(page, 'Streams', 'Name', 2), ['clicks standby', 'orders standby'])
  await page.getByRole('link', { name: 'orders' }).click()
  await page.getByText('Complete up to', { exact: true }).waitFor()
  assert.equal(await page.getByText('restored from a backup').count(), 0)
  await inspect(page, 'standby')

  await role(page).getByRole('link', { name: 'The mirror process has stopped' }).waitFor()
  await page.getByText('The mirror process of stream orders has not reported').waitFor()
  await inspect(page, 'standby-stopped')

  standby.sh(`tidewire mirror promote --all --from ${from} --yes`)
  await role(page).waitFor({ state: 'detached' })
  await role(old).getByText(/^Read-only: 2 streams, moving to /).waitFor()
  await old.getByText('has made stream orders read-only').waitFor()
  await inspect(old, 'read-only')
})

test('the header shows names as text, also on a phone', async (t) => {
  const words = '<img src=x onerror=alert(1)>'.repeat(3)
  const node = await dev(t, '--cluster-name', words)
  const page = await open(t, node, 'streams', phone)
  await page.route('**/api/Session', async (route) => {
    const session = await (await route.fetch()).json()
    const mirrors = { streams: 100, standby: 100, sources: [words], complete_up_to: '2020-01-02T03:04:05Z', read_only: 0 }
    await route.fulfill({ json: { ...session, mirrors, mirrorTrouble: 'mirror-behind' } })
  })
  assert.equal(await role(page).textContent(), `Standby of ${words}: 100 streams, complete up to 2020-01-02 04:04:05 UTC+1The mirror is behind`)
  await inspect(page, 'standby-phone')
})
