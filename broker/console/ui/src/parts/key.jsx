import { useContext, useState } from 'preact/hooks'
import { call } from '../api.js'
import { brief, fromBase64 } from '../bytes.js'
import { clock, size } from '../format.js'
import { usePoll } from '../poll.js'
import { Session } from '../session.js'
import { keyCommand } from '../shell.js'
import { Command } from './command.jsx'
import { Badge, Dialog, Facts, Loaded } from './page.jsx'
import { Preview, Value, wholeRecord } from './record.jsx'
import { Table } from './table.jsx'

export const valueCell = (entry) => (entry.deleted ? <Badge>deleted</Badge> : <Preview {...entry} />)

// KeyDialog shows the current value and the history of the key of a record. If the record has only the beginning of the key, cut is true.
export function KeyDialog({ record, cut, onClose }) {
  const { server } = useContext(Session)
  const { stream } = record
  const got = usePoll(async (signal) => {
    const { key } = cut ? await wholeRecord(record, signal) : record
    const [{ entry }, history] = await Promise.all(['GetValue', 'GetHistory'].map((name) => call(name, { stream, key }, signal)))
    return { key, entry, history: history.reverse() }
  }, 'key', 0)
  const [chosen, setChosen] = useState() // an entry of the history
  const older = usePoll((signal) => chosen && wholeRecord({ ...record, offset: chosen.revision }, signal), chosen?.revision, 0)
  const columns = [
    { title: 'Revision', class: 'number', cell: (e) => (e.deleted ? e.revision : <button class="link" onClick={() => setChosen(e)}>{e.revision}</button>) },
    { title: 'Changed', class: 'minor', cell: (e) => clock(e.time) },
    { title: 'Value', class: 'grow', cell: valueCell },
    { title: 'Size', class: 'number minor', cell: (e) => size(e.valueBytes) },
  ]
  const value = (base64, revision) => <Value key={revision} base64={base64} file={`${stream}-${record.partition}-${revision}`} />
  return (
    <Dialog title={`A key of ${stream}`} onClose={onClose}>
      <Loaded from={got}>
        {({ key, entry, history }) => {
          const shown = chosen ?? entry
          const isOlder = shown?.revision !== entry?.revision
          const line = keyCommand(server, 'kv history', stream, fromBase64(key))
          return (
            <>
              {!entry && <p class="notice note">The key has no value: it was deleted, or its value has expired.</p>}
              {isOlder ? <Loaded from={older}>{(r) => value(r.value, r.offset)}</Loaded> : entry && value(entry.value, entry.revision)}
              <Facts of={[
                ['Key', <code>{brief(key)}</code>],
                shown && ['Revision', <span role="status">{shown.revision} {isOlder && <Badge level="warning">not the current value</Badge>}</span>],
                shown && ['Changed', clock(shown.time)],
              ]} />
              <h3>History</h3>
              <Table label="History" columns={columns} rows={history} id={(e) => e.revision} empty="The bucket has no values of this key." />
              {line && <Command line={line} />}
            </>
          )
        }}
      </Loaded>
    </Dialog>
  )
}
