import { useContext, useEffect, useRef, useState } from 'preact/hooks'
import { call } from '../api.js'
import { count, counted, sum } from '../format.js'
import { useAction } from '../poll.js'
import { Session } from '../session.js'
import { Command } from './command.jsx'
import { Failure, Field, commaHint, submit } from './page.jsx'
import { Table, numbers } from './table.jsx'

const step = 200 // jobs in one call, so that each call ends in time

const columns = [
  numbers('Waiting', (l) => l.count, count),
  { title: 'Kind', class: 'minor', cell: (l) => (l.failedJobs ? 'failed job' : l.onlyLetter ? 'letter without a record' : 'dead letter') },
  { title: 'Subject', class: 'cut', cell: (l) => <code>{l.subject}</code> },
  { title: 'Reason', class: 'grow', cell: (l) => l.reason || 'no reason given' },
]

const groupOf = (l) => JSON.stringify([l.subject, l.reason, l.failedJobs, l.onlyLetter])

// whatThereIs sums up the pages of a preview.
async function whatThereIs(request) {
  const groups = new Map()
  const others = new Set()
  let page = {}
  do {
    page = await call('RedriveConsumer', { ...request, validateOnly: true, pageToken: page.nextPageToken })
    for (const l of page.letters) groups.set(groupOf(l), { ...l, count: Number(l.count) + (groups.get(groupOf(l))?.count ?? 0) })
    for (const name of page.otherConsumers) others.add(name)
  } while (page.nextPageToken)
  return { letters: [...groups.values()], others: [...others], reopens: page.reopens }
}

// Redrive runs failed jobs and dead letters again, but only after the user has seen how many there are. It redrives no more than that.
export function Redrive({ queue, onRedriven }) {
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
    const { letters, others, reopens } = await whatThereIs(request)
    const orphans = sum(letters, (l) => (l.onlyLetter ? l.count : 0))
    const possible = sum(letters, (l) => l.count) - (reopens ? orphans : 0)
    return { letters, others, reopens, orphans, wanted: Math.min(possible, Number(form.count) || Infinity) }
  })
  const redrive = (wanted) => action.run(async () => {
    outcome.current.focus() // the button that has the focus goes away
    setPublished(0)
    for (let done = 0, pageToken; done < wanted && !left.current;) {
      const got = await call('RedriveConsumer', { ...request, count: Math.min(wanted - done, step), pageToken })
      setPublished((done += got.published))
      pageToken = got.nextPageToken
      if (!pageToken) break // somebody else has redriven the others, or retention has deleted them
    }
  })
  const { letters, others, reopens, orphans, wanted } = action.result ?? {}
  const wrongSubject = action.error?.field === 'subject'
  return (
    <div class="card">
      <p class="muted">A redrive gives failed jobs and dead letters to this queue again. A letter stays in its stream, but the preview does not count it any more.</p>
      <form class="fields" onSubmit={submit(preview)}>
        <Field label="Reason contains" placeholder="any" {...field('reason')} />
        <Field label="Subject" placeholder="any; may have * and >" hint={commaHint(form.subject)} error={wrongSubject && action.error.message} {...field('subject')} />
        <Field label="At most" placeholder="all" inputMode="numeric" pattern="[1-9][0-9]{0,14}" {...field('count')} />
        <button>Preview the redrive</button>
      </form>
      <div role="status" ref={outcome} tabIndex={-1}>
        {wanted === 0 && <p class="notice note">There are no jobs to redrive.</p>}
        {orphans > 0 && (
          <p class="notice warning">
            {reopens ? `Only the command with --republish redrives ${counted(orphans, 'dead letter')} without a record. It publishes such letters` : 'This cluster publishes the letters'} again, so
            every consumer of their subjects gets them{others.length > 0 && `: ${others.join(', ')}`}.
          </p>
        )}
        {wanted > 0 && <p class="notice warning">Nothing has changed yet. The redrive would run {counted(wanted, 'job')} again.</p>}
        {published !== undefined && (
          <p class={`notice ${action.busy || action.error ? 'warning' : 'good'}`}>
            Redrove {counted(published, 'job')}{action.busy ? ' so far…' : action.error ? ', and maybe more, before this error. It is safe to repeat the redrive.' : '.'}
          </p>
        )}
      </div>
      <Failure error={!wrongSubject && action.error} />
      {letters?.length > 0 && <Table label="Waiting jobs" columns={columns} rows={letters} id={groupOf} />}
      {wanted > 0 && (writable
        ? <p><button class="primary" onClick={() => redrive(wanted).then(onRedriven)}>Redrive {counted(wanted, 'job')}</button></p>
        : <p class="muted">This console is read-only. To redrive them, run this command:</p>)}
      <Command verb="consumer redrive" args={[queue]} flags={[['reason', request.reason], ['subject', request.subject], ['count', form.count]]} />
    </div>
  )
}
