import { useMemo, useState } from 'preact/hooks'
import { listStreams } from '../api.js'
import { count, counted, rate, size } from '../format.js'
import { Command } from '../parts/command.jsx'
import { RoleBadge } from '../parts/mirrors.jsx'
import { Badge, Field, Loaded, Page } from '../parts/page.jsx'
import { Table, counts, numbers } from '../parts/table.jsx'
import { usePoll } from '../poll.js'
import { growth, totals } from '../rates.js'
import { href } from '../route.js'

const columns = [
  {
    title: 'Name',
    class: 'name',
    sort: (s) => s.name,
    cell: (s) => <><a href={href('stream', { name: s.name })}>{s.name}</a><RoleBadge {...s} />{s.leaderless > 0 && <> <Badge level="problem">{s.leaderless} without a leader</Badge></>}</>,
  },
  counts('Records', (s) => s.records, (s) => s.recordsAtMost),
  numbers('In', (s) => s.rate, rate),
  numbers('Size', (s) => s.bytes, size),
  numbers('Partitions', (s) => s.partitions, count, 'minor'),
  numbers('Replicas', (s) => s.replicas, count, 'minor'),
  { title: 'Subjects', class: 'minor grow', cell: (s) => <code>{s.subjects.join(' ')}</code> },
]

async function load(signal, previous = []) {
  const before = new Map(previous.map((s) => [s.id, s]))
  const streams = await listStreams({ showPartitions: true }, signal)
  const time = Date.now()
  return streams.map((stream) => {
    const row = { ...stream, ...totals(stream), time }
    return { ...row, rate: growth(before.get(row.id), row) }
  })
}

export function Streams() {
  const all = usePoll(load, 'streams', 3000)
  const [text, setText] = useState('')
  const rows = useMemo(() => {
    const wanted = text.trim().toLowerCase()
    return all.data?.filter((s) => [s.name, ...s.subjects].some((name) => name.toLowerCase().includes(wanted)))
  }, [all.data, text])
  return (
    <Page title="Streams" actions={<a class="button primary" href={href('new-stream')}>New stream</a>}>
      <div class="fields">
        <Field label="Find by name or subject" type="search" value={text} onValue={setText} />
        <p class="muted" role="status">{rows && (text && `${count(rows.length)} of `) + counted(all.data.length, 'stream')}</p>
      </div>
      <Loaded from={all}>
        {(streams) => (
          <>
            <Table label="Streams" columns={columns} rows={rows} id={(s) => s.id} empty={streams.length ? 'No stream matches.' : 'There is no stream that you may see. This command creates one:'} />
            {streams.length ? <Command verb="stream ls" /> : <Command verb="stream create" args={['orders']} />}
          </>
        )}
      </Loaded>
    </Page>
  )
}
