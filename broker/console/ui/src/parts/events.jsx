import { useContext } from 'preact/hooks'
import { call } from '../api.js'
import { clock } from '../format.js'
import { keptMs } from '../history.js'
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

// Events shows events in the words of the node.
export function Events({ all }) {
  const { server } = useContext(Session)
  return (
    <ol class="events" aria-label="Events">
      {all.map(({ time, kind, text, isChange, undo }) => (
        <li>
          <time datetime={time}>{clock(time).slice(0, 19)}</time>
          <span><Badge level={isChange ? 'change' : ''}>{kind}</Badge></span>
          <div>
            <p><bdi>{text}</bdi></p>
            {undo && <details><summary>Undo</summary><Command line={withServer(server, undo)} /></details>}
          </div>
        </li>
      ))}
    </ol>
  )
}
