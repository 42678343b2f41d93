// The node that has served the page hangs.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { column, dev, inspect, open, phone, processOf } from './harness.js'

test('a page says that its node hangs, and is current soon after', async (t) => {
  const node = await dev(t, '--nodes', '3')
  const others = [2, 3].map((id) => `http://${new RegExp(`node ${id} +(\\S+)`).exec(node.welcome)[1]}/console#/`)
  const [page, nodes] = [await open(t, node), await open(t, node, 'nodes', phone)]
  await page.getByText('3 of 3', { exact: true }).waitFor()
  await column(nodes, 'Nodes', 'State', 3)

  process.kill(processOf(node, 1), 'SIGSTOP')
  try {
    const stale = page.getByRole('alert').filter({ hasText: /This page is stale. Node 1 has not answered since .* UTC\+[12]/ })
    await stale.waitFor()
    assert.deepEqual(await stale.getByRole('link').evaluateAll((all) => all.map((a) => a.href)), others)
    assert.equal(await page.getByText(/3 of 3|Nothing is wrong|No problem/).count(), 0)
    await inspect(page, 'stale')
    await nodes.getByText('This page is stale.').waitFor()
    assert.deepEqual(await column(nodes, 'Nodes', 'State', 3), ['not known', 'not known', 'not known'])
    await inspect(nodes, 'stale-phone')

    // For the page, the calls that wait have then taken 10 minutes. A rest that grew with that would outlast the test.
    await page.evaluate(() => {
      const now = performance.now.bind(performance)
      performance.now = () => now() + 600_000
    })
  } finally {
    process.kill(processOf(node, 1), 'SIGCONT')
  }
  await page.getByText('This page is stale.').waitFor({ state: 'detached' })
  node.sh("tidewire pub orders.new 1; tidewire sub 'orders.>' --as billing --count 1")
  await page.locator('.tiles div', { hasText: 'Consumers' }).getByText('1', { exact: true }).waitFor()
  await page.getByText('3 of 3', { exact: true }).waitFor()
})
