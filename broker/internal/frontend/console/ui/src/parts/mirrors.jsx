// What the cluster, or one of its streams, is to another cluster. The node judges the mirrors.
import { call } from '../api.js'
import { clock, counted, moment } from '../format.js'
import { usePoll } from '../poll.js'
import { printable } from '../printable.js'
import { href } from '../route.js'
import { Findings } from './findings.jsx'
import { Badge } from './page.jsx'

const troubles = {
  'mirror-stopped': ['problem', 'The mirror process has stopped'],
  'mirror-behind': ['warning', 'The mirror is behind'],
  'mirror-copying': ['warning', 'The first copy is not complete'],
}

// timeOfDay has the date only if that is not today's.
const timeOfDay = (time) => moment(time).replace(clock(Date.now()).slice(0, 11), '')
const places = (all = []) => printable(all.slice(0, 2).join(', ') + (all.length > 2 ? ' and more' : ''))

// Role is the part of the header that marks a standby, other mirrors, and read-only streams.
export function Role({ mirrors: m, mirrorTrouble }) {
  if (!m) return null
  const [level = 'note', trouble] = troubles[mirrorTrouble] ?? []
  return (
    <div class={`role ${level}`} role="group" aria-label="Role of the cluster">
      {m.streams > 0 && (
        <span>
          <strong>{m.standby ? 'Standby' : 'Mirror'}</strong> of {places(m.sources)}: {counted(m.streams, 'stream')}
          {m.complete_up_to && `, complete up to ${timeOfDay(m.complete_up_to)}`}
        </span>
      )}
      {trouble && <a href={href('overview')}>{trouble}</a>}
      {m.read_only > 0 && <span><strong>Read-only:</strong> {counted(m.read_only, 'stream')}, moving to {places(m.moves_to)}</span>}
    </div>
  )
}

export const RoleBadge = ({ mirror, readOnly }) => (mirror || readOnly) && <> <Badge level="note">{readOnly ? 'read-only' : mirror.standby ? 'standby' : 'mirror'}</Badge></>

// roleFacts returns entries for Facts.
export const roleFacts = ({ mirror: m, readOnly }) => [
  m && [m.standby ? 'Standby of' : 'Mirror of', printable(m.source)],
  m?.completeTime && ['Complete up to', timeOfDay(m.completeTime)],
  readOnly && ['Moves to', printable(readOnly.movesTo)],
]

// RoleFindings shows what the node has found about the role of one stream.
export function RoleFindings({ name }) {
  const got = usePoll((signal) => call('Examine', { kind: 'stream', target: name }, signal), name, 5000)
  return <Findings here all={got.data?.report.findings.filter((f) => f.kind in troubles || f.kind === 'stream-read-only') ?? []} />
}
