import { useContext, useRef, useState } from 'preact/hooks'
import { Session } from '../session.js'
import { command } from '../shell.js'

// Command shows a command line that the user can copy: line, or a call of tidewire with verb, args and flags.
export function Command({ line, verb, args, flags }) {
  const { server } = useContext(Session)
  const text = line ?? command(server, verb, args, flags)
  const code = useRef()
  const [done, setDone] = useState({})
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text)
      setDone({ text, label: 'Copied' })
    } catch { // the browser offers the clipboard only with TLS and on the same machine
      getSelection().selectAllChildren(code.current)
      setDone({ text, label: 'Selected' })
    }
  }
  return (
    <div class="command">
      <code ref={code} tabIndex={text.length > 200 ? 0 : undefined} class={text.length > 200 ? 'long' : ''}>{text}</code>
      <button type="button" onClick={copy} aria-live="polite">{done.text === text ? done.label : 'Copy'}</button>
    </div>
  )
}
