// Files as values, and streams with records of the largest size.
import assert from 'node:assert/strict'
import { createHash, randomBytes } from 'node:crypto'
import { readFileSync, truncateSync, writeFileSync } from 'node:fs'
import { test } from 'node:test'
import { click, column, dev, field, inspect, lines, open, phone, shownCommand } from './harness.js'

const MiB = 1 << 20
const digest = (bytes) => createHash('sha256').update(bytes).digest('hex')

// choose writes a file into the directory of the node's shell, and makes it the value.
async function choose(page, node, name, bytes) {
  if (bytes) writeFileSync(`${node.dir}/${name}`, bytes)
  await field(page, 'Type of the value').selectOption('file')
  await field(page, 'File').setInputFiles(`${node.dir}/${name}`)
}

// stored returns the digest of the value at an offset.
function stored(node, subject, offset) {
  node.sh(`tidewire sub ${subject} --from offset:${offset} --count 1 --format %v > stored`)
  return digest(readFileSync(`${node.dir}/stored`))
}

async function publish(page, offset) {
  await click(page, 'Publish')
  await page.getByText(`offset ${offset};`).or(page.getByRole('alert')).waitFor()
  assert.deepEqual(await page.getByRole('alert').allTextContents(), [])
}

test('a file as the value', async (t) => {
  const node = await dev(t)
  node.sh('tidewire stream create files --max-record-bytes 6MiB')

  await t.test('the page and its command store the same bytes', async (t) => {
    const page = await open(t, node, 'publish?subject=files.new')
    const bytes = randomBytes(5 * MiB)
    await field(page, 'Key').fill('größe')
    await field(page, 'Headers').fill('kind=scan')
    await choose(page, node, "it's $(a) <b>scan.bin", bytes)
    await publish(page, 0)
    await inspect(page, 'published-file')
    const line = await shownCommand(page)
    assert.ok(line.endsWith(` < 'it'\\''s $(a) <b>scan.bin'`), line)
    node.sh(line, { shown: true })
    assert.deepEqual([stored(node, 'files.new', 0), stored(node, 'files.new', 1)], [digest(bytes), digest(bytes)])
    const both = lines(node.sh("tidewire sub files.new --no-follow --json | jq -c '[.key, .headers]'"))
    assert.deepEqual(both, Array(2).fill(['größe', [{ name: 'kind', value: 'scan' }]]))
  })

  await t.test("a file above the stream's limit is refused, and not sent", async (t) => {
    const page = await open(t, node, 'publish?subject=files.limit', phone)
    const sent = []
    page.on('request', (r) => r.url().endsWith('/Produce') && sent.push(r))
    for (const size of [6 * MiB + 1, 5000 * MiB]) {
      writeFileSync(`${node.dir}/${size}.bin`, '')
      truncateSync(`${node.dir}/${size}.bin`, size)
      await choose(page, node, `${size}.bin`)
      await click(page, 'Publish')
      await page.getByRole('alert').getByText(`has ${size} bytes, and max_record_bytes of stream "files" is ${6 * MiB}`).waitFor()
      if (size < 16 * MiB) await inspect(page, 'refused-file')
    }
    assert.equal(sent.length, 0)
    assert.equal(node.sh('tidewire sub files.limit --no-follow'), '')
  })

  await t.test('an empty file, a changed file, and text after a file', async (t) => {
    const page = await open(t, node, 'publish?subject=small.new')
    await choose(page, node, 'empty', Buffer.alloc(0))
    await publish(page, 0)
    await choose(page, node, 'notes', 'old')
    writeFileSync(`${node.dir}/notes`, 'newer')
    await click(page, 'Publish')
    await page.getByRole('alert').getByText('choose it again').waitFor()
    await field(page, 'File').setInputFiles(`${node.dir}/notes`)
    await click(page, 'Publish')
    await page.getByText('offset 1;').waitFor()
    await field(page, 'Type of the value').selectOption('text')
    await field(page, 'Value').fill('typed')
    await publish(page, 2)
    assert.deepEqual(lines(node.sh('tidewire sub small.new --no-follow --json')).map((r) => r.value), ['', 'newer', 'typed'])
  })
})

test('several records of 16 MiB', async (t) => {
  const node = await dev(t)
  node.sh('tidewire stream create files --max-record-bytes 16MiB')
  const values = [0, 1, 2, 3, 4].map((i) => (i % 2 ? randomBytes(16 * MiB) : Buffer.from(`the end of ${i}`.padStart(16 * MiB, `text ${i} `))))
  const page = await open(t, node, 'publish?subject=files.new')
  for (const [offset, bytes] of values.entries()) {
    await choose(page, node, `${offset}.bin`, bytes)
    await publish(page, offset)
  }

  // offsets continues a search to its end, and returns the offsets that it has found.
  async function offsets(query, count) {
    await page.goto(`${node.url}#/streams`)
    await page.getByRole('table', { name: 'Streams' }).waitFor()
    await page.goto(`${node.url}#/records?stream=files${query}`)
    const [end, more] = [page.getByText('There are no more.'), page.getByRole('button', { name: 'Find more' })]
    while ((await end.or(more).waitFor(), await more.isVisible())) {
      await Promise.all([page.waitForResponse('**/api/Search'), more.click()])
    }
    return column(page, 'Records', 'Offset', count)
  }
  assert.deepEqual(await offsets('&text=end+of+2', 1), ['2'])
  assert.equal(await page.locator('mark').textContent(), 'end of 2')
  assert.deepEqual(await offsets('&from=oldest', 5), ['0', '1', '2', '3', '4'])
  assert.deepEqual(await offsets('', 5), ['4', '3', '2', '1', '0'])
  await inspect(page, 'largest-records')

  for (const offset of [3, 4]) {
    await click(page, String(offset))
    await page.getByText('These are the first 128 KiB').waitFor()
    const [saved] = await Promise.all([page.waitForEvent('download'), click(page, 'Save the value')])
    assert.equal(digest(readFileSync(await saved.path())), digest(values[offset]))
    await click(page, 'Close')
  }
})
