import { count, size, span, until } from '../format.js'
import { href } from '../route.js'
import { Badge } from './page.jsx'
import { Table, numbers } from './table.jsx'

// lagColumns are for rows with a lag: consumers, or their partitions.
export const lagColumns = [
  { ...numbers('Records left', (c) => c.lag?.records, count), cell: (c) => `${c.lag?.atMost ? '≤ ' : ''}${count(c.lag?.records ?? 0)}` },
  numbers('Behind by', (c) => (c.lag?.oldest ? -until(c.lag.oldest) : null), span),
  numbers('Size left', (c) => c.lag?.bytes, size, 'minor'),
]

const columns = [
  { title: 'Name', sort: (c) => c.name, cell: (c) => <a href={href('consumer', { name: c.name })}>{c.name}</a> },
  ...lagColumns,
  { ...numbers('Members', (c) => c.members.length, count), cell: (c) => c.members.length || <Badge level={c.lag?.records > 0 ? 'warning' : ''}>none</Badge> },
  { title: 'Kind', class: 'minor', sort: (c) => c.kind, cell: (c) => c.kind },
  { title: 'Subjects', class: 'minor grow', cell: (c) => <code>{c.filters.join(' ')}</code> },
]

// ConsumerTable shows the result of listConsumers.
export function ConsumerTable({ consumers, unanswered, empty }) {
  return (
    <>
      {unanswered.length > 0 && (
        <p class="notice warning">Partitions of {unanswered.slice(0, 5).map((u) => u.stream).join(', ')}{unanswered.length > 5 && ' and more'} do not answer, so consumers may be missing.</p>
      )}
      <Table label="Consumers" columns={columns} rows={consumers} id={(c) => c.name} empty={empty} />
    </>
  )
}
