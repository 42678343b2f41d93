import { count, counted, size, span, until } from '../format.js'
import { href } from '../route.js'
import { useTroubles } from './findings.jsx'
import { Badge } from './page.jsx'
import { Table, counts, numbers } from './table.jsx'

export const kindOf = ({ kind }) => (kind === 'positions' ? 'consumer group' : kind)

// lagColumns are for rows with a lag: consumers, or their partitions.
export const lagColumns = [
  counts('Lag', (c) => c.lag?.records ?? 0, (c) => c.lag?.atMost),
  numbers('Oldest', (c) => (c.lag?.oldest ? -until(c.lag.oldest) : null), span),
  numbers('Lag size', (c) => c.lag?.bytes, size, 'minor'),
]

// rank puts problems first, then warnings.
const rank = (c) => ({ problem: 0, warning: 1 })[c.findings[0]?.level] ?? 2

function trouble({ name, findings }) {
  if (!findings.length) return '–'
  const [{ level, kind, what }] = findings
  return (
    <span title={findings.map((f) => f.what).join('\n')}>
      <Badge level={level}>
        <span role="img" aria-label={level}>{level === 'problem' ? '✕' : '!'}</span> {kind.replace(/^consumer-/, '')}
        {findings.length > 1 && ` +${findings.length - 1}`}
      </Badge>
      <span class="minor"> {what.replace(`Consumer ${name} `, 'It ').replace(`Queue ${name} `, 'It ')}</span>
    </span>
  )
}

const columns = [
  { title: 'Name', class: 'cut', sort: (c) => c.name, cell: (c) => <a href={href('consumer', { name: c.name })} title={c.name}>{c.name}</a> },
  { title: 'Trouble', class: 'grow trouble', sort: rank, cell: trouble },
  ...lagColumns,
  { ...numbers('Members', (c) => c.members.length, count), cell: (c) => `${c.members.length || 'none'}${c.pausedUntil ? ' (paused)' : ''}` },
  { title: 'Kind', class: 'minor', sort: kindOf, cell: kindOf },
  { title: 'Subjects', class: 'minor cut', cell: (c) => <><code>{c.filters.join(' ')}</code>{c.streams.length === 0 && ' (no stream)'}</> },
]

// ConsumerTable shows the result of listConsumers. Consumers about which the node has a problem or a warning come first.
export function ConsumerTable({ consumers, unanswered, empty }) {
  const troubles = useTroubles()
  const rows = consumers.map((c) => ({ ...c, findings: troubles.data?.get(`consumer ${c.name}`) ?? [] })).sort((a, b) => rank(a) - rank(b))
  const failing = rows.filter((c) => c.findings.length).length
  return (
    <>
      {unanswered.length > 0 && (
        <p class="notice warning">Partitions of {unanswered.slice(0, 5).map((u) => u.stream).join(', ')}{unanswered.length > 5 && ' and more'} do not answer, so consumers may be missing. Lag in those partitions is not counted.</p>
      )}
      {troubles.error && <p class="notice warning">The Trouble column may be incomplete or out of date: {troubles.error.message}</p>}
      {failing > 0 && (
        <p class={`notice ${rows[0].findings[0].level}`}>
          {count(failing)} of {counted(rows.length, 'consumer')} {failing === 1 ? 'needs' : 'need'} attention. Select a name to see what helps.
        </p>
      )}
      <Table label="Consumers" columns={columns} rows={rows} id={(c) => c.name} empty={empty} />
    </>
  )
}
