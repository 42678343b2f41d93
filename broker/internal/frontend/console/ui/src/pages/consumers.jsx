import { useState } from 'preact/hooks'
import { listConsumers } from '../api.js'
import { Command } from '../parts/command.jsx'
import { ConsumerTable } from '../parts/consumertable.jsx'
import { Field, Loaded, Page } from '../parts/page.jsx'
import { usePoll } from '../poll.js'

export function Consumers() {
  const all = usePoll((signal) => listConsumers({}, signal), 'consumers', 3000)
  const [text, setText] = useState('')
  const fits = (c) => [c.name, ...c.filters].some((name) => name.toLowerCase().includes(text.trim().toLowerCase()))
  return (
    <Page title="Consumers">
      <div class="fields"><Field label="Find by name or subject" type="search" value={text} onValue={setText} /></div>
      <Loaded from={all}>
        {({ consumers, unanswered }) => (
          <ConsumerTable consumers={consumers.filter(fits)} unanswered={unanswered}
            empty={consumers.length ? 'No consumer matches.' : <>There is no consumer that you may see. A client creates one when it reads under a name, as <code>tidewire sub --as NAME</code> does.</>} />
        )}
      </Loaded>
      <Command verb="consumer ls" />
    </Page>
  )
}
