// Charts begin with what the nodes remember.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { join } from '../src/history.js'
import { lacking } from '../src/rates.js'
import { dev, inspect, open } from './harness.js'

const at = (...seconds) => seconds.map((s) => ({ time: s * 1000, value: s }))

test('later points join the earlier ones, with a gap for a hole, and old points go', () => {
  assert.deepEqual(join(at(10, 20), at(5, 15, 25)), at(10, 20, 25))
  assert.deepEqual(join(at(10), at(100)), [...at(10), { time: 10_001 }, ...at(100)])
  assert.deepEqual(join(at(10, 1800), at(1820)), at(1800, 1820))
})

test('the overview knows which nodes its sums lack', () => {
  const samples = [[1], [1, 2], [1, 2], [1, 2], [1, 2, 3]].map((nodes, time) => ({ time, pulses: nodes.map((node) => ({ node })) }))
  assert.deepEqual(lacking(samples, ['1', '2', '3', '4']), [{ node: '3', time: 4 }, { node: '4', time: undefined }])
})

test('a page that opens later shows what happened before', async (t) => {
  const node = await dev(t, '--nodes', '3')
  node.sh(`tidewire stream create orders --partitions 3; tidewire pub orders.new first; tidewire sub 'orders.>' --as billing --count 1`)
  const first = await open(t, node, 'publish')
  const remembered = async (name, data, enough) => {
    while (!enough(await (await first.request.post(`${node.url}/api/${name}`, { data })).json())) await first.waitForResponse('**/api/Pulses')
  }
  await remembered('PastPulses', {}, (points) => points.at(-1)?.pulses.length === 3)
  node.sh('seq 1 5000 | tidewire pub orders.new -')
  await remembered('ConsumerPast', { consumer: 'billing' }, (points) => points.filter((p) => p.value === 5000).length > 2)
  node.sh('tidewire consumer seek billing next --yes')

  for (const [place, title, earlier] of [['overview', 'Records', /in [1-9]/], ['nodes', 'Records in', /node \d [1-9]/],
    ['overview', 'Ack latency', /p50 \d.*p99 \d/], ['nodes', 'Fsync latency, p99', /node \d \d/],
    ['stream?name=orders', 'Records', /in [1-9]/], ['consumer?name=billing', 'Lag', /records 5K/]]) {
    const page = await open(t, node, place)
    const chart = page.getByRole('figure').filter({ has: page.getByText(title, { exact: true }) })
    await page.getByRole('figure').getByText(/ 0(\/s)?$/).first().waitFor() // nothing happens at present
    const plot = chart.locator('.u-over')
    const { width } = await plot.boundingBox()
    const captions = []
    for (let x = 2; x < width; x += width / 25) {
      await plot.hover({ position: { x, y: 20 } })
      await page.evaluate(() => new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn)))) // the legend follows later
      captions.push(await chart.locator('.legend').textContent())
    }
    assert.match(captions.join('\n'), earlier, place)
    await inspect(page, `history-${place.split('?')[0]}`)
  }
})
