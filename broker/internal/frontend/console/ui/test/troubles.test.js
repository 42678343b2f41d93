// A cluster with more partitions and consumers than fit on a screen.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { column, dev, inspect, open, phone } from './harness.js'

// change edits the answers to a call.
const change = (page, name, edit) => page.route(`**/api/${name}`, async (route) => {
  const json = await (await route.fetch()).json()
  edit(json)
  await route.fulfill({ json })
})

// inBox reports for each element whether it is visible without scrolling its table.
const inBox = (elements) => elements.evaluateAll((all) => all.map((el) => {
  const [own, box] = [el, el.closest('.table')].map((e) => e.getBoundingClientRect())
  return own.width > 0 && own.right <= box.right && own.bottom <= box.bottom
}))

test('a crowded cluster', async (t) => {
  const node = await dev(t, '--nodes', '3')
  node.sh(`
    tidewire stream create orders --partitions 100
    tidewire pub logs.web 1; seq 1 5 | tidewire pub jobs.new -
    for i in $(seq 10 39); do tidewire sub 'logs.>' --as reader-$i --count 1; done
    tidewire sub 'jobs.>' --as warehouse-export-europe --count 1`)

  for (const [device, options] of [['desk', {}], ['phone', phone]]) {
    await t.test(`lists failing consumers first on a ${device}`, async (t) => {
      const page = await open(t, node, 'publish', options)
      const finding = (level, kind, about) => ({ level, kind, about, what: '<b>It rebalances.</b>', remedies: [] })
      await change(page, 'Examine', ({ report }) => report.findings.push(finding('warning', 'consumer-rebalancing', 'consumer reader-39'),
        finding('warning', 'other', 'stream reader-11'), finding('note', 'consumer-paused', 'consumer reader-12')))
      await page.getByRole('link', { name: 'Consumers' }).click()
      await page.getByText('2 of 31 consumers need attention.').waitFor()
      assert.deepEqual((await column(page, 'Consumers', 'Name', 31)).slice(0, 3), ['warehouse-export-europe', 'reader-39', 'reader-10'])
      const [real, ...others] = await column(page, 'Consumers', 'Trouble', 31)
      assert.match(real, /^✕ absent It is stuck/)
      assert.deepEqual(others.slice(0, 2), ['! rebalancing <b>It rebalances.</b>', '–'])
      assert.deepEqual(await inBox(page.locator('td .badge')), [true, true])
      await inspect(page, `crowded-${device}-consumers`)
      await page.getByRole('link', { name: 'warehouse' }).click()
      await page.locator('.findings .problem').getByText('4 records').waitFor()
      await inspect(page, `crowded-${device}-consumer`)
      await page.route('**/api/Examine', (route) => route.abort())
      await page.goBack()
      await page.getByText('The Trouble column may be incomplete').waitFor()
    })

    await t.test(`shows the disks, and says which rows a table hides, on a ${device}`, async (t) => {
      const page = await open(t, node, 'publish', options)
      await change(page, 'GetCluster', ({ cluster }) => Object.assign(cluster.nodes[2], {
        slow: true, disk: { totalBytes: 4000 * 2 ** 20, freeBytes: 1000 * 2 ** 20 },
      }))
      await page.getByRole('link', { name: 'Nodes' }).click()
      assert.equal((await column(page, 'Nodes', 'Disk', 3))[2].trim(), '75% used 1000 MiB of 3.91 GiB free')
      assert.deepEqual(await inBox(page.locator('.disk')), [true, true, true])
      await page.getByText(/^Rows 1–1\d of 102\. Scroll for more rows/).waitFor()
      assert.equal(await page.getByText(/^Rows /).count(), 1)
      await inspect(page, `crowded-${device}-nodes`)
      await page.getByRole('group', { name: 'Partitions' }).evaluate((el) => (el.scrollTop = el.scrollHeight))
      await page.getByText(/^Rows \d\d–102 of 102/).waitFor()
    })
  }

  await t.test('shows p50 and p99, and names a node that is too old for them', async (t) => {
    const page = await open(t, node)
    for (const title of ['Ack latency', 'Fsync latency']) {
      const legend = page.getByRole('figure').filter({ hasText: title }).locator('.legend')
      while (!/p50 \d.*p99 \d/.test(await legend.textContent())) {
        node.sh('tidewire pub orders.new 1')
        await page.waitForResponse('**/api/Pulses')
      }
    }
    await change(page, 'Pulses', (pulses) => pulses.forEach((p) => p.node === 2 && delete p.histograms))
    await page.getByText('The latency charts have gaps until you upgrade node 2.').waitFor()
  })
})
