// The page of the timeline, and the marks in the charts.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { dev, field, inspect, open, phone, shownCommand } from './harness.js'

const html = '<img/src=x/onerror=alert(1)//'

test('events', async (t) => {
  const node = await dev(t)
  node.sh(`tidewire stream create orders --max-age 7d && tidewire stream create other --subject '${html}'`)
  node.sh('tidewire stream edit orders --max-age 1h')
  const rows = (page) => page.getByRole('list', { name: 'Events' }).getByRole('listitem')

  await t.test('fit a phone', async (t) => {
    const page = await open(t, node, 'events', phone)
    await rows(page).first().waitFor()
    await inspect(page, 'events-phone')
  })

  await t.test('a chart marks a change, and names it under the pointer', async (t) => {
    const page = await open(t, node, 'stream?name=orders')
    const plot = page.locator('.u-over').first()
    await page.locator('.legend b', { hasText: '/s' }).first().waitFor() // the chart has points
    node.sh('tidewire stream edit orders --max-records 5000')
    const mark = page.locator('.marks', { hasText: 'changed stream orders: max_records from none to 5000' })
    const { width } = await plot.boundingBox()
    for (let x = 0; !(await mark.isVisible()); x = (x + 7) % 100) await plot.hover({ position: { x: width - 1 - x, y: 50 } })
    assert.equal(await page.locator('.marks', { hasText: 'other' }).count(), 0)
    await inspect(page, 'chart-marks')
  })

  await t.test('the page shows the values, and its command undoes the change', async (t) => {
    const page = await open(t, node, 'events')
    await rows(page).filter({ hasText: `subjects ${html}` }).waitFor()
    await rows(page).filter({ hasText: 'node 1 started' }).waitFor()
    const change = rows(page).filter({ hasText: 'changed stream orders: max_age from 7d to 1h' })
    await change.getByText('Undo').click()
    await inspect(page, 'events')
    node.sh(await change.locator('code').textContent())
    await rows(page).filter({ hasText: 'max_age from 1h to 7d' }).waitFor()
    assert.equal(await change.getByText('Undo').count(), 0)

    await field(page, 'Show').selectOption('Administrative changes')
    await rows(page).filter({ hasText: 'node 1 started' }).waitFor({ state: 'detached' })
    assert.match(await shownCommand(page), /^tidewire events --changes/)
  })

  await t.test('a stream has its own events', async (t) => {
    const page = await open(t, node, 'stream?name=other')
    await page.getByRole('main').getByRole('link', { name: 'Events' }).click()
    await rows(page).filter({ hasText: 'created stream other' }).waitFor()
    assert.equal(await rows(page).count(), 1)
  })
})
