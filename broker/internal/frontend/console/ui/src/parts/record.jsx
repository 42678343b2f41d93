import { useMemo, useState } from 'preact/hooks'
import { call } from '../api.js'
import { asHex, asJSON, asText, brief, fromBase64 } from '../bytes.js'
import { moment, size } from '../format.js'
import { useAction, usePoll } from '../poll.js'
import { Dialog, Facts, Failure, Loaded } from './page.jsx'

const mostShown = 128 << 10 // bytes of a value in hex; a browser needs seconds for more
const lead = 12 // characters before a text that a search has found, so that a narrow column shows it

// wholeRecord reads a record that a search has found, with up to 1 MiB of its value from valueStart on. It names the subject, as the user
// may have the right to read only that.
export async function wholeRecord({ stream, partition, offset, subject }, signal, valueStart = 0) {
  const { hits } = await call('Search', { stream, filter: subject, at: { [partition]: Number(offset) }, limit: 1, whole: true, valueStart }, signal)
  if (hits[0]?.record.offset !== offset) throw new Error('the stream does not have this record any more')
  return { ...hits[0].record, valueBytes: hits[0].valueBytes }
}

export function RecordDialog({ record: found, onClose }) {
  const whole = usePoll((signal) => wholeRecord(found, signal), 'record', 0)
  return (
    <Dialog title={`${found.stream}, partition ${found.partition}, offset ${found.offset}`} onClose={onClose}>
      <Loaded from={whole}>
        {(record) => (
          <>
            <Value record={record} />
            <Facts of={[
              ['Subject', <code>{record.subject}</code>],
              record.key && ['Key', <code>{brief(record.key)}</code>],
              record.headers.length > 0 && ['Headers', record.headers.map((h) => <code class="line">{h.name}: {brief(h.value)}</code>)],
              ['Stored', moment(record.storedTime, 0, 23)],
              ['Published', moment(record.time, 0, 23)],
            ]} />
          </>
        )}
      </Loaded>
    </Dialog>
  )
}

// Value shows the value of a result of wholeRecord as text, JSON or hex. To save a large value, it reads the rest.
export function Value({ record }) {
  const value = useMemo(() => fromBase64(record.value), [record.value])
  const cut = value.length < record.valueBytes
  const views = useMemo(() => ({
    Text: new TextDecoder().decode(cut ? value.subarray(0, mostShown) : value, { stream: cut }),
    JSON: cut ? null : asJSON(value),
    Hex: asHex(value.subarray(0, mostShown), matchMedia('(max-width: 700px)').matches ? 8 : 16),
  }), [value])
  const [view, setView] = useState(() => (views.JSON !== null ? 'JSON' : asText(value, cut) !== null ? 'Text' : 'Hex'))
  const saving = useAction()
  const save = () => saving.run(async () => {
    const pieces = [value]
    for (let at = value.length; at < record.valueBytes; at += pieces.at(-1).length) {
      const piece = await wholeRecord(record, undefined, at)
      if (piece.valueBytes !== record.valueBytes) throw new Error('the stream has another record at this offset now')
      pieces.push(fromBase64(piece.value))
    }
    const link = document.createElement('a')
    link.href = URL.createObjectURL(new Blob(pieces, { type: 'application/octet-stream' }))
    link.download = `${record.stream}-${record.partition}-${record.offset}.bin`
    link.click()
    URL.revokeObjectURL(link.href)
  })
  return (
    <>
      <div class="heading">
        <div class="switch" role="group" aria-label="Show the value as">
          {Object.keys(views).map((name) => <button aria-pressed={name === view} disabled={views[name] === null} onClick={() => setView(name)}>{name}</button>)}
          <span class="muted">{size(record.valueBytes)}</span>
        </div>
        <button onClick={save}>{saving.busy ? 'Saving…' : 'Save the value'}</button>
      </div>
      <Failure error={saving.error} />
      <pre class={`value ${view.toLowerCase()}`} role="group" aria-label="Value" tabIndex={0}>{views[view]}</pre>
      {(cut || (view === 'Hex' && value.length > mostShown)) && <p class="muted">These are the first {size(mostShown)}. Save the value to see all of it.</p>}
    </>
  )
}

// Preview shows the part of a value that a hit has, and marks the text that the user has looked for. On a phone, a line above it stands for
// a column that has no room.
export function Preview({ value, valueBytes, valueStart = 0, text, above }) {
  const bytes = fromBase64(value)
  const shown = (valueStart ? '…' : '') + brief(value, valueStart + bytes.length < valueBytes)
  const at = text && asText(bytes, true) !== null ? shown.indexOf(text) : -1
  if (at < 0) return <code data-above={above}>{shown}</code>
  const before = [...shown.slice(0, at)]
  return (
    <code data-above={above}>
      {before.length > lead + 1 ? `…${before.slice(-lead).join('')}` : before.join('')}<mark>{text}</mark>{shown.slice(at + text.length)}
    </code>
  )
}
