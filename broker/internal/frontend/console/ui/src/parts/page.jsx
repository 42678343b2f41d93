// The small parts that every page is made of.
import { useEffect, useId, useRef } from 'preact/hooks'
import { sentence } from '../format.js'
import { printable } from '../printable.js'

let firstPage = true

// Page takes the focus when the user comes from another page, so that a screen reader says where the user is.
export function Page({ title, kind, actions, children }) {
  const heading = useRef()
  useEffect(() => {
    document.title = printable(`${title} · Tidewire`)
    if (!firstPage && !heading.current.closest('main').contains(document.activeElement)) {
      heading.current.focus({ preventScroll: true })
      scrollTo(0, 0)
    }
    firstPage &&= title === 'Connecting'
  }, [title])
  return (
    <>
      <div class="heading">
        <h1 ref={heading} tabIndex={-1}>{kind && <span class="muted">{kind} </span>}{title}</h1>
        {actions && <div class="actions">{actions}</div>}
      </div>
      {children}
    </>
  )
}

export const Section = ({ title, children }) => <section><h2>{title}</h2>{children}</section>

// Prose shows a text of the node, in which commands stand between backticks.
export const Prose = ({ text }) => text.split('`').map((part, i) => (i % 2 ? <code>{part}</code> : part))

export function Failure({ error, stale }) {
  if (!error) return null
  return (
    <p class="notice problem" role="alert">
      <Prose text={sentence(error.message)} />
      {error.said && <> It says: <q>{error.said}</q></>}
      {stale && ' What you see may be out of date.'}
      {error.id && <> <code>tidewire explain {error.id}</code> says more.</>}
    </p>
  )
}

// Loaded shows the result of usePoll. After an error it keeps the last result on the page.
export function Loaded({ from: { data, error }, children }) {
  return (
    <>
      <Failure error={error} stale={data !== undefined} />
      {data === undefined ? !error && <p class="muted loading">Loading…</p> : children(data)}
    </>
  )
}

// Facts shows a list of [name, value], and leaves out entries that are false.
export function Facts({ of, tiles }) {
  return <dl class={tiles ? 'tiles' : 'facts'}>{of.filter(Boolean).map(([name, value]) => <div key={name}><dt>{name}</dt><dd>{value}</dd></div>)}</dl>
}

// Badge says a state in words. The colour of its level only repeats that.
export const Badge = ({ level = '', children }) => <span class={`badge ${level}`}>{children}</span>

// Field gives a label, a hint and an error to a control. as is input, select or textarea.
export function Field({ label, hint, error, as: Control = 'input', wide, onValue, children, ...rest }) {
  const id = useId()
  return (
    <div class={wide ? 'field wide' : 'field'}>
      <label for={id}>{label}</label>
      <Control id={id} aria-describedby={[error && `${id}-error`, hint && `${id}-hint`].filter(Boolean).join(' ') || undefined} aria-invalid={error ? true : undefined}
        autocomplete="off" autocapitalize="off" spellcheck={false} onInput={(e) => onValue(e.target.value)} {...rest}>{children}</Control>
      {error && <small id={`${id}-error`} class="problem" role="alert"><Prose text={error} /></small>}
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  )
}

/**
 * commaHint returns a hint for a field that takes one subject, if the text looks like a list. A subject may have commas.
 * @param {string} text
 * @returns {string | undefined}
 */
export const commaHint = (text) => (text.includes(',') ? 'This is one subject, with its comma.' : undefined)

// timeRange keeps a datetime-local field within the times that the node takes, in any zone.
export const timeRange = { min: '1970-01-02T00:00', max: '9999-12-30T00:00' }

// submit makes the handler of a form.
export const submit = (action) => (event) => {
  event.preventDefault()
  action()
}

// Dialog is modal. The browser keeps the focus in it, closes it at Escape, and gives the focus back.
export function Dialog({ title, onClose, children }) {
  const dialog = useRef()
  const id = useId()
  useEffect(() => dialog.current.showModal(), [])
  return (
    <dialog ref={dialog} aria-labelledby={id} onClose={onClose}>
      <div class="heading">
        <h2 id={id}>{title}</h2>
        <button onClick={() => dialog.current.close()}>Close</button>
      </div>
      {children}
    </dialog>
  )
}
