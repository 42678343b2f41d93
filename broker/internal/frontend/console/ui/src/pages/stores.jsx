import { useContext, useEffect, useState } from 'preact/hooks'
import { listStreams } from '../api.js'
import { brief, fromBase64, fromText, toBase64 } from '../bytes.js'
import { clock, count, size } from '../format.js'
import { Command } from '../parts/command.jsx'
import { Hits, useHits } from '../parts/hits.jsx'
import { KeyDialog, valueCell } from '../parts/key.jsx'
import { Field, Loaded, Page, submit } from '../parts/page.jsx'
import { Table, numbers } from '../parts/table.jsx'
import { usePoll } from '../poll.js'
import { totals } from '../rates.js'
import { go, href } from '../route.js'
import { Session } from '../session.js'
import { keysCommand } from '../shell.js'

// isStore reports whether a stream keeps the newest records of each key, and captures its own name.
export function isStore({ name, keepLatest, subjects }) {
  const tokens = name.split('.')
  const fits = (filter) => (filter.length === tokens.length || filter.at(-1) === '>') && filter.every((t, i) => i < tokens.length && [tokens[i], '*', '>'].includes(t))
  return keepLatest > 0 && subjects.some((filter) => fits(filter.split('.')))
}

const storeColumns = [
  { title: 'Name', class: 'name', sort: (s) => s.name, cell: (s) => <a href={href('store', { name: s.name })}>{s.name}</a> },
  numbers('Values of each key', (s) => s.keepLatest, count),
  numbers('Size', (s) => totals(s).bytes, size),
  numbers('Partitions', (s) => s.partitions, count, 'minor'),
  numbers('Replicas', (s) => s.replicas, count, 'minor'),
]

export function Stores() {
  const all = usePoll(async (signal) => (await listStreams({ showPartitions: true }, signal)).filter(isStore), 'stores', 5000)
  return (
    <Page title="KV buckets" actions={<a class="button primary" href={href('new-stream', { kind: 'store' })}>New bucket</a>}>
      <Loaded from={all}>
        {(stores) => (
          <>
            <Table label="KV buckets" columns={storeColumns} rows={stores} id={(s) => s.id} empty="There is no KV bucket that you may see. This command creates one:" />
            {stores.length ? <Command verb="stream ls" /> : <Command verb="kv create" args={['users']} />}
          </>
        )}
      </Loaded>
    </Page>
  )
}

// The URL has the search, as on the page of the records.
export function Store({ params }) {
  const [asked, setAsked] = useState(0) // the same search can be asked again
  const formOf = () => ({ name: '', prefix: '', partition: '', deleted: '', ...params })
  const [form, setForm] = useState(formOf)
  const link = JSON.stringify(params)
  useEffect(() => setForm(formOf), [link])
  const field = (name) => ({ value: form[name], onValue: (value) => setForm((f) => ({ ...f, [name]: value })) })
  const search = () => {
    const before = location.hash
    go('store', form)
    if (location.hash === before) setAsked(asked + 1)
  }
  return (
    <Page kind="KV bucket" title={form.name} actions={<a class="button" href={href('stream', { name: form.name })}>Show the stream</a>}>
      <form class="fields card" onSubmit={submit(search)}>
        <Field label="Key begins with" placeholder="anything" {...field('prefix')} />
        <Field label="Partition" placeholder="all" inputMode="numeric" pattern="[0-9]{1,9}" {...field('partition')} />
        <Field as="select" label="Deleted keys" {...field('deleted')}>
          <option value="">leave out</option>
          <option value="show">show</option>
        </Field>
        <button class="primary">Search</button>
      </form>
      <KeyList key={`${asked} ${link}`} {...params} />
    </Page>
  )
}

function KeyList({ name = '', prefix = '', partition, deleted }) {
  const { server } = useContext(Session)
  const [open, setOpen] = useState()
  const found = useHits('ListKeys', () => {
    if (partition !== undefined && !/^\d{1,9}$/.test(partition)) throw new Error('the partition is not a number')
    return { request: { store: name, prefix: toBase64(fromText(prefix)), partition: partition && Number(partition), deleted: Boolean(deleted) } }
  })
  const cutKey = (hit) => fromBase64(hit.record.key).length < hit.keyBytes
  // A key that changes between two pages is in both.
  const hits = found.hits && [...new Map(found.hits.map((hit) => [cutKey(hit) ? hit : hit.record.key, hit])).values()]
  const columns = [
    {
      title: 'Key',
      class: 'cut',
      sort: ({ record }) => atob(record.key),
      cell: (hit) => <button class="link" onClick={() => setOpen(hit)}><code>{brief(hit.record.key, cutKey(hit))}</code></button>,
    },
    { title: 'Value', class: 'grow', cell: (hit) => valueCell({ ...hit, value: hit.record.value, deleted: hit.record.headers.length > 0 && !hit.valueBytes }) },
    numbers('Revision', ({ record }) => record.offset, String, 'minor'),
    { title: 'Changed', class: 'minor', sort: ({ record }) => Date.parse(record.time), cell: ({ record }) => clock(record.time) },
    numbers('Size', (hit) => hit.valueBytes, size, 'minor'),
  ]
  return (
    <Loaded from={found}>
      {() => (
        <>
          <Hits found={{ ...found, hits }} label="Keys" noun="key" order="found in the order of their last change" columns={columns} />
          <Command line={keysCommand(server, name, prefix)} />
          {open && <KeyDialog record={open.record} cut={cutKey(open)} onClose={() => setOpen()} />}
        </>
      )}
    </Loaded>
  )
}
