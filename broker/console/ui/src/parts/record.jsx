import { useMemo, useState } from 'preact/hooks'
import { call } from '../api.js'
import { asHex, asJSON, asText, brief, fromBase64 } from '../bytes.js'
import { clock, size } from '../format.js'
import { usePoll } from '../poll.js'
import { Dialog, Facts, Loaded } from './page.jsx'

const mostShown = 128 << 10 // bytes of a value in hex; a browser needs seconds for more

// RecordDialog reads all of a record that a search has found. It names the subject, as the user may have the right to read only that.
export function RecordDialog({ record: { stream, partition, offset, subject }, onClose }) {
  const whole = usePoll(async (signal) => {
    const { hits } = await call('Search', { stream, filter: subject, at: { [partition]: Number(offset) }, limit: 1, whole: true }, signal)
    if (hits[0]?.record.offset !== offset) throw new Error('the stream does not have this record any more')
    return hits[0].record
  }, 'record', 0)
  return (
    <Dialog title={`${stream}, partition ${partition}, offset ${offset}`} onClose={onClose}>
      <Loaded from={whole}>{(record) => <Record record={record} />}</Loaded>
    </Dialog>
  )
}

function Record({ record }) {
  const value = useMemo(() => fromBase64(record.value), [record])
  const views = useMemo(() => ({ Text: new TextDecoder().decode(value), JSON: asJSON(value), Hex: asHex(value.subarray(0, mostShown)) }), [value])
  const [view, setView] = useState(() => (views.JSON !== null ? 'JSON' : asText(value) !== null ? 'Text' : 'Hex'))
  const save = () => {
    const link = document.createElement('a')
    link.href = URL.createObjectURL(new Blob([value], { type: 'application/octet-stream' }))
    link.download = `${record.stream}-${record.partition}-${record.offset}.bin`
    link.click()
    URL.revokeObjectURL(link.href)
  }
  return (
    <>
      <Facts of={[
        ['Subject', <code>{record.subject}</code>],
        record.key && ['Key', <code>{brief(record.key)}</code>],
        record.headers.length > 0 && ['Headers', record.headers.map((h) => <code class="line">{h.name}: {brief(h.value)}</code>)],
        ['Stored', clock(record.storedTime)],
        ['Published', clock(record.time)],
        ['Value', size(value.length)],
      ]} />
      <div class="heading">
        <div class="switch" role="group" aria-label="Show the value as">
          {Object.keys(views).map((name) => <button aria-pressed={name === view} disabled={views[name] === null} onClick={() => setView(name)}>{name}</button>)}
        </div>
        <button onClick={save}>Save the value</button>
      </div>
      <pre class={`value ${view.toLowerCase()}`} role="group" aria-label="Value" tabIndex={0}>{views[view]}</pre>
      {view === 'Hex' && value.length > mostShown && <p class="muted">These are the first {size(mostShown)}. Save the value to see all of it.</p>}
    </>
  )
}
