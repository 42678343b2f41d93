// Forms act once, and refuse what cannot work. Figures are exact, or say that they are not.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { click, column, dev, field, inspect, open, problem } from './harness.js'

test('forms and figures', async (t) => {
  const node = await dev(t)

  await t.test('a double submit publishes one record', async (t) => {
    const page = await open(t, node, 'publish?subject=once.new')
    await page.clock.install()
    await page.clock.pauseAt(Date.now() + 60_000)
    const stored = async (offset) => {
      while (!(await page.getByText(`offset ${offset};`).isVisible())) await page.clock.runFor(1)
    }
    const rest = async () => {
      while (await page.getByRole('button', { name: 'Publish', exact: true }).isDisabled()) await page.clock.runFor(500)
    }
    let sent = 0
    page.on('request', (r) => r.url().endsWith('/Produce') && sent++)

    await page.getByRole('button', { name: 'Publish', exact: true }).hover()
    await page.mouse.down()
    await page.mouse.up()
    await stored(0)
    await rest()
    await page.mouse.down({ clickCount: 2 }) // a slow double click
    await page.mouse.up({ clickCount: 2 })

    await field(page, 'Key').fill('twice')
    await page.keyboard.press('Enter')
    await stored(1)
    await page.keyboard.down('Enter')
    await rest()
    await page.keyboard.down('Enter') // the key is held
    await page.keyboard.up('Enter')

    await click(page, 'Publish') // on purpose
    await stored(2)
    assert.equal(sent, 3)
    assert.equal(JSON.parse(node.sh('tidewire stream show once --json')).records, 3)
  })

  await t.test('limits are shown as they were set', async (t) => {
    node.sh('tidewire stream create exact --max-age 60h --max-bytes 1500MB --max-record-bytes 1048577 --max-publish-rate 1234567')
    const page = await open(t, node, 'stream?name=exact')
    for (const text of ['60 h, 1,500 MB in each partition', '1,048,577 B', '1,234,567 B/s']) await page.getByText(text, { exact: true }).waitFor()
    await page.getByRole('link', { name: 'Edit' }).click()
    await field(page, 'Largest record').fill('')
    await click(page, 'Save')
    await page.getByText('1 MiB', { exact: true }).waitFor()
  })

  await t.test('a number of records is exact, or says at most', async (t) => {
    node.sh(`
      for name in users-all users-some; do tidewire pub $name.a 1; seq 10 | tidewire pub $name.b -; tidewire pub $name.a 2; done
      tidewire stream purge users-some --subject users-some.b --yes`)
    const page = await open(t, node, 'streams')
    await field(page, 'Find by name or subject').fill('users')
    assert.deepEqual(await column(page, 'Streams', 'Records', 2), ['12', 'at most 12'])
    await page.getByRole('link', { name: 'users-some' }).click()
    await page.locator('dd', { hasText: 'at most 12' }).waitFor()
  })

  await t.test('unusable subjects get an error at their field', async (t) => {
    const page = await open(t, node, 'new-stream?kind=store')
    await field(page, 'Name').fill('b1')
    for (const [subjects, says] of [['b1.>', /add b1$/], ['a.x,a.y', /comma/]]) {
      await field(page, 'Subjects').fill(subjects)
      await click(page, 'Create')
      assert.match(await problem(page, 'Subjects'), says)
    }
    await field(page, 'Subjects').fill('b1 b1.>')
    await click(page, 'Create')
    await page.getByRole('link', { name: 'Edit' }).click()
    await field(page, 'Subjects').fill('b1.>')
    await click(page, 'Save')
    assert.match(await problem(page, 'Subjects'), /add b1$/)
    await inspect(page, 'unusable-bucket')
    node.sh('tidewire kv put b1 key value')

    await page.goto(`${node.url}#/new-stream`)
    await field(page, 'Name').fill('prices')
    await field(page, 'Kind').selectOption('a compacted log')
    await field(page, 'Subjects').fill('prices.>')
    await click(page, 'Create')
    await page.getByText('the newest 1 record of each key').waitFor()
  })

  await t.test('so does the input of a publish and a search', async (t) => {
    const page = await open(t, node, 'publish')
    await field(page, 'Type of the value').selectOption('json')
    await field(page, 'Subject').fill('once.*')
    await field(page, 'Headers').fill('trace')
    for (const [label, says, text] of [['Headers', /NAME=VALUE/, ''], ['Value', /not JSON/, '1'], ['Subject', /wildcard/, 'once.new']]) {
      await click(page, 'Publish')
      assert.match(await problem(page, label), says)
      if (label === 'Subject') await inspect(page, 'wrong-subject')
      await field(page, label).fill(text)
    }
    await page.goto(`${node.url}#/records?stream=exact&subject=a..b&partition=7`)
    assert.match(await problem(page, 'Subject'), /empty token/)
    await inspect(page, 'wrong-search')
    await field(page, 'Subject').fill('')
    await click(page, 'Search')
    assert.match(await problem(page, 'Partition'), /there is no 7/)
  })
})
