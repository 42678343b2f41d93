import { useContext, useEffect, useState } from 'preact/hooks'
import { call } from '../api.js'
import { brief, fromText, toBase64 } from '../bytes.js'
import { clock, size } from '../format.js'
import { Command } from '../parts/command.jsx'
import { Hits, useHits } from '../parts/hits.jsx'
import { Field, Loaded, Page, commaHint, submit, timeRange } from '../parts/page.jsx'
import { Preview, RecordDialog } from '../parts/record.jsx'
import { StreamField } from '../parts/streamfield.jsx'
import { go } from '../route.js'
import { Session } from '../session.js'
import { searchCommand } from '../shell.js'

const pageSize = 50

// The URL has the search, so a link to it finds the same records. Its time is in UTC, and that of the form in the user's zone.
export function Records({ params }) {
  const [asked, setAsked] = useState(0) // the same search can be asked again
  const formOf = () => ({ stream: '', partition: '', from: 'newest', offset: '', subject: '', key: '', text: '', ...params, time: Date.parse(params.time) ? clock(params.time).slice(0, 19) : '' })
  const [form, setForm] = useState(formOf)
  const [failure, setFailure] = useState() // of the search
  const link = JSON.stringify(params)
  useEffect(() => setForm(formOf), [link])
  const field = (name) => ({
    value: form[name],
    error: fieldOf(failure) === name && form[name] === (params[name] ?? '') && failure.message,
    onValue: (value) => setForm((f) => ({ ...f, [name]: value })),
  })
  const search = () => {
    const before = location.hash
    go('records', { ...form, stream: form.stream.trim(), subject: form.subject.trim(), offset: form.from === 'offset' ? form.offset : '', time: form.from === 'time' ? new Date(form.time).toISOString() : '' })
    if (location.hash === before) setAsked(asked + 1)
  }
  return (
    <Page title="Records">
      <form class="fields card" onSubmit={submit(search)}>
        <StreamField {...field('stream')} />
        <Field label="Partition" placeholder="all" inputMode="numeric" pattern="[0-9]{1,9}" {...field('partition')} />
        <Field as="select" label="Begin with" {...field('from')}>
          <option value="newest">the newest</option>
          <option value="oldest">the oldest</option>
          <option value="offset">an offset</option>
          <option value="time">a time</option>
        </Field>
        {form.from === 'offset' && <Field label="Offset" inputMode="numeric" pattern="[0-9]{1,15}" required {...field('offset')} />}
        {form.from === 'time' && <Field label="Time" type="datetime-local" step="1" required {...timeRange} {...field('time')} />}
        <Field label="Subject" placeholder="any; may have * and >" hint={commaHint(form.subject)} {...field('subject')} />
        <Field label="Key" placeholder="any" {...field('key')} />
        <Field label="Value contains" placeholder="any; case matters" {...field('text')} />
        <button class="primary">Search</button>
      </form>
      {params.stream ? <Results key={`${asked} ${link}`} params={params} onFailure={setFailure} /> : <p class="empty">Name a stream to see its records.</p>}
    </Page>
  )
}

/**
 * fieldOf returns the field of the form that an error of a search is about.
 * @param {{field?: string, reason?: string}} [error]
 * @returns {string | undefined}
 */
const fieldOf = (error) => ({ filter: 'subject', partition: 'partition' })[error?.field] ?? { UNKNOWN_PARTITION: 'partition' }[error?.reason]

// searchOf checks the parameters, which may come from any link.
function searchOf({ partition, from = 'newest', offset, time, subject, key, text }) {
  if (partition !== undefined && !/^\d{1,9}$/.test(partition)) throw new Error('the partition is not a number')
  if (from === 'offset' && !/^\d{1,15}$/.test(offset)) throw new Error('the offset is not a number')
  if (from === 'time' && Number.isNaN(Date.parse(time))) throw new Error('the time cannot be read')
  return { partition: partition && Number(partition), from, offset: Number(offset), time: from === 'time' ? new Date(time).toISOString() : undefined, subject, key, text }
}

async function prepare(params, signal) {
  const search = searchOf(params)
  const { stream } = await call('GetStream', { name: params.stream }, signal)
  if (search.from === 'offset' && search.partition === undefined && stream.partitions > 1) {
    throw Object.assign(new Error(`each of the ${stream.partitions} partitions has offsets of its own: name a partition`), { field: 'partition' })
  }
  const request = {
    stream: stream.name,
    partition: search.partition,
    filter: search.subject,
    key: search.key && toBase64(fromText(search.key)),
    text: search.text && toBase64(fromText(search.text)),
    backward: search.from === 'newest',
    time: search.time,
    at: search.from === 'offset' ? { [search.partition ?? 0]: search.offset } : undefined,
    limit: pageSize,
  }
  return { stream, search, request }
}

function Results({ params, onFailure }) {
  const { server } = useContext(Session)
  const [follow, setFollow] = useState(false)
  const [open, setOpen] = useState()
  const found = useHits('Search', (signal) => prepare(params, signal), follow && !open ? 1000 : 0)
  useEffect(() => onFailure(found.error), [found.error?.message])
  if (fieldOf(found.error)) return null // the form shows it
  const several = found.data?.stream.partitions > 1
  const columns = [
    {
      title: several ? 'Record' : 'Offset',
      class: 'number',
      cell: ({ record }) => <button class="link" onClick={() => setOpen(record)}>{several && `${record.partition}/`}{record.offset}</button>,
    },
    { title: 'Stored', class: 'minor', cell: ({ record }) => clock(record.storedTime) },
    { title: 'Subject', class: 'minor cut', cell: ({ record }) => <code>{record.subject}</code> },
    { title: 'Key', class: 'minor cut', cell: ({ record }) => <code>{brief(record.key)}</code> },
    { title: 'Value', class: 'grow', cell: (hit) => <Preview {...hit} value={hit.record.value} text={params.text} above={hit.record.subject} /> },
    { title: 'Size', class: 'number minor', cell: (hit) => size(hit.valueBytes) },
  ]
  return (
    <Loaded from={found}>
      {({ stream, search, request, permitted }) => (
        <>
          {permitted && <p class="notice note">Your permissions limit this search to <code>{permitted.join(' ')}</code>.</p>}
          <Hits found={found} label="Records" noun="record" order={`the ${request.backward ? 'newest' : 'oldest'} first`} columns={columns} following={follow}>
            {request.backward && <label class="check"><input type="checkbox" checked={follow} onChange={(e) => setFollow(e.target.checked)} />Follow</label>}
          </Hits>
          <Command line={searchCommand(server, stream, search, pageSize, permitted)} />
          {open && <RecordDialog record={open} onClose={() => setOpen()} />}
        </>
      )}
    </Loaded>
  )
}
