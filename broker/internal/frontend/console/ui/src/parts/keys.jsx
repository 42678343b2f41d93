import { useEffect, useState } from 'preact/hooks'
import { go } from '../route.js'
import { Dialog, Facts } from './page.jsx'

const offKey = 'tidewire.keys-off'

// Keys handles the keys that work on every page, and explains all keys. The user can turn them off, as they disturb input by voice.
export function Keys({ sections }) {
  const [open, setOpen] = useState(false)
  const [off, setOff] = useState(() => localStorage.getItem(offKey) === 'true')
  useEffect(() => {
    const pressed = (e) => {
      if (off || e.ctrlKey || e.metaKey || e.altKey || e.target.closest('input, select, textarea, dialog')) return
      const section = /^[1-9]$/.test(e.key) && sections[e.key - 1]
      if (section) go(section.page)
      else if (e.key === '/') document.querySelector('main input')?.focus()
      else if (e.key === '?') setOpen(true)
      else return
      e.preventDefault()
    }
    addEventListener('keydown', pressed)
    return () => removeEventListener('keydown', pressed)
  }, [off])
  const turn = (e) => {
    localStorage.setItem(offKey, !e.target.checked)
    setOff(!e.target.checked)
  }
  return (
    <>
      <button class="link" onClick={() => setOpen(true)}>Keys</button>
      {open && (
        <Dialog title="Keys" onClose={() => setOpen(false)}>
          <Facts of={[
            [`1 to ${sections.length}`, sections.map((s) => s.label).join(', ')],
            ['/', 'the first field of the page'],
            ['?', 'this list'],
            ['Up, Down, Home, End', 'another row of a table'],
            ['Enter', 'open the row'],
            ['Escape', 'close a window like this'],
          ]} />
          <label class="check"><input type="checkbox" checked={!off} onChange={turn} />Use the digits, / and ?</label>
        </Dialog>
      )}
    </>
  )
}
