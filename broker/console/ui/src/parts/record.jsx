import { useMemo, useState } from 'preact/hooks'
import { call } from '../api.js'
import { asHex, asJSON, asText, brief, fromBase64 } from '../bytes.js'
import { clock, size } from '../format.js'
import { usePoll } from '../poll.js'
import { Dialog, Facts, Loaded } from './page.jsx'

const mostShown = 128 << 10 // bytes of a value in hex; a browser needs seconds for more
const lead = 12 // characters before a text that a search has found, so that a narrow column shows it

// wholeRecord reads all of a record that a search has found. It names the subject, as the user may have the right to read only that.
export async function wholeRecord({ stream, partition, offset, subject }, signal) {
  const { hits } = await call('Search', { stream, filter: subject, at: { [partition]: Number(offset) }, limit: 1, whole: true }, signal)
  if (hits[0]?.record.offset !== offset) throw new Error('the stream does not have this record any more')
  return hits[0].record
}

export function RecordDialog({ record: found, onClose }) {
  const whole = usePoll((signal) => wholeRecord(found, signal), 'record', 0)
  return (
    <Dialog title={`${found.stream}, partition ${found.partition}, offset ${found.offset}`} onClose={onClose}>
      <Loaded from={whole}>
        {(record) => (
          <>
            <Value base64={record.value} file={`${record.stream}-${record.partition}-${record.offset}`} />
            <Facts of={[
              ['Subject', <code>{record.subject}</code>],
              record.key && ['Key', <code>{brief(record.key)}</code>],
              record.headers.length > 0 && ['Headers', record.headers.map((h) => <code class="line">{h.name}: {brief(h.value)}</code>)],
              ['Stored', clock(record.storedTime)],
              ['Published', clock(record.time)],
            ]} />
          </>
        )}
      </Loaded>
    </Dialog>
  )
}

// Value shows bytes as text, JSON or hex, and saves them under the name file.
export function Value({ base64, file }) {
  const value = useMemo(() => fromBase64(base64), [base64])
  const views = useMemo(() => ({
    Text: new TextDecoder().decode(value),
    JSON: asJSON(value),
    Hex: asHex(value.subarray(0, mostShown), matchMedia('(max-width: 700px)').matches ? 8 : 16),
  }), [value])
  const [view, setView] = useState(() => (views.JSON !== null ? 'JSON' : asText(value) !== null ? 'Text' : 'Hex'))
  const save = () => {
    const link = document.createElement('a')
    link.href = URL.createObjectURL(new Blob([value], { type: 'application/octet-stream' }))
    link.download = `${file}.bin`
    link.click()
    URL.revokeObjectURL(link.href)
  }
  return (
    <>
      <div class="heading">
        <div class="switch" role="group" aria-label="Show the value as">
          {Object.keys(views).map((name) => <button aria-pressed={name === view} disabled={views[name] === null} onClick={() => setView(name)}>{name}</button>)}
          <span class="muted">{size(value.length)}</span>
        </div>
        <button onClick={save}>Save the value</button>
      </div>
      <pre class={`value ${view.toLowerCase()}`} role="group" aria-label="Value" tabIndex={0}>{views[view]}</pre>
      {view === 'Hex' && value.length > mostShown && <p class="muted">These are the first {size(mostShown)}. Save the value to see all of it.</p>}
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
