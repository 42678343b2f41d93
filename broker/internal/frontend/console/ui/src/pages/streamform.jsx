// The form that creates or changes a stream. The node parses its texts, and says what a change deletes (streamform.go, streams.go).
import { useContext, useEffect, useRef, useState } from 'preact/hooks'
import { call, newID } from '../api.js'
import { Command } from '../parts/command.jsx'
import { Failure, Field, Loaded, Page, submit } from '../parts/page.jsx'
import { useAction, usePoll } from '../poll.js'
import { go, href } from '../route.js'
import { Session } from '../session.js'
import { streamCommand } from '../shell.js'

const blank = { subjects: '', partitions: '', replicas: '', maxAge: '', maxBytes: '', maxRecords: '', maxRecordBytes: '', keepLatest: '' }

export const NewStream = ({ params }) => <Page title="New stream"><Form saved={blank} bucket={params.kind === 'store'} /></Page>

export function EditStream({ params: { name = '' } }) {
  const got = usePoll((signal) => call('StreamForm', { name }, signal), name, 0)
  return (
    <Page kind="Edit stream" title={name} actions={<a class="button" href={href('stream', { name })}>Show the stream</a>}>
      <Loaded from={got}>{({ settings, ...form }) => <Form {...form} stream={name} saved={settings} reload={got.refresh} />}</Loaded>
    </Page>
  )
}

// problemsOf returns the messages of an error by the field that they concern. changed are the fields that the request has.
function problemsOf(error, changed, creating) {
  if (!error || error.fields) return error?.fields ?? {}
  const field = { 'stream.name': 'name', 'stream.subjects': 'subjects', 'stream.retention.max_age': 'maxAge' }[error.field] ?? {
    STREAM_EXISTS: 'name',
    SUBJECT_OVERLAP: 'subjects',
    UNSUPPORTED: creating ? changed.includes('replicas') && 'replicas' : changed.length === 1 && changed[0],
  }[error.reason]
  return field && (creating || field !== 'name') ? { [field]: error.message } : {}
}

// Form changes the stream with this name and etag, which has the settings in saved. Without a name it creates one. bucket says whether
// it is a KV bucket at first, and captured has its subjects.
function Form({ stream, etag, saved, bucket, captured, reload }) {
  const { server, writable } = useContext(Session)
  const creating = stream === undefined
  const [newName, setName] = useState('')
  const [typed, setTyped] = useState(creating && bucket ? { keepLatest: '1' } : {})
  const [kind, setKind] = useState(bucket ? 'store' : saved.keepLatest ? 'compacted' : 'log')
  // The plan is a request that the node has checked. After a failure the change may be made, so the next try has the same requestId.
  const [plan, setPlan] = useState()
  const action = useAction()
  const box = useRef()
  const outcome = useRef()
  const name = stream ?? newName.trim()
  const changes = Object.fromEntries(Object.entries(typed).filter(([field, text]) => text.trim() !== saved[field]))
  const changed = Object.keys(changes)
  const method = creating ? 'CreateStream' : 'UpdateStream'
  const forget = () => {
    setPlan()
    action.clear()
  }
  useEffect(forget, [etag])

  const check = async () => {
    const { request, fields } = await call('ParseStream', { name, etag, settings: changes, bucket: kind === 'store', captured })
    if (fields) throw Object.assign(new Error('some fields are wrong'), { fields })
    const { warning } = await call(method, { ...request, validateOnly: true })
    const checked = { request: { ...request, requestId: newID() }, warning }
    setPlan(checked)
    return checked
  }
  const save = (confirmed) => action.run(async () => {
    const { request, warning } = (writable && plan) || (await check())
    if (!writable || (warning && !confirmed)) return outcome.current?.focus()
    await call(method, request)
    if (box.current) go('stream', { name })
  })

  const problems = problemsOf(action.error, changed, creating)
  useEffect(() => box.current.querySelector('[aria-invalid]')?.focus(), [action.error])
  const type = (field, text) => {
    setTyped((t) => ({ ...t, [field]: text }))
    forget()
  }
  const field = (key, hint, unset = 'no limit') => ({
    value: typed[key] ?? saved[key],
    onValue: (text) => type(key, text),
    readOnly: action.busy,
    error: problems[key],
    hint: !creating && key in changes ? `${hint} Currently: ${saved[key] || unset}.` : hint,
  })
  const compacted = kind !== 'log'
  const choose = (chosen) => {
    setKind(chosen)
    type('keepLatest', chosen === 'log' ? '' : '1')
  }
  const outdated = action.error?.reason === 'ETAG_MISMATCH'
  return (
    <>
      {!writable && <p class="notice note">This console is read-only, so the form only checks the settings and writes the command for you. The setting <code>console.mode: write</code> lets it save them.</p>}
      <form class="card" ref={box} onSubmit={submit(() => save(false))}>
        <div class="settings">
          {creating && <Field label="Name" placeholder="orders" required value={newName} readOnly={action.busy} error={problems.name} onValue={(text) => { setName(text); forget() }} />}
          <Field as="select" label="Kind" hint="It cannot change later." disabled={!creating || action.busy} value={kind} onValue={choose}>
            <option value="log">a log of all records</option>
            <option value="store">a KV bucket</option>
            <option value="compacted">a compacted log</option>
          </Field>
          {compacted && <Field label="Values of each key" required {...field('keepLatest', 'The stream keeps the newest ones, at most 64.')} />}
          <Field label="Subjects" wide placeholder={creating ? `${name || 'NAME'} ${name || 'NAME'}.>` : ''} {...field('subjects', `Filters with blanks between them. They may have * and >.${kind === 'store' ? ' A bucket needs its own name among them.' : ''}`)} />
          <Field label="Partitions" placeholder={creating ? '1' : ''} {...field('partitions', compacted ? 'Their number cannot change later.' : 'Their number can only grow.')} />
          <Field label="Replicas" placeholder={creating ? '3, or all nodes if fewer' : ''} {...field('replicas', 'The number of nodes that store each partition.')} />
          <Field label="Largest record" placeholder="1MiB" {...field('maxRecordBytes', 'That clients may publish, at most 16MiB.', '1MiB')} />
        </div>
        <h2 class="group">Retention</h2>
        <div class="settings">
          <Field label="Maximum age" placeholder="no limit" {...field('maxAge', 'Such as 36h, 7d or 2w.')} />
          <Field label="Maximum size" placeholder="no limit" {...field('maxBytes', 'Of each partition, such as 500MB or 10GiB.')} />
          <Field label="Maximum records" placeholder="no limit" {...field('maxRecords', 'Of each partition.')} />
        </div>
        <p><button class="primary" disabled={!creating && !changed.length}>{action.busy ? 'Working…' : !writable ? 'Check' : creating ? 'Create' : 'Save'}</button></p>
      </form>
      <div role="status" ref={outcome} tabIndex={-1}>
        {plan?.warning && !outdated && <p class="notice warning lines">{`Nothing has changed yet.\n${plan.warning[0].toUpperCase()}${plan.warning.slice(1)}`}</p>}
        {plan && !writable && <p class="notice good">The node accepts these settings. To save them, run the command below.</p>}
      </div>
      {plan?.warning && writable && !outdated && <p><button class="primary" onClick={() => save(true)}>Change {name} anyway</button></p>}
      {outdated
        ? <p class="notice problem" role="alert">Somebody has changed the stream since you opened this form, so nothing was saved. <button class="link" onClick={() => { reload(); outcome.current.focus() }}>Load its settings, and keep my changes</button></p>
        : <Failure error={!Object.keys(problems).length && action.error} />}
      {creating || changed.length
        ? <Command line={streamCommand(server, name || 'NAME', changes, captured)} />
        : <Command verb="stream show" args={[name]} />}
    </>
  )
}
