// Values, dead letters, stores and the form of a stream, with three real nodes.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { click, column, dev, field, inspect, lines, open, phone, problem, shownCommand } from './harness.js'

const html = '<img src=x onerror=alert(1)>'
const value = (page) => page.getByRole('group', { name: 'Value', exact: true })

// onScreen checks that all of an element is within the width of the window, and that nothing around it scrolls sideways.
async function onScreen(locator) {
  assert.deepEqual(await locator.evaluate((el) => {
    const { left, right } = el.getBoundingClientRect()
    const box = el.closest('.table, .value')
    return { inside: left >= 0 && right <= innerWidth, scrolls: box.scrollWidth > box.clientWidth }
  }), { inside: true, scrolls: false })
}

const queue = `
  tidewire stream create jobs; tidewire stream create dead --partitions 2
  printf 'consumers:\\n  workers: {kind: queue, filter: "jobs.>", dead_letter: dead.jobs}\\n' > queue.yaml; tidewire apply -f queue.yaml --yes
  for i in 0 1 2; do tidewire pub jobs.resize "photo-$i.jpg"; done
  tidewire consumer reject workers 0 --reason timeout --yes; tidewire consumer reject workers 1 --reason timeout --yes
  tidewire consumer reject workers 2 --reason '${html}' --yes
  for try in $(seq 1000); do tidewire consumer redrive workers --dry-run | grep -q "^3 dead letters" && break; done`

test('three nodes', async (t) => {
  const node = await dev(t, '--nodes', '3')
  const show = (name) => JSON.parse(node.sh(`tidewire stream show ${name} --json`))

  await t.test('a search shows the place of a text, also on a phone', async (t) => {
    node.sh(`
      tidewire stream create orders --partitions 3
      tidewire pub orders.europe.germany.berlin.kreuzberg.paid '{"note": "${'ü'.repeat(500)}", "item": "espresso", "cents": 250}' --key customer-1
      tidewire pub orders.eu.new '{"id": 2, "item": "tea"}' --key customer-2
      head -c 64 /dev/zero | tidewire pub orders.raw --whole --key customer-3`)
    for (const [device, options] of [['desk', {}], ['phone', phone]]) {
      const page = await open(t, node, 'records?stream=orders', options)
      await column(page, 'Records', 'Value', 3)
      await onScreen(page.getByRole('cell', { name: /"tea"/ }))
      await page.getByRole('row').filter({ hasText: 'hex 00' }).getByRole('button').click()
      await onScreen(value(page))
      await inspect(page, `${device}-hex`)
      await click(page, 'Close')
      await field(page, 'Value contains').fill('espresso')
      await click(page, 'Search')
      assert.deepEqual(await column(page, 'Records', 'Value', 1), ['…", "item": "espresso", "cents": 250}'])
      await onScreen(page.locator('mark'))
      await inspect(page, `${device}-search`)
    }
  })

  await t.test('a large value is shown in part, and saved whole', async (t) => {
    const text = Array.from({ length: 400_000 }, (_, i) => `${i + 1}\n`).join('')
    node.sh(`tidewire kv create files --max-record-bytes 4MiB; seq 400000 | tidewire kv put files numbers -`)
    for (const [place, table] of [['records?stream=files', 'Records'], ['store?name=files', 'Keys']]) {
      const page = await open(t, node, place)
      await page.getByRole('table', { name: table }).getByRole('row').nth(1).getByRole('button').click()
      await page.getByText('These are the first 128 KiB').waitFor()
      assert.equal(await value(page).textContent(), text.slice(0, 128 << 10))
      await inspect(page, `large-${table}`)
      const [saved] = await Promise.all([page.waitForEvent('download'), click(page, 'Save the value')])
      assert.ok(Buffer.concat(await (await saved.createReadStream()).toArray()).toString() === text)
    }
    const page = await open(t, node, 'edit-stream?name=files')
    assert.equal(await field(page, 'Largest record').inputValue(), '4MiB')
    await field(page, 'Largest record').fill('16MiB')
    await inspect(page, 'large-form')
    await click(page, 'Save')
    await page.getByText(/^16(\.0)? MiB$/).waitFor()
    assert.equal(show('files').max_record_bytes, 16 << 20)
    node.sh('tidewire stream rm files --purge --yes')
  })

  await t.test('dead letters are listed, and redriven after a preview', async (t) => {
    node.sh(queue)
    const page = await open(t, node, 'consumer?name=workers')
    assert.deepEqual((await column(page, 'Dead letters', 'Reason', 3)).sort(), [html, 'timeout', 'timeout'])
    assert.deepEqual((await column(page, 'Dead letters', 'Origin', 3)).sort(), ['jobs/0 at 0', 'jobs/0 at 1', 'jobs/0 at 2'])
    assert.equal(lines(node.sh(await page.locator('.command code').filter({ hasText: 'jq' }).textContent(), { shown: true })).length, 3)
    const stored = () => lines(node.sh("tidewire sub 'jobs.>' --no-follow --json")).length
    await field(page, 'Subject').fill('a..b')
    await click(page, 'Preview the redrive')
    assert.match(await problem(page, 'Subject'), /empty token/)
    await field(page, 'Subject').fill('')
    await field(page, 'Reason contains').fill('time')
    await click(page, 'Preview the redrive')
    assert.deepEqual(await column(page, 'Waiting jobs', 'Waiting', 1), ['2'])
    assert.equal(stored(), 3)
    await inspect(page, 'desk-dead-letters')
    await field(page, 'At most').fill('1')
    await click(page, 'Preview the redrive')
    await click(page, 'Redrive 1 job')
    await page.getByText('Redrove 1 job.').waitFor()
    assert.equal(stored(), 3)
    node.sh(`${await page.locator('.command code').filter({ hasText: 'redrive' }).textContent()} --yes`, { shown: true })
    await click(page, 'Preview the redrive')
    await page.getByText('There are no jobs to redrive.').waitFor()
    assert.equal(JSON.parse(node.sh('tidewire consumer show workers --json')).lag.records, 2)
    await click(page, 'Find jobs')
    assert.deepEqual(await column(page, 'Failed jobs', 'Reason', 1), [html])
    await page.getByRole('table', { name: 'Dead letters' }).getByRole('link', { name: 'jobs/0 at 2' }).click()
    assert.deepEqual(await column(page, 'Records', 'Value', 1), ['photo-2.jpg'])

    const small = await open(t, node, 'consumer?name=workers', phone)
    await onScreen(small.getByRole('cell', { name: /photo-2.jpg/ }))
    await click(small, 'Preview the redrive')
    await column(small, 'Waiting jobs', 'Reason', 1)
    await inspect(small, 'phone-dead-letters')
  })

  await t.test('failed jobs are listed, found by their key, and redriven', async (t) => {
    node.sh(`
      tidewire stream create mail; tidewire consumer create senders --queue --filter 'mail.>'
      for key in customer-4711 customer-4712; do tidewire pub mail.invoice hello --key $key; done
      tidewire consumer reject senders 0 --reason timeout --yes
      tidewire consumer reject senders 1 --reason '550 5.1.1 The account that you tried to reach does not exist. Check the address for typos or spaces.' --yes`)
    const small = await open(t, node, 'consumer?name=senders', phone)
    await onScreen(small.getByRole('cell', { name: /timeout/ }))
    await inspect(small, 'phone-failed-jobs')

    const page = await open(t, node, 'consumer?name=senders')
    assert.deepEqual(await column(page, 'Failed jobs', 'Key', 2), ['customer-4711', 'customer-4712'])
    await inspect(page, 'desk-failed-jobs')
    await field(page, 'Reason contains').fill('timeout')
    await click(page, 'Preview the redrive')
    await click(page, 'Redrive 1 job')
    await page.getByText('Redrove 1 job.').waitFor()
    assert.deepEqual(await column(page, 'Failed jobs', 'Key', 1), ['customer-4712'])
    await field(page, 'Key').fill('customer-4711')
    await click(page, 'Find jobs')
    await page.getByRole('cell', { name: 'redriven' }).waitFor()
    assert.deepEqual(await column(page, 'Failed jobs', 'Key', 1), ['customer-4711'])
    assert.match(node.sh(await page.locator('.command code').filter({ hasText: 'failed senders --key' }).textContent(), { shown: true }), /redriven/)
    await inspect(page, 'desk-redriven-job')
  })

  await t.test('a store shows its keys, their values and their history', async (t) => {
    const long = 'k'.repeat(300)
    node.sh(`
      tidewire kv create users --history 3
      tidewire kv put users 4711 Ada; tidewire kv put users 4711 '{"name": "Grace"}'
      tidewire kv put users gone soon; tidewire kv rm users gone
      tidewire kv put users '${html}' '${html}'; tidewire kv put users ${long} long
      printf '\\000\\001' | tidewire kv put users "$(printf '\\377\\376')" -
      seq 100 219 | jq -c '{subject: "users", key: "user-\\(.)", value: "x"}' | tidewire pub --from-json`)
    const page = await open(t, node, 'stores')
    assert.deepEqual(await column(page, 'KV buckets', 'Name', 1), ['users'])
    await page.getByRole('link', { name: 'users' }).click()
    assert.deepEqual((await column(page, 'Keys', 'Key', 100)).slice(0, 5), ['4711', html, `${long.slice(0, 256)}…`, 'hex ff fe', 'user-100'])
    await inspect(page, 'desk-keys')
    await click(page, '4711')
    assert.equal(await value(page).textContent(), '{\n  "name": "Grace"\n}')
    assert.deepEqual(await column(page, 'History', 'Value', 2), ['{"name": "Grace"}', 'Ada'])
    await click(page, '0')
    await value(page).getByText('Ada').waitFor()
    await inspect(page, 'desk-key')
    await click(page, 'Close')
    for (const [key, text] of [[`${long.slice(0, 256)}…`, /^long$/], ['hex ff fe', /^000000 {2}00 01/], [html, /^<img/]]) {
      await click(page, key)
      assert.match(await value(page).textContent(), text)
      assert.match(node.sh(await shownCommand(page), { shown: true }), /REVISION/)
      await click(page, 'Close')
    }
    await click(page, 'Find more')
    await page.getByText(/124 keys.*There are no more/).waitFor()
    await field(page, 'Key begins with').fill('user-21')
    await click(page, 'Search')
    assert.deepEqual(await column(page, 'Keys', 'Key', 10), node.sh(await shownCommand(page), { shown: true }).trim().split('\n'))

    const small = await open(t, node, 'store?name=users&deleted=show', phone)
    await onScreen(small.getByRole('cell', { name: 'deleted' }))
    await inspect(small, 'phone-keys')
    await click(small, 'gone')
    await small.getByText('The key has no value').waitFor()
    assert.deepEqual(await column(small, 'History', 'Value', 2), ['deleted', 'soon'])
    await inspect(small, 'phone-key')
  })

  await t.test('the form creates a stream, as its command does', async (t) => {
    const page = await open(t, node, 'streams')
    await page.getByRole('link', { name: 'New stream' }).click()
    const fill = async (form) => { for (const [label, text] of Object.entries(form)) await field(page, label).fill(text) }
    await fill({ 'Name': 'orders', 'Subjects': 'shop.> orders.eu.>', 'Partitions': '2', 'Replicas': '5', 'Maximum age': '7', 'Maximum size': 'much' })
    await click(page, 'Create')
    assert.match(await problem(page, 'Maximum age'), /has no unit/)
    assert.match(await problem(page, 'Maximum size'), /not a number of bytes/)
    await field(page, 'Maximum age').and(page.locator(':focus')).waitFor()
    await inspect(page, 'desk-wrong-fields')
    await fill({ 'Maximum age': '7d', 'Maximum size': '10 GiB' })
    for (const [label, says, text] of [['Name', /exists/, 'shop'], ['Subjects', /overlaps/, 'shop.> returns.>'], ['Replicas', /nodes/, '3']]) {
      await click(page, 'Create')
      assert.match(await problem(page, label), says)
      await fill({ [label]: text })
    }
    const line = await shownCommand(page)
    await page.route('**/api/CreateStream', async (route) => { // the first answer to the real call is lost
      if (route.request().postDataJSON().validateOnly) return route.continue()
      await route.fetch()
      await route.abort()
    }, { times: 2 })
    await click(page, 'Create')
    await page.getByText('The node does not answer.').waitFor()
    await click(page, 'Create')
    await page.getByRole('heading', { name: 'Stream shop', exact: true }).waitFor()
    assert.match(node.sh(line, { shown: true }), /already exists: it captures shop.> and returns.> in 2 partitions on 3 nodes each and keeps at least the last 7d/)

    await page.goto(`${node.url}#/stores`)
    await page.getByRole('link', { name: 'New bucket' }).click()
    await fill({ 'Name': 'prices', 'Values of each key': '5' })
    await click(page, 'Create')
    await page.getByRole('link', { name: 'Browse keys' }).click()
    await page.getByText('No key matches.').waitFor()
    assert.equal(show('prices').keep_latest, 5)
  })

  await t.test('an edit warns of a loss, and keeps the changes of others', async (t) => {
    node.sh("tidewire stream create logs --subject 'logs.>' --subject old --max-age 30d; seq 500 | tidewire pub logs.web -")
    const page = await open(t, node, 'stream?name=logs', phone)
    await page.getByRole('link', { name: 'Edit' }).click()
    assert.equal(await field(page, 'Maximum age').inputValue(), '30d')
    await field(page, 'Maximum records').fill('100')
    await click(page, 'Save')
    await page.getByText(/permanently delete about 400 of 500 records/).waitFor()
    await inspect(page, 'phone-edit')
    node.sh('tidewire stream edit logs --max-bytes 1GiB')
    await click(page, 'Change logs anyway')
    await click(page, 'Load its settings, and keep my changes')
    await page.waitForFunction((input) => input.value === '1GiB', await field(page, 'Maximum size').elementHandle())
    await page.getByRole('alert').waitFor({ state: 'detached' })
    assert.ok(!show('logs').max_records)
    await click(page, 'Save')
    await click(page, 'Change logs anyway')
    await page.getByText('30 days, 1 GiB in each partition, 100 records in each partition').waitFor()

    await page.getByRole('link', { name: 'Edit' }).click()
    await field(page, 'Maximum age').fill('')
    await click(page, 'Save') // it deletes nothing
    await page.getByText('1 GiB in each partition, 100 records in each partition', { exact: true }).waitFor()
    await page.getByRole('link', { name: 'Edit' }).click()
    await field(page, 'Subjects').fill('logs.> new.*')
    await field(page, 'Maximum size').fill('')
    node.sh(await shownCommand(page), { shown: true })
    assert.deepEqual([show('logs').subjects, show('logs').max_bytes ?? 0], [['logs.>', 'new.*'], 0])
  })
})

test('a read-only console previews, and writes the commands', async (t) => {
  const node = await dev(t, '--console-mode', 'read')
  node.sh(queue)
  const page = await open(t, node, 'consumer?name=workers')
  await click(page, 'Preview the redrive')
  await page.getByText('To redrive them, run this command').waitFor()
  await page.goto(`${node.url}#/edit-stream?name=jobs`)
  await field(page, 'Maximum records').fill('1')
  await click(page, 'Check')
  await page.getByText(/permanently delete about 2 of 3 records/).waitFor()
  assert.equal(await page.getByRole('button', { name: /anyway|Save/ }).count(), 0)
  await inspect(page, 'read-only-edit')
})
