import { useContext, useEffect, useRef, useState } from 'preact/hooks'
import { call } from '../api.js'
import { count, counted, sum } from '../format.js'
import { useAction } from '../poll.js'
import { Session } from '../session.js'
import { Command } from './command.jsx'
import { Failure, Field, commaHint, submit } from './page.jsx'
import { Table, numbers } from './table.jsx'

const step = 200 // dead letters in one call, so that each call ends in time

const columns = [
  numbers('Waiting', (l) => l.count, count),
  { title: 'Subject', class: 'cut', cell: (l) => <code>{l.subject}</code> },
  { title: 'Reason', class: 'grow', cell: (l) => l.reason || 'no reason given' },
]

// Redrive publishes dead letters again, but only after the user has seen how many there are. It publishes no more than that.
export function Redrive({ queue }) {
  const { writable } = useContext(Session)
  const [form, setForm] = useState({ reason: '', subject: '', count: '' })
  const [published, setPublished] = useState() // so far; undefined before the user has confirmed
  const action = useAction()
  const outcome = useRef()
  const left = useRef(false) // the user has left the page
  useEffect(() => () => (left.current = true), [])
  const field = (name) => ({
    value: form[name],
    readOnly: action.busy,
    onValue: (value) => {
      setForm((f) => ({ ...f, [name]: value }))
      setPublished()
      action.clear()
    },
  })
  const request = { consumer: queue, reason: form.reason, subject: form.subject.trim() }
  const preview = () => action.run(async () => {
    setPublished()
    const { letters } = await call('RedriveConsumer', { ...request, validateOnly: true })
    return { letters, wanted: Math.min(sum(letters, (l) => l.count), Number(form.count) || Infinity) }
  })
  const redrive = (wanted) => action.run(async () => {
    outcome.current.focus() // the button that has the focus goes away
    setPublished(0)
    for (let done = 0; done < wanted && !left.current;) {
      const got = await call('RedriveConsumer', { ...request, count: Math.min(wanted - done, step) })
      if (!got.published) break // somebody else has published the others, or retention has deleted them
      setPublished((done += got.published))
    }
  })
  const { letters, wanted } = action.result ?? {}
  const wrongSubject = action.error?.field === 'subject'
  return (
    <div class="card">
      <p class="muted">A redrive publishes each dead letter once more, under the subject that it had. The letter stays in the list above, but the preview does not count it any more.</p>
      <form class="fields" onSubmit={submit(preview)}>
        <Field label="Reason contains" placeholder="any" {...field('reason')} />
        <Field label="Subject" placeholder="any; may have * and >" hint={commaHint(form.subject)} error={wrongSubject && action.error.message} {...field('subject')} />
        <Field label="At most" placeholder="all" inputMode="numeric" pattern="[1-9][0-9]{0,14}" {...field('count')} />
        <button>Preview the redrive</button>
      </form>
      <div role="status" ref={outcome} tabIndex={-1}>
        {wanted === 0 && <p class="notice note">There are no dead letters to publish again.</p>}
        {wanted > 0 && <p class="notice warning">Nothing has changed yet. The redrive would publish {counted(wanted, 'dead letter')} again.</p>}
        {published !== undefined && (
          <p class={`notice ${action.busy || action.error ? 'warning' : 'good'}`}>
            Published {counted(published, 'dead letter')} again{action.busy ? ' so far…' : action.error ? ', and maybe more, before this error. It is safe to repeat the redrive.' : '.'}
          </p>
        )}
      </div>
      <Failure error={!wrongSubject && action.error} />
      {wanted > 0 && <Table label="Waiting dead letters" columns={columns} rows={letters} id={(l) => `${l.subject} ${l.reason}`} />}
      {wanted > 0 && (writable
        ? <p><button class="primary" onClick={() => redrive(wanted)}>Publish {counted(wanted, 'dead letter')} again</button></p>
        : <p class="muted">This console is read-only. To publish them again, run this command:</p>)}
      <Command verb="consumer redrive" args={[queue]} flags={[['reason', request.reason], ['subject', request.subject], ['count', form.count]]} />
    </div>
  )
}
