import { useState } from 'preact/hooks'
import { call } from '../api.js'
import { Command } from '../parts/command.jsx'
import { Events } from '../parts/events.jsx'
import { Field, Loaded, Page } from '../parts/page.jsx'
import { usePoll } from '../poll.js'
import { go, href } from '../route.js'

const firstPage = 100
const mostShown = 1000 // the node's limit

export function Timeline({ params }) {
  const { stream = '', consumer = '', changes = '' } = params
  const [size, setSize] = useState(firstPage)
  const request = { stream, consumer, changesOnly: Boolean(changes), pageSize: size }
  const got = usePoll((signal) => call('ListEvents', request, signal), JSON.stringify(request), 3000)
  const about = [stream && `stream ${stream}`, consumer && `consumer ${consumer}`].filter(Boolean).join(' and ')
  return (
    <Page title="Events">
      <div class="fields">
        <Field label="Show" as="select" value={changes} onValue={(value) => go('events', { ...params, changes: value })}>
          <option value="">All events</option>
          <option value="only">Administrative changes</option>
        </Field>
        {about && <p>Only events that concern <bdi>{about}</bdi>. <a href={href('events', { changes })}>Show the whole cluster</a></p>}
      </div>
      <Loaded from={got}>
        {({ events, nextPageToken, unansweredNodes }) => (
          <>
            {unansweredNodes.map((id) => <p class="notice warning">Node {id} does not answer or runs version 0.2.0, so its latest events may be missing.</p>)}
            {events.length ? <Events all={events} /> : <p class="empty">No event that you may see.</p>}
            {nextPageToken && (size < mostShown
              ? <p><button onClick={() => setSize(mostShown)}>Show older events</button></p>
              : <p class="muted">The command shows older events with --limit.</p>)}
          </>
        )}
      </Loaded>
      <Command verb="events" flags={[['stream', stream], ['consumer', consumer], ['changes', Boolean(changes)]]} />
    </Page>
  )
}
