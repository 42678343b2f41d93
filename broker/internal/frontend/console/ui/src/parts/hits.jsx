// The results of the calls that search a log page by page (search.go).
import { useRef, useState } from 'preact/hooks'
import { call } from '../api.js'
import { counted } from '../format.js'
import { useAction, usePoll } from '../poll.js'
import { Failure } from './page.jsx'
import { Table } from './table.jsx'

// useHits asks for the first page as usePoll does. prepare(signal) returns an object with the request, which becomes data. The result also has
// the hits and losses of all pages so far, and goOn, which adds a page and reports whether that was the last.
export function useHits(name, prepare, interval = 0) {
  const [later, setLater] = useState({}) // {after, hits, losses, next}: the records up to the last page that came after the first page `after`
  const first = usePoll(async (signal) => {
    const prepared = await prepare(signal)
    return { ...prepared, ...(await call(name, prepared.request, signal)) }
  }, 'first', interval)
  const { hits, losses = [], next } = (later.after === first.data && later.hits ? later : first.data) ?? {}
  const goOn = async () => {
    const page = await call(name, { ...first.data.request, at: next })
    const met = new Map([...losses, ...(page.losses ?? [])].map((loss) => [`${loss.partition}/${loss.end}`, loss]))
    setLater({ after: first.data, hits: [...hits, ...page.hits], losses: [...met.values()], next: page.next })
    return !Object.keys(page.next).length
  }
  return { ...first, hits, losses, goOn, unfinished: Object.keys(next ?? {}).length > 0 }
}

// Hits shows the result of useHits as a table. Its children stand beside the button that continues the search.
export function Hits({ found: { hits, losses, goOn, unfinished }, label, noun, order, columns, following, children }) {
  const status = useRef()
  const more = useAction()
  const next = () => more.run(async () => (await goOn()) && status.current?.focus()) // the button goes away
  return (
    <>
      <div class="heading">
        <p class="muted" role={following ? undefined : 'status'} ref={status} tabIndex={-1}>
          {counted(hits.length, noun)}, {order}. {unfinished ? 'There may be more.' : 'There are no more.'}
        </p>
        <div class="actions">
          {children}
          {unfinished && !following && <button onClick={next}>{more.busy ? 'Searching…' : 'Find more'}</button>}
        </div>
      </div>
      <Failure error={more.error} />
      {losses.length > 0 && <p class="notice warning lines">{losses.map((loss) => loss.message).join('\n')}</p>}
      <Table label={label} columns={columns} rows={hits} id={({ record }) => `${record.partition}/${record.offset}`}
        empty={unfinished ? `No ${noun} matches in the part that was searched so far.` : `No ${noun} matches.`} />
    </>
  )
}
