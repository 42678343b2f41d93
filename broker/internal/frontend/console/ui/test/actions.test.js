// What a user does in the console, and that the command lines that it shows do the same.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { click, column, dev, field, inspect, lines, open, phone, shownCommand } from './harness.js'

const range = (from, to) => Array.from({ length: Math.abs(to - from) + 1 }, (_, i) => String(from + i * Math.sign(to - from)))

test('records', async (t) => {
  const node = await dev(t)
  node.sh(`
    seq 0 119 | tidewire pub orders.new -
    tidewire pub orders.paid '{"id":12345678901234567890,"tags":[]}' --key "it's 9" --header trace=4bf92f
    printf '\\000\\377A' | tidewire pub orders.raw --whole`)

  await t.test('from the newest, page after page', async (t) => {
    const page = await open(t, node, 'records?stream=orders')
    assert.deepEqual(await column(page, 'Records', 'Offset', 50), range(121, 72))
    await click(page, 'Find more')
    assert.deepEqual(await column(page, 'Records', 'Offset', 100), range(121, 42))
    await click(page, 'Find more')
    await page.getByText('122 records, the newest first. There are no more.').waitFor()
  })

  for (const [name, fill, offsets] of [
    ['offset', async (page) => { await field(page, 'Begin with').selectOption('offset'); await field(page, 'Offset').fill('118') }, range(118, 121)],
    ['subject', (page) => field(page, 'Subject').fill('*.paid'), ['120']],
    ['a text in the value', (page) => field(page, 'Value contains').fill('"tags"'), ['120']],
    ['a text in bytes', (page) => field(page, 'Value contains').fill('A'), ['121']],
    ['key', (page) => field(page, 'Key').fill("it's 9"), ['120']],
  ]) {
    await t.test(`by ${name}`, async (t) => {
      const page = await open(t, node, 'records')
      await field(page, 'Stream').fill('orders')
      await fill(page)
      await click(page, 'Search')
      assert.deepEqual(await column(page, 'Records', 'Offset', offsets.length), offsets)
      assert.deepEqual(lines(node.sh(await shownCommand(page), { shown: true })).map((r) => String(r.offset)), offsets)
    })
  }

  await t.test('by time, in the zone of the user', async (t) => {
    const page = await open(t, node, 'records?stream=orders&from=time&time=2020-01-02T03:04:05Z')
    assert.deepEqual(await column(page, 'Records', 'Offset', 50), range(0, 49))
    assert.equal(await field(page, 'Time').inputValue(), '2020-01-02T04:04:05')
    assert.equal(lines(node.sh(await shownCommand(page), { shown: true })).length, 122)
    await field(page, 'Time').fill('2999-01-02T04:04:05')
    await click(page, 'Search')
    await page.getByText('No record matches.').waitFor()
    assert.match(await shownCommand(page), /--from 2999-01-02T03:04:05.000Z/)
  })

  await t.test('as JSON, text and hex', async (t) => {
    const page = await open(t, node, 'records?stream=orders', phone)
    const value = () => page.getByRole('group', { name: 'Value', exact: true }).textContent()
    await click(page, '120')
    assert.equal(await value(), '{\n  "id": 12345678901234567890,\n  "tags": []\n}')
    await page.getByText('trace: 4bf92f').waitFor()
    await inspect(page, 'phone-record')
    await click(page, 'Text')
    assert.equal(await value(), '{"id":12345678901234567890,"tags":[]}')
    await click(page, 'Close')
    await click(page, '121')
    assert.match(await value(), /^000000 {2}00 ff 41 +\.\.A$/)
    const [saved] = await Promise.all([page.waitForEvent('download'), click(page, 'Save the value')])
    assert.deepEqual([...Buffer.concat(await (await saved.createReadStream()).toArray())], [0, 255, 65])
  })

  await t.test('that come later', async (t) => {
    const page = await open(t, node, 'records?stream=orders')
    await field(page, 'Follow').check()
    node.sh('tidewire pub orders.new latecomer')
    await page.getByRole('cell', { name: 'latecomer' }).waitFor()
  })

  await t.test('of a stream that does not exist', async (t) => {
    const page = await open(t, node, 'records?stream=odrers')
    assert.match(await page.getByRole('alert').textContent(), /odrers.*tidewire explain TW-\d+/s)
    await inspect(page, 'error')
  })
})

test('publish', async (t) => {
  const node = await dev(t)
  const html = `<img src=x onerror="alert(1)"><script>alert('2')</script>`
  for (const [name, form] of Object.entries({
    'HTML': { Subject: 'web.<img/src=x/onerror=alert(3)', Key: html, Value: html, Headers: `<i>=${html}` },
    'characters of the shell': { Subject: 'shell.$HOME', Key: '-k; ls', Value: `it's "$(id)" \`id\` \\ * !! ~ ü`, Headers: 'a=b,c\nd==' },
    'a value like a flag': { Subject: 'shell.flag', Value: '--help' },
    'a dash': { Subject: 'shell.dash', Value: '-' },
    'no value': { Subject: 'shell.empty', Value: '' },
    'several lines': { Subject: 'shell.lines', Value: "100%s\n\\n 'two'\n" },
    'bytes': { Subject: 'shell.bytes', Value: '00 ff 0a 31 25', type: 'hex' },
  })) {
    await t.test(`${name}: the form and its command store the same`, async (t) => {
      const { type = 'text', ...fields } = form
      const page = await open(t, node, 'publish')
      await field(page, 'Type of the value').selectOption(type)
      for (const [label, text] of Object.entries(fields)) await field(page, label).fill(text)
      await click(page, 'Publish')
      await page.getByText(/Stored in .* fsynced on 1 of 1/).waitFor()
      node.sh(await shownCommand(page), { shown: true })
      const both = lines(node.sh(`tidewire sub '${form.Subject}' --no-follow --json`))
        .map(({ key, value, headers }) => ({ key, value, headers }))
      assert.deepEqual(both, [both[0], both[0]])
      assert.equal(both[0].value, type === 'hex' ? 'AP8KMSU=' : form.Value)
      assert.equal(both[0].key, form.Key)
      if (name !== 'HTML') return

      await inspect(page, 'published')
      await page.getByRole('link', { name: 'Show the record' }).click()
      assert.deepEqual(await column(page, 'Records', 'Subject', 2), [form.Subject, form.Subject])
      assert.deepEqual(await column(page, 'Records', 'Value', 2), [html, html])
      await click(page, '0')
      assert.equal(await page.getByRole('group', { name: 'Value', exact: true }).textContent(), html)
      await page.getByText(`<i>: ${html}`).waitFor()
      assert.equal(await page.locator('main :is(img, script, b, i)').count(), 0)
      await inspect(page, 'html')
      await page.goto(`${node.url}#/stream?name=${encodeURIComponent(html)}`)
      await page.getByRole('alert').waitFor()
      assert.equal(await page.locator('h1').textContent(), `Stream ${html}`)
    })
  }

  await t.test('a second try after a lost answer stores nothing twice', async (t) => {
    const page = await open(t, node, 'publish?subject=once.new')
    await page.route('**/api/Produce', (route) => route.fetch().then(() => route.abort()), { times: 1 })
    await click(page, 'Publish')
    await page.getByRole('alert').waitFor()
    await click(page, 'Publish')
    await page.getByText('offset 0;').waitFor()
    await click(page, 'Publish')
    await page.getByText('offset 1;').waitFor()
  })
})

test('a paused consumer', async (t) => {
  const node = await dev(t)
  node.sh('tidewire pub orders x; tidewire sub orders --as billing --count 1; tidewire consumer pause billing')
  const page = await open(t, node, 'consumers')
  await page.getByText('none (paused)').waitFor()
  await page.getByRole('link', { name: 'billing' }).click()
  await page.getByText('until it is resumed').waitFor()
})

test('seek', async (t) => {
  const node = await dev(t)
  node.sh("seq 0 99 | tidewire pub orders.new -; tidewire sub 'orders.>' --as billing --count 60")
  const left = () => JSON.parse(node.sh('tidewire consumer show billing --json')).lag.records
  const page = await open(t, node, 'consumers')
  assert.deepEqual(await column(page, 'Consumers', 'Lag', 1), ['40'])
  await page.getByRole('link', { name: 'billing' }).click()
  await field(page, 'Continue at').selectOption('offset')
  await field(page, 'Offset').fill('90')
  await click(page, 'Preview')
  await page.getByText('would repeat 0 records and skip 30').waitFor()
  await field(page, 'Offset').fill('10')
  await page.getByRole('button', { name: 'Move billing' }).waitFor({ state: 'detached' })
  await field(page, 'In').selectOption('orders/0')
  await click(page, 'Preview')
  await page.getByText('would repeat 50 records and skip 0').waitFor()
  assert.equal(left(), 40)
  await inspect(page, 'seek')
  await click(page, 'Move billing')
  await page.getByText('The consumer has moved').waitFor()
  assert.equal(left(), 90)
  await field(page, 'Offset').fill('75')
  node.sh(`${await shownCommand(page)} --yes`, { shown: true })
  assert.equal(left(), 25)
})

test('a node with certificates and a read-only console', async (t) => {
  const node = await dev(t, '--tls', '--console-mode', 'read')
  node.sh(`
    tidewire pub orders.eu.new one; tidewire pub orders.us.new two; tidewire pub secret.plan three
    tidewire sub 'orders.>' --as billing --count 1
    tidewire acl allow report read 'orders.eu.>'`)
  const token = JSON.parse(node.sh('tidewire token create report --json'))

  await t.test('takes a token, and shows only what the rules allow', async (t) => {
    const page = await open(t, node, 'streams')
    await field(page, 'Token').fill('wrong')
    await click(page, 'Sign in')
    assert.match(await page.getByRole('alert').textContent(), /token is not valid/)
    await inspect(page, 'sign-in')
    await field(page, 'Token').fill(token.token)
    await click(page, 'Sign in')
    assert.deepEqual(await column(page, 'Streams', 'Name', 1), ['orders'])
    await page.goto(`${node.url}#/records?stream=orders`)
    assert.deepEqual(await column(page, 'Records', 'Value', 1), ['one'])
    await field(page, 'Subject').fill('orders.us.>')
    await click(page, 'Search')
    assert.match(await page.getByRole('alert').textContent(), /may not read/)
    await field(page, 'Subject').fill('orders.eu.>')
    await click(page, 'Search')
    assert.deepEqual(await column(page, 'Records', 'Value', 1), ['one'])
    await click(page, '0')
    assert.equal(await page.getByRole('group', { name: 'Value', exact: true }).textContent(), 'one')
    node.sh(`tidewire token revoke ${token.id}`)
    await page.getByRole('heading', { name: 'Sign in' }).waitFor()
    assert.equal(await page.evaluate(() => sessionStorage.length), 0)
  })

  await t.test('takes a certificate, and changes nothing', async (t) => {
    const clientCertificates = [{ origin: new URL(node.url).origin, certPath: `${node.certs}/client.crt`, keyPath: `${node.certs}/client.key` }]
    const page = await open(t, node, 'consumer?name=billing', { clientCertificates })
    await page.getByText(/signed in as admin, with a certificate/).waitFor()
    await click(page, 'Preview')
    await page.getByText('To move the consumer, run this command').waitFor()
    assert.equal(await page.getByRole('button', { name: 'Move billing' }).count(), 0)
    await page.getByRole('link', { name: 'Publish' }).click()
    assert.ok(await page.getByRole('button', { name: 'Publish' }).isDisabled())
    await inspect(page, 'read-only')
  })
})
