import { useContext, useState } from 'preact/hooks'
import { call } from '../api.js'
import { brief, fromBase64 } from '../bytes.js'
import { clock, moment, size } from '../format.js'
import { usePoll } from '../poll.js'
import { Session } from '../session.js'
import { keyCommand } from '../shell.js'
import { Command } from './command.jsx'
import { Badge, Dialog, Facts, Failure, Loaded } from './page.jsx'
import { Preview, Value, wholeRecord } from './record.jsx'
import { Table } from './table.jsx'

export const valueCell = (entry) => (entry.deleted ? <Badge>deleted</Badge> : <Preview {...entry} />)

// KeyDialog shows the current value and the history of the key of a record. If the record has only the beginning of the key, cut is true.
export function KeyDialog({ record, cut, onClose }) {
  const { server } = useContext(Session)
  const { stream } = record
  const got = usePoll(async (signal) => {
    const { key } = cut ? await wholeRecord(record, signal) : record
    const [{ entry, valueBytes }, history] = await Promise.all([
      call('GetValue', { stream, key }, signal),
      call('GetHistory', { stream, key }, signal).then((all) => ({ rows: all.reverse() }), (error) => ({ error })), // large values may be too many
    ])
    return { key, entry, valueBytes, history }
  }, 'key', 0)
  const [chosen, setChosen] = useState() // an entry of the history
  const older = usePoll((signal) => chosen && wholeRecord({ ...record, offset: chosen.revision }, signal), chosen?.revision, 0)
  const columns = [
    { title: 'Revision', class: 'number', cell: (e) => (e.deleted ? e.revision : <button class="link" onClick={() => setChosen(e)}>{e.revision}</button>) },
    { title: 'Changed', class: 'minor', cell: (e) => clock(e.time) },
    { title: 'Value', class: 'grow', cell: valueCell },
    { title: 'Size', class: 'number minor', cell: (e) => size(e.valueBytes) },
  ]
  const value = (found) => <Value key={found.offset} record={found} />
  return (
    <Dialog title={`A key of ${stream}`} onClose={onClose}>
      <Loaded from={got}>
        {({ key, entry, valueBytes, history }) => {
          const shown = chosen ?? entry
          const isOlder = shown?.revision !== entry?.revision
          const line = keyCommand(server, 'kv history', stream, fromBase64(key))
          return (
            <>
              {!entry && <p class="notice note">The key has no value: it was deleted, or its value has expired.</p>}
              {isOlder ? <Loaded from={older}>{value}</Loaded> : entry && value({ ...record, offset: entry.revision, value: entry.value, valueBytes })}
              <Facts of={[
                ['Key', <code>{brief(key)}</code>],
                shown && ['Revision', <span role="status">{shown.revision} {isOlder && <Badge level="warning">not the current value</Badge>}</span>],
                shown && ['Changed', moment(shown.time, 0, 23)],
              ]} />
              <h3>History</h3>
              {history.error
                ? <Failure error={history.error} />
                : <Table label="History" columns={columns} rows={history.rows} id={(e) => e.revision} empty="The bucket has no values of this key." />}
              {line && <Command line={line} />}
            </>
          )
        }}
      </Loaded>
    </Dialog>
  )
}
