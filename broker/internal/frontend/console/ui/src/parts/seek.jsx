import { useContext, useEffect, useRef, useState } from 'preact/hooks'
import { call } from '../api.js'
import { atMost, count, counted, sum } from '../format.js'
import { useAction } from '../poll.js'
import { Session } from '../session.js'
import { seekCommand } from '../shell.js'
import { Command } from './command.jsx'
import { Failure, Field, submit, timeRange } from './page.jsx'
import { Table, counts, numbers } from './table.jsx'

const columns = [
  { title: 'Partition', cell: (s) => `${s.stream}/${s.partition}` },
  numbers('From', (s) => s.from, count),
  numbers('To', (s) => s.to, count),
  counts('Repeated', (s) => s.repeated, (s) => s.atMost && s.repeated > 0),
  counts('Skipped', (s) => s.skipped, (s) => s.atMost && s.skipped > 0),
]

const some = (names) => names.slice(0, 5).join(', ') + (names.length > 5 ? ` and ${count(names.length - 5)} more` : '')

// Seek moves a consumer, but only after the user has seen what that repeats and skips.
export function Seek({ consumer, onMoved }) {
  const { server, writable } = useContext(Session)
  const [form, setForm] = useState({ to: 'first', place: '', offset: '', time: '' })
  const action = useAction()
  const outcome = useRef()
  const field = (name) => ({
    value: form[name],
    onValue: (value) => {
      setForm((f) => ({ ...f, [name]: value }))
      action.clear()
    },
  })
  const request = requestOf(consumer.name, form)
  const seek = (r, validateOnly) => action.run(async () => {
    const { seeks, unanswered } = await call('SeekConsumer', { ...r, validateOnly, partialPreview: true })
    if (!validateOnly) onMoved()
    const silent = unanswered.flatMap((u) => u.partitions.map((p) => `${u.stream}/${p}`))
    return { request: r, seeks, silent, moved: !validateOnly }
  })
  // The form may have changed while the node answered.
  const result = JSON.stringify(action.result?.request) === JSON.stringify(request) && action.result
  useEffect(() => void (result?.moved && outcome.current.focus()), [result]) // the button that had the focus is gone
  const total = (name, format) => atMost(result.seeks.some((s) => s.atMost && s[name] > 0), format(sum(result.seeks, (s) => s[name])))
  // The chosen partition stays in the list while its leader does not answer.
  const places = new Set([...consumer.partitionStates.map((p) => `${p.stream}/${p.partition}`), form.place].filter(Boolean))
  return (
    <div class="card">
      <form class="fields" onSubmit={submit(() => seek(request, true))}>
        <Field as="select" label="Continue at" {...field('to')}>
          <option value="first">the oldest record</option>
          <option value="next">the next new record</option>
          <option value="time">a time</option>
          <option value="offset">an offset</option>
        </Field>
        {form.to === 'time' && <Field label="Time" type="datetime-local" step="1" required {...timeRange} {...field('time')} />}
        {form.to === 'offset' && <Field label="Offset" inputMode="numeric" pattern="[0-9]{1,18}" required {...field('offset')} />}
        <Field as="select" label="In" {...field('place')}>
          <option value="">all partitions</option>
          {[...places].map((place) => <option key={place} value={place}>{place}</option>)}
        </Field>
        <button>Preview</button>
      </form>
      <Failure error={action.error} />
      <div role="status" ref={outcome} tabIndex={-1}>
        {result && (
          <p class={`notice ${result.moved ? 'good' : 'warning'}`}>
            {result.moved ? 'The consumer has moved. It repeats' : 'Nothing has changed yet. The consumer would repeat'}
            {` ${total('repeated', (n) => counted(n, 'record'))} and ${result.moved ? 'skips' : 'skip'} ${total('skipped', count)}.`}
            {result.silent.length > 0 && ` The numbers lack the partitions that do not answer, which follow the seek when they return: ${some(result.silent)}.`}
          </p>
        )}
      </div>
      {result && <Table label="Moves" columns={columns} rows={result.seeks} id={(s) => `${s.stream}/${s.partition}`} />}
      {result && !result.moved && (writable
        ? <p><button class="primary" onClick={() => seek(result.request, false)}>Move {consumer.name}</button></p>
        : <p class="muted">This console is read-only. To move the consumer, run this command:</p>)}
      {request && <Command line={seekCommand(server, request)} />}
    </div>
  )
}

// requestOf returns the SeekConsumerRequest for the form, or null if a field is missing.
function requestOf(consumer, { to, place, offset, time }) {
  const [, stream, partition] = /^(.*)\/(\d+)$/.exec(place) ?? []
  const value = { first: true, next: true, offset: /^\d+$/.test(offset) && offset, time: Date.parse(time) >= 0 && new Date(time).toISOString() }[to]
  return value ? { consumer, [to]: value, stream, partition } : null
}
