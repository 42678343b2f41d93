import { useContext, useEffect, useRef, useState } from 'preact/hooks'
import { newID, upload } from '../api.js'
import { fromHex, fromText, toBase64 } from '../bytes.js'
import { size } from '../format.js'
import { Command } from '../parts/command.jsx'
import { Failure, Field, Page, commaHint, submit } from '../parts/page.jsx'
import { useAction } from '../poll.js'
import { href } from '../route.js'
import { Session } from '../session.js'
import { publishCommand } from '../shell.js'

// restMs is how long the form ignores the same submit after it has published. The node can be faster than a second tap or Enter.
const restMs = 1000

// messageOf reads the form. It returns the message, or an error that names its field. The message's value is bytes, or the chosen File.
function messageOf({ subject, key, headers, value, file, encoding }) {
  try {
    const named = headers.split('\n').filter(Boolean).map((line) => {
      const [, name, text] = /^([^=]+)=(.*)$/s.exec(line) ?? []
      if (!name) throw Object.assign(new Error(`the header "${line}" is not NAME=VALUE`), { field: 'headers' })
      return { name, value: text }
    })
    if (encoding === 'json') JSON.parse(value)
    const content = encoding === 'file' ? file : encoding === 'hex' ? fromHex(value) : fromText(value)
    return { message: { subject: subject.trim(), key, headers: named, value: content } }
  } catch (error) {
    const message = error instanceof SyntaxError ? `the value is not JSON: ${error.message}` : error.message
    return { error: { message, field: error.field ?? 'value' } }
  }
}

const encoded = (text) => toBase64(fromText(text))

export function Publish({ params }) {
  const { server, writable } = useContext(Session)
  const [form, setForm] = useState({ subject: params.subject ?? '', key: '', headers: '', value: '', encoding: 'text' })
  // After a failure the record may be stored. So the user's next try with the same form has the same id, and the node stores it once.
  const id = useRef()
  const action = useAction()
  const [resting, setResting] = useState(false)
  useEffect(() => {
    const timer = resting && setTimeout(setResting, restMs, false)
    return () => clearTimeout(timer)
  }, [resting])
  const change = (fields) => {
    id.current = undefined
    setResting(false)
    if (action.error) action.clear()
    setForm((f) => ({ ...f, ...fields }))
  }
  const { message, error } = messageOf(form)
  const failure = action.error ?? (!writable && error)
  const wrong = failure && (failure.reason === 'BAD_NAME' ? 'subject' : failure.field)
  const field = (name) => ({ value: form[name], error: wrong === name && failure.message, onValue: (value) => change({ [name]: value }) })
  // If the user chooses the same file again, the event is "cancel", and the input has the file's current state.
  const choose = ({ target: { files: [file] } }) => file !== form.file && change({ file })
  const publish = () => resting || action.run(async () => {
    if (error) throw error
    const headers = message.headers.map((h) => ({ name: h.name, value: encoded(h.value) }))
    id.current ??= newID()
    const value = form.file ?? new Blob([message.value])
    const ack = await upload({ subject: message.subject, key: encoded(message.key), headers, id: id.current }, value)
    id.current = undefined
    setResting(true)
    return { ...ack, subject: message.subject }
  })
  const ack = action.result
  return (
    <Page title="Publish">
      {!writable && <p class="notice note">This console is read-only, so the form only writes the command for you. The setting <code>console.mode: write</code> lets it publish.</p>}
      <form class="fields card" onSubmit={submit(publish)}>
        <Field label="Subject" placeholder="orders.new" required hint={commaHint(form.subject)} {...field('subject')} />
        <Field label="Key" placeholder="none" {...field('key')} />
        <Field as="select" label="Type of the value" value={form.encoding} onValue={(encoding) => change({ encoding, file: undefined })}>
          <option value="text">text</option>
          <option value="json">JSON</option>
          <option value="hex">bytes in hex</option>
          <option value="file">a file</option>
        </Field>
        {form.encoding === 'file'
          ? <Field label="File" type="file" required wide onInput={choose} onCancel={choose}
              hint={`${form.file ? `${size(form.file.size)}. ` : ''}The file becomes the value of one record, up to the stream's max_record_bytes.`} />
          : <Field as="textarea" label="Value" rows={7} wide {...field('value')} />}
        <Field as="textarea" label="Headers" rows={2} wide hint="One NAME=VALUE in each line." {...field('headers')} />
        <button class="primary" disabled={!writable} aria-disabled={resting || undefined}>{action.busy ? 'Publishing…' : 'Publish'}</button>
      </form>
      <Failure error={!['subject', 'value', 'headers'].includes(wrong) && failure} />
      <div role="status">
        {ack && (
          <p class="notice good">
            Stored in {ack.stream}, partition {ack.partition}, offset {ack.offset}; fsynced on {ack.quorum} of {ack.voters}.{' '}
            <a href={href('records', { stream: ack.stream, partition: ack.partition, from: 'offset', offset: ack.offset, subject: ack.subject })}>Show the record</a>
          </p>
        )}
      </div>
      {message?.subject && <Command line={publishCommand(server, message)} />}
    </Page>
  )
}
