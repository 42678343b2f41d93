// The autopilot and the zones on the page of the nodes.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { column, dev, inspect, open, phone } from './harness.js'

test('the page follows the autopilot from advice to action', async (t) => {
  const node = await dev(t, '--nodes', '4', '--autopilot-down-after', '2s', '--autopilot-fill', '1') // the machine's disk may be nearly full
  node.sh('tidewire stream create orders --partitions 4')
  const page = await open(t, node, 'nodes')
  const section = page.locator('section').filter({ has: page.getByRole('heading', { name: 'Autopilot' }) })
  await section.getByText('The mode is advise.').waitFor()
  await section.getByText('The autopilot has nothing to do.').waitFor()
  assert.equal(await page.getByRole('columnheader', { name: 'Zone' }).count(), 0)

  process.kill(Number(/node 4 .* process (\d+)/.exec(node.welcome)[1]), 'SIGKILL')
  await section.getByRole('listitem').filter({ hasText: /^would.*Node 4 has been down/ }).waitFor()
  await inspect(page, 'autopilot-advises')

  node.sh(await section.locator('.command code').textContent(), { shown: true })
  await section.getByText('The mode is on.').waitFor()
  await section.getByRole('list', { name: 'Last actions' }).getByText(/orders\/\d from node 4 to node \d/).first().waitFor()
  await inspect(page, 'autopilot-acts')
})

test('the page shows zones and marks, and the words of the autopilot as text', async (t) => {
  const node = await dev(t, '--node-zone', 'eu-1a')
  const page = await open(t, node, 'streams', phone)
  const step = { status: 'later', reason: '<img src=x onerror=alert(1)>', change: 'Run `<b>this</b>`.', moves: [] }
  const actions = Array.from({ length: 7 }, () => ({ ...step, status: 'done', time: new Date().toISOString() }))
  await page.route('**/api/GetAutopilot', (route) => route.fulfill({ json: { mode: 'on', unknownReason: '', steps: [step], actions } }))
  await page.route('**/api/GetCluster', async (route) => {
    const { cluster } = await (await route.fetch()).json()
    await route.fulfill({ json: { cluster: { ...cluster, nodes: cluster.nodes.map((n) => ({ ...n, slow: true })) } } })
  })
  await page.getByRole('link', { name: 'Nodes' }).click()
  assert.deepEqual(await column(page, 'Nodes', 'Zone', 1), ['eu-1a'])
  assert.deepEqual(await column(page, 'Nodes', 'State', 1), ['slow disk'])
  assert.equal(await page.getByRole('list', { name: 'What the autopilot sees' }).textContent(), `later${step.reason} Run <b>this</b>.`)
  await page.getByRole('button', { name: 'Show all 7' }).click()
  await page.getByRole('list', { name: 'Last actions' }).getByRole('listitem').nth(6).waitFor()
  await inspect(page, 'autopilot-phone')
})
