import { useContext, useState } from 'preact/hooks'
import { call } from '../api.js'
import { moment } from '../format.js'
import { keptMs } from '../history.js'
import { withIDs } from '../ids.js'
import { usePoll } from '../poll.js'
import { Session } from '../session.js'
import { withServer } from '../shell.js'
import { Command } from './command.jsx'
import { Badge } from './page.jsx'

// useMarks polls the events that charts mark. Their times are by the browser's clock, like those of the points.
export function useMarks(request = {}) {
  const polled = usePoll(async (signal) => {
    const { events, time } = await call('ListEvents', request, signal)
    const ahead = Date.now() - Date.parse(time)
    return events.map((e) => ({ time: Date.parse(e.time) + ahead, text: e.text, change: e.isChange })).filter((m) => m.time > Date.now() - keptMs)
  }, JSON.stringify(request), 5000)
  return polled.data ?? [] // the charts work without them
}

// Events shows events in the words of the node. An event whose Undo is open stays as it was, even if it leaves the node's list.
export function Events({ all }) {
  const { server } = useContext(Session)
  const [opened, setOpened] = useState([])
  const listed = withIDs(all, (e) => `${e.time} ${e.kind} ${e.about}`)
  const same = (event) => (other) => other.id === event.id
  const toggle = (event, open) => setOpened((before) => [...before.filter((e) => e.id !== event.id), ...(open ? [event] : [])])
  return (
    <ol class="events" aria-label="Events">
      {[...listed, ...opened.filter((e) => !listed.some(same(e)))].map((latest) => {
        const event = opened.find(same(latest)) ?? latest
        const { id, time, kind, text, isChange, undo } = event
        return (
          <li key={id}>
            <time datetime={time}>{moment(time)}</time>
            <span><Badge level={isChange ? 'change' : ''}>{kind}</Badge></span>
            <div>
              <p><bdi>{text}</bdi></p>
              {undo && (
                <details onToggle={(e) => toggle(event, e.target.open)}>
                  <summary>Undo</summary>
                  <Command line={withServer(server, undo)} />
                  {latest.undo !== undo && <p class="notice warning" role="status">A later change has replaced this one, so the command is out of date.</p>}
                </details>
              )}
            </div>
          </li>
        )
      })}
    </ol>
  )
}
