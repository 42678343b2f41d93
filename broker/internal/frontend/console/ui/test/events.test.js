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
    await change.getByText('the command is out of date').waitFor()
    await change.getByText('Undo', { exact: true }).click()
    await change.getByText('Undo', { exact: true }).waitFor({ state: 'detached' })

    await field(page, 'Show').selectOption('Administrative changes')
    await rows(page).filter({ hasText: 'node 1 started' }).waitFor({ state: 'detached' })
    assert.match(await shownCommand(page), /^tidewire events --changes/)
  })

  await t.test('an open Undo keeps its command while other changes happen', async (t) => {
    node.sh('tidewire stream create first --max-age 9h; tidewire stream edit first --max-age 8h')
    const page = await open(t, node, 'events')
    await rows(page).filter({ hasText: 'from 9h to 8h' }).getByText('Undo').click()
    const shown = page.locator('details[open] code')
    const command = await shown.textContent()
    assert.match(command, /stream edit first --max-age 9h/)
    for (const [name, age] of [['orders', '8d'], ['first', '7h']]) {
      node.sh(`tidewire stream edit ${name} --max-age ${age}`)
      await rows(page).getByText(`to ${age}`).waitFor()
      assert.deepEqual(await shown.allTextContents(), [command])
    }
    await page.getByText('the command is out of date').waitFor()
    await inspect(page, 'undo-replaced')
  })

  await t.test('name their time zone', async (t) => {
    for (const [timezoneId, zone] of [['Asia/Kolkata', 'UTC+5:30'], ['UTC', 'UTC']]) {
      const page = await open(t, node, 'events', { timezoneId })
      const time = page.locator('time').first()
      const local = new Date(await time.getAttribute('datetime')).toLocaleString('sv-SE', { timeZone: timezoneId })
      assert.equal(await time.textContent(), `${local} ${zone}`)
    }
  })

  await t.test('a stream has its own events', async (t) => {
    const page = await open(t, node, 'stream?name=other')
    await page.getByRole('main').getByRole('link', { name: 'Events' }).click()
    await rows(page).filter({ hasText: 'created stream other' }).waitFor()
    assert.equal(await rows(page).count(), 1)
  })
})
