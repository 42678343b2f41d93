import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks'
import { atMost, count } from '../format.js'

const rowHeight = 36 // px; style.css makes every row this high
const windowRows = 80 // more than fit into the box of a table, with a reserve on both sides
const reserve = 20

// Table shows any number of rows. Only those near the visible part are in the document; two empty rows take the room of the others.
// If rows or columns do not fit, a line below the table says so, because many systems hide scroll bars.
//
// A column has a title and cell(row). It may have sort(row), which returns what to sort by, and the classes number (aligned to the right),
// minor (hidden on a phone) or grow (takes the rest of the width, and cuts its text). id(row) tells the rows apart.
export function Table({ label, columns, rows, id, empty }) {
  const [order, setOrder] = useState()
  const [scrolled, setScrolled] = useState(0)
  const box = useRef()
  const wanted = useRef() // the row that gets the focus when it is in the document
  const sorted = useMemo(() => sort(rows, columns.find((c) => c.title === order?.title), order?.down), [rows, order])
  const first = Math.max(0, Math.min(scrolled - reserve, sorted.length - windowRows))
  const shown = sorted.slice(first, first + windowRows)

  const focus = () => {
    const target = box.current?.querySelector(`tr[aria-rowindex="${wanted.current + 2}"] :is(a, button)`)
    if (!target) return false
    wanted.current = undefined
    target.focus()
    return true
  }
  useLayoutEffect(() => void focus())
  const hint = useScrollHint(box, rows.length)
  const pressed = (e) => {
    const at = e.target.closest('tr')?.ariaRowIndex - 2 // NaN in the box itself
    const to = { ArrowDown: at + 1, ArrowUp: at - 1, Home: 0, End: sorted.length - 1 }[e.key]
    if (!(at >= 0) || to === undefined) return
    e.preventDefault()
    wanted.current = Math.max(0, Math.min(to, sorted.length - 1))
    if (focus()) return
    box.current.scrollTop = wanted.current * rowHeight
    setScrolled(wanted.current)
  }
  const sortBy = (c) => setOrder({ title: c.title, down: order?.title === c.title ? !order.down : c.class?.includes('number') })
  const spacer = (n) => n > 0 && <tr aria-hidden="true" class="spacer"><td colSpan={columns.length} style={{ height: `${n * rowHeight}px` }} /></tr>

  if (!rows.length) return <p class="empty">{empty}</p>
  return (
    <>
      <div class="table" ref={box} role="group" aria-label={label} tabIndex={0} onKeyDown={pressed}
        onScroll={(e) => setScrolled(Math.floor(e.target.scrollTop / rowHeight))}>
        <table aria-label={label} aria-rowcount={sorted.length + 1}>
          <thead>
            <tr aria-rowindex={1}>
              {columns.map((c) => (
                <th scope="col" class={c.class} aria-sort={order?.title === c.title ? (order.down ? 'descending' : 'ascending') : undefined}>
                  {c.sort ? <button onClick={() => sortBy(c)}>{c.title}</button> : c.title}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {spacer(first)}
            {shown.map((row, i) => <tr key={id(row)} aria-rowindex={first + i + 2}>{columns.map((c) => <td class={c.class}>{c.cell(row)}</td>)}</tr>)}
            {spacer(sorted.length - first - shown.length)}
          </tbody>
        </table>
      </div>
      {hint && <p class="scroll-hint">{hint}</p>}
    </>
  )
}

// useScrollHint returns a text about the part of a table that its box hides, or '' if all of it fits.
function useScrollHint(box, rows) {
  const [hint, setHint] = useState('')
  useLayoutEffect(() => {
    const el = box.current
    if (!el) return undefined
    const measure = () => {
      const [tall, wide] = [el.scrollHeight > el.clientHeight + 1, el.scrollWidth > el.clientWidth + 1]
      const first = Math.max(Math.round(el.scrollTop / rowHeight), 0) + 1
      const last = Math.min(Math.round((el.scrollTop + el.clientHeight) / rowHeight) - 1, rows) // the header takes one row
      const more = [tall && 'rows', wide && 'columns'].filter(Boolean).join(' and ')
      setHint(more && `${tall ? `Rows ${count(first)}–${count(last)} of ${count(rows)}. ` : ''}Scroll for more ${more}.`)
    }
    const resized = new ResizeObserver(measure)
    for (const part of [el, el.firstChild]) resized.observe(part)
    el.addEventListener('scroll', measure)
    return () => {
      resized.disconnect()
      el.removeEventListener('scroll', measure)
    }
  }, [rows])
  return hint
}

function sort(rows, column, down) {
  if (!column) return rows
  const sign = down ? -1 : 1
  return rows.map((row) => [column.sort(row), row]).sort(([a], [b]) => sign * (a < b ? -1 : a > b ? 1 : 0)).map(([, row]) => row)
}

// numbers makes a column of numbers that can be sorted. of(row) returns null if the number is not known.
export const numbers = (title, of, format, more = '') =>
  ({ title, class: `number ${more}`, sort: (row) => Number(of(row) ?? -1), cell: (row) => (of(row) == null ? '–' : format(of(row))) })

/**
 * counts makes a column of numbers of records, some of which are upper limits.
 * @template Row
 * @param {string} title
 * @param {(row: Row) => number | string} of
 * @param {(row: Row) => boolean | undefined} isUpperLimit
 */
export const counts = (title, of, isUpperLimit) => ({ ...numbers(title, of, count), cell: (row) => atMost(isUpperLimit(row), count(of(row))) })
