import { useContext, useState } from 'preact/hooks'
import { fromBase64 } from '../bytes.js'
import { clock } from '../format.js'
import { href } from '../route.js'
import { Session } from '../session.js'
import { lettersCommand } from '../shell.js'
import { Command } from './command.jsx'
import { Hits, useHits } from './hits.jsx'
import { Loaded, Section } from './page.jsx'
import { Preview, RecordDialog } from './record.jsx'

// said returns one of the headers that a queue gives a dead letter.
const said = ({ record }, name) => new TextDecoder().decode(fromBase64(record.headers.findLast((h) => h.name === `Tidewire-${name}`)?.value ?? ''))
const reason = (hit) => said(hit, 'Reason') || 'no reason given'

function origin(hit) {
  const [stream, partition, offset, subject] = ['Stream', 'Partition', 'Offset', 'Subject'].map((name) => said(hit, name))
  return <a href={href('records', { stream, partition, from: 'offset', offset, subject })}>{stream}/{partition} at {offset}</a>
}

// DeadLetters shows the dead letters of a queue, which have this subject.
export function DeadLetters({ queue, subject }) {
  const { server } = useContext(Session)
  const [open, setOpen] = useState()
  const found = useHits('ListDeadLetters', () => ({ request: { queue, subject } }))
  const columns = [
    { title: 'Letter', class: 'number', cell: ({ record }) => <button class="link" onClick={() => setOpen(record)}>{record.partition}/{record.offset}</button> },
    { title: 'Dead-lettered', class: 'minor', cell: ({ record }) => clock(record.storedTime).slice(0, 19) },
    { title: 'Reason', class: 'minor cut', cell: reason },
    { title: 'Deliveries', class: 'number', cell: (hit) => said(hit, 'Deliveries') },
    { title: 'Subject', class: 'minor cut', cell: (hit) => <code>{said(hit, 'Subject')}</code> },
    { title: 'Origin', class: 'minor cut', cell: origin },
    { title: 'Value', class: 'grow', cell: (hit) => <Preview {...hit} value={hit.record.value} above={reason(hit)} /> },
  ]
  return (
    <Section title="Dead letters">
      <Loaded from={found}>
        {() => (
          <Hits found={found} label="Dead letters" noun="dead letter" order="the newest first" columns={columns}>
            <button onClick={found.refresh}>Look again</button>
          </Hits>
        )}
      </Loaded>
      <Command line={lettersCommand(server, queue, subject)} />
      {open && <RecordDialog record={open} onClose={() => setOpen()} />}
    </Section>
  )
}
