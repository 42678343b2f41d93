// Every page with the data of a real cluster, on a desk and on a phone.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { column, dev, inspect, open, phone, processOf } from './harness.js'

test('a cluster', async (t) => {
  const node = await dev(t, '--nodes', '3')
  node.sh(`
    tidewire stream create orders --partitions 3 --max-age 7d
    for i in 1 2 3 4 5 6; do tidewire pub orders.eu.new '{"id": '$i', "item": "espresso", "cents": 250}' --key customer-$i --header trace=4bf92f; done
    seq 1 2000 | tidewire pub logs.web -
    tidewire sub 'orders.>' --as billing --count 2
    tidewire kv create users; tidewire kv put users 4711 Ada
    tidewire sub 'logs.>' --queue indexers --count 100`)
  const places = {
    'overview': 'Overview', 'nodes': 'Nodes', 'streams': 'Streams', 'stream?name=orders': 'Stream orders', 'records?stream=orders': 'Records',
    'consumers': 'Consumers', 'consumer?name=billing': 'Consumer billing', 'consumer?name=indexers': 'Consumer indexers', 'publish?subject=orders.new': 'Publish',
    'stores': 'KV buckets', 'store?name=users': 'KV bucket users', 'edit-stream?name=orders': 'Edit stream orders', 'new-stream': 'New stream',
  }

  for (const [device, options] of [['desk', {}], ['phone', phone]]) {
    await t.test(`has accessible pages that fit a ${device}, and their commands work`, async (t) => {
      const page = await open(t, node, 'nowhere', options)
      for (const [place, title] of Object.entries(places)) {
        await page.goto(`${node.url}#/${place}`)
        await page.getByRole('heading', { name: title, exact: true, level: 1 }).waitFor()
        await page.locator('.command').first().waitFor()
        await inspect(page, `${device}-${place.replace(/\?.*=/, '-')}`)
        if (device === 'desk') assert.notEqual(node.sh(await page.locator('.command code:not(.findings *)').first().textContent(), { shown: true }), '')
      }
    })
  }

  await t.test('shows the rates of all nodes', async (t) => {
    const page = await open(t, node)
    const records = page.getByRole('figure').filter({ hasText: 'Records' })
    await records.getByText('in 0/s').waitFor()
    node.sh('for i in 1 2 3 4 5 6; do seq 1 1000 | tidewire pub orders.eu.new - --key customer-$i; done')
    await records.getByText(/in [1-9]/).waitFor()
    await page.getByText('Consumer billing is stuck: no client reads its records.').waitFor()
    assert.equal(await page.getByText('Nobody reads stream orders').count(), 0)
  })

  await t.test('tells of a lost node', async (t) => {
    const page = await open(t, node)
    await page.getByText('3 of 3').waitFor()
    process.kill(processOf(node, 3), 'SIGKILL')
    await page.getByText('2 of 3', { exact: true }).waitFor()
    const found = JSON.parse(node.sh('tidewire why -o json')).findings.find((f) => f.kind === 'node-down')
    const shown = page.getByRole('listitem').filter({ hasText: found.why })
    for (const { text } of found.do) await shown.getByText(text).waitFor()
    await inspect(page, 'lost-node-overview')
    await page.getByRole('link', { name: 'Nodes' }).click()
    assert.deepEqual((await column(page, 'Nodes', 'State', 3)).map((state) => state.split(' ')[0]), ['up', 'up', 'down'])
    await inspect(page, 'lost-node-nodes')
    await page.getByRole('link', { name: 'orders/0' }).click()
    await page.getByText('node 3 does not answer').first().waitFor()
  })
})

test('the overview shows forecasts', async (t) => {
  const node = await dev(t)
  const page = await open(t, node)
  await page.getByText(/No forecast for node 1/).waitFor()
  await page.getByText('Nothing is wrong').waitFor()

  // A node needs a day before it has learned a forecast, so the test adds a forecast to its answers.
  const inHours = (hours) => new Date(Date.now() + hours * 3600_000).toISOString()
  const mean = Array.from({ length: 48 }, (_, i) => 6e6 - 5e6 * Math.cos((i * Math.PI) / 24))
  const past = mean.map((v, i) => (i >= 20 && i < 26 ? 'NaN' : v * (1 + 0.2 * Math.sin(i * i))))
  const forecast = {
    node: '1',
    stored: {
      reason: '', startTime: inHours(0), mean, low: mean.map((v) => 0.8 * v), high: mean.map((v) => 1.3 * v), sure: true, compared: 300, error: 0.12,
      basis: 'FORECAST_BASIS_LEARNED', past, pastStartTime: inHours(-24), pastStep: '1800s',
    },
    disk: { fullTime: inHours(18), earlyTime: inHours(16), lateTime: inHours(31), alarmTime: inHours(17), stream: 'orders', freeBytes: '400000000000' },
    consumers: [{ stream: 'orders', consumer: 'mail', leftRecords: '1234567', speed: 0, losesTime: inHours(72) }],
  }
  await page.route('**/api/Pulses', async (route) => route.fulfill({ json: (await (await route.fetch()).json()).map((pulse) => ({ ...pulse, forecast })) }))
  await page.getByRole('cell', { name: 'in 18 h' }).waitFor()
  assert.deepEqual(await column(page, 'Forecasts of consumers', 'Loses records', 1), ['in 3 days'])
  await page.getByText('learned: peak of 10.5 MiB/s').waitFor()
  await inspect(page, 'forecasts')

  const chart = page.getByRole('figure').filter({ hasText: 'Node 1 writes' })
  const { width } = await chart.locator('.u-over').boundingBox()
  for (const [part, caption] of [[0.1, /measured \d/], [0.75, /expected 10.\d MiB\/s.* to 13.\d MiB\/s/]]) {
    await chart.locator('.u-over').hover({ position: { x: part * width, y: 20 } })
    await chart.locator('.legend').filter({ hasText: caption }).waitFor()
  }
  Object.assign(forecast.stored, { basis: 'FORECAST_BASIS_PRESENT_RATE', mean: mean.map(() => 2 ** 20) })
  await chart.getByText('from the present rate of 1 MiB/s').waitFor()
})

test('the overview shows the forecast for the cluster', async (t) => {
  const node = await dev(t)
  const page = await open(t, node, 'nodes', phone)
  const inHours = (hours) => new Date(Date.now() + hours * 3600_000).toISOString()
  const outlook = (id, rate, fits) => ({ forecast: { node: id, stored: {} }, peak: { time: inHours(5), rate, proven: 2 ** 20, fits } })
  const json = {
    nodes: [outlook('1', 2 ** 19, true), outlook('2', 2 ** 21, false), { forecast: { node: '3' }, unknown: true }],
    majorityLoss: { stream: 'orders', partition: 2, time: inHours(18), earlyTime: inHours(16), nodes: ['3', '1'], others: 4 },
    firstLoss: { consumer: 'mail', speed: 20, losesTime: inHours(72) },
    neededSpeed: 350,
    fixes: [[{ addNodes: 2 }], [{ keep: { stream: 'orders', maxAge: '259200s' } }], [{ addDisk: { node: '1', bytes: String(2 ** 33) } }]].map((assumptions) => ({ assumptions })),
  }
  await page.route('**/api/GetClusterForecast', (route) => route.fulfill({ json }))
  await page.getByRole('link', { name: 'Overview' }).click()
  await page.locator('.answers').waitFor()
  assert.deepEqual((await page.locator('.answers dd').allTextContents()).map((text) => text.replace(/\d\d:\d\d UTC\+[12]/, 'TIME')), [
    'in 18 h orders/2 and 4 others, without node 3, 1. Early: in 16 h. Late: not within a week.',
    'in 3 days mail processes 20/s, and needs 350/s.',
    'not proven Node 2 expects 2 MiB/s at TIME, and has stored 1 MiB/s without trouble.',
    'add 2 nodes, or keep the records of orders for 3 days, or add 8 GiB to the disk of node 1',
    'node 3',
  ])
  await inspect(page, 'cluster-forecast')
})

test('10,000 streams scroll', async (t) => {
  // So many streams need more open files than most machines allow. So the test makes the pages of the list from one real stream.
  const node = await dev(t)
  node.sh('tidewire pub model.new 1')
  const page = await open(t, node)
  const name = (i) => `stream-${String(i).padStart(5, '0')}`
  let model // from the first call only: the page still polls when the node stops
  await page.route('**/api/ListStreams', async (route) => {
    const { pageSize, pageToken = 0 } = route.request().postDataJSON()
    model ??= (await (await route.fetch({ postData: { showPartitions: true } })).json()).streams[0]
    const first = Number(pageToken)
    const streams = Array.from({ length: pageSize }, (_, i) => ({ ...model, id: String(first + i), name: name(first + i) }))
    await route.fulfill({ json: { streams, nextPageToken: first + pageSize < 10_000 ? String(first + pageSize) : '' } })
  })
  await page.getByRole('link', { name: 'Streams' }).click()
  assert.ok((await column(page, 'Streams', 'Name', 10_000)).length <= 100)

  const box = page.getByRole('group', { name: 'Streams' })
  for (const row of [10, 5000, 9950, 77]) {
    await box.evaluate((el, top) => (el.scrollTop = top), row * 36)
    await page.getByRole('link', { name: name(row), exact: true }).waitFor()
    const seen = await box.evaluate((el) => {
      const { left, top, bottom } = el.getBoundingClientRect()
      return [top + 50, bottom - 20].map((y) => document.elementFromPoint(left + 20, y).closest('tr').cells[0].textContent)
    })
    assert.equal(seen[0], name(row))
    assert.match(seen[1], /^stream-/)
  }
  await inspect(page, 'many-streams')

  const focused = (row) => page.locator(`a:focus:text-is("${name(row)}")`).waitFor()
  await page.getByRole('link', { name: name(80) }).focus()
  for (const [key, row] of [['ArrowDown', 81], ['End', 9999], ['ArrowUp', 9998], ['Home', 0]]) {
    await page.keyboard.press(key)
    await focused(row)
  }
  await page.getByRole('button', { name: 'Name' }).click()
  await page.getByRole('button', { name: 'Name' }).click()
  await page.getByRole('link', { name: name(9999) }).waitFor()
  await page.getByLabel('Find').fill('stream-0471')
  assert.equal((await column(page, 'Streams', 'Name', 10))[0], name(4719))
})

test('the keyboard is enough', async (t) => {
  const node = await dev(t)
  node.sh('tidewire pub orders.new first; tidewire pub orders.new second')
  const page = await open(t, node)
  const press = async (...keys) => { for (const key of keys) await page.keyboard.press(key) }
  const focus = (selector) => page.locator(`${selector}:focus`).waitFor()
  await page.getByRole('heading', { name: 'Overview' }).waitFor()
  await press('Tab')
  await focus('.skip')
  await press('Enter')
  await focus('h1')
  await page.getByRole('button', { name: 'Keys' }).waitFor()
  await press('4')
  await focus('h1:text-is("Records")')
  await press('/')
  await page.keyboard.type('orders')
  await press('Tab', 'Enter')
  await column(page, 'Records', 'Value', 2)
  while (!(await page.locator('td button:focus').count())) await press('Tab')
  await press('ArrowDown', 'Enter')
  assert.equal(await page.getByRole('group', { name: 'Value', exact: true }).textContent(), 'first')
  await press('Escape')
  await focus('td button:text-is("0")')
  await press('?')
  await page.getByRole('dialog', { name: 'Keys' }).waitFor()
  await inspect(page, 'keys')
})

test('the user chooses the colours, and learns that the node is gone', async (t) => {
  const node = await dev(t)
  const page = await open(t, node, 'nodes', { colorScheme: 'light' })
  await page.getByLabel('Colours').selectOption('dark')
  await page.locator('html[data-theme=dark]').waitFor()
  await page.reload()
  await page.waitForFunction(() => getComputedStyle(document.body).backgroundColor === 'rgb(15, 21, 26)')
  await column(page, 'Nodes', 'State', 1)
  await page.route('**/api/*', (route) => route.abort())
  await page.getByText('The node does not answer. What you see may be out of date.').first().waitFor()
  await page.unrouteAll()
  await page.getByRole('alert').first().waitFor({ state: 'detached' })
})

test('the colours change while charts come and go', async (t) => {
  const node = await dev(t)
  const page = await open(t, node)
  for (const theme of ['dark', 'light', 'system']) {
    await page.locator('.u-over').first().waitFor()
    await page.getByLabel('Colours').selectOption(theme)
    await page.locator(`html[data-theme=${theme}]`).waitFor()
    // The colours change again just when the charts have left the page. The test fails if the page throws an error.
    await page.evaluate(() => new Promise((resolve) => {
      new MutationObserver((_, observer) => {
        if (document.querySelector('.plot')) return
        observer.disconnect()
        resolve(dispatchEvent(new Event('theme')))
      }).observe(document.body, { childList: true, subtree: true })
      location.hash = '#/publish'
    }))
    await page.getByRole('link', { name: 'Overview' }).click()
  }
})
