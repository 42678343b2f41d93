import { useState } from 'preact/hooks'
import { call } from '../api.js'
import { count, moment, sentence } from '../format.js'
import { usePoll } from '../poll.js'
import { href } from '../route.js'
import { Command } from './command.jsx'
import { Badge, Loaded, Prose, Section } from './page.jsx'

const firstActions = 5
const firstMoves = 8

// Each mode says what it means, and offers the command for another one.
const modes = {
  off: { means: 'It does nothing, and gives no advice. To see what it would do:', next: 'advise' },
  advise: { means: 'It says what it would do, and begins nothing. To let it act:', next: 'on' },
  on: { means: 'It moves replicas and leaderships away from nodes that are down, too full or slow. To get only its advice:', next: 'advise' },
}

const statuses = {
  doing: { level: 'note', label: 'does' },
  would: { level: 'warning', label: 'would' },
  waits: { level: 'warning', label: 'waits' },
  cannot: { level: 'problem', label: 'cannot' },
  done: { level: 'good', label: 'began' },
}

// Autopilot shows the mode of the autopilot, what it does, would do or cannot do, and its last actions, in the words of the node.
export function Autopilot() {
  const got = usePoll((signal) => call('GetAutopilot', {}, signal), 'autopilot', 5000)
  const [everything, setEverything] = useState(false)
  return (
    <Section title="Autopilot">
      <Loaded from={got}>
        {({ mode, unknownReason, steps, actions }) => (
          <>
            <p>The mode is <strong>{mode}</strong>. {modes[mode]?.means}</p>
            {modes[mode] && <Command verb="autopilot" args={[modes[mode].next]} />}
            {unknownReason && <p class="notice warning"><Prose text={sentence(unknownReason)} /></p>}
            {!unknownReason && mode !== 'off' && !steps.length && <p class="notice good">The autopilot has nothing to do.</p>}
            {steps.length > 0 && <Steps label="What the autopilot sees" all={steps} />}
            {actions.length > 0 && <><h3>Last actions</h3><Steps label="Last actions" all={everything ? actions : actions.slice(0, firstActions)} /></>}
            {actions.length > firstActions && (
              <p><button onClick={() => setEverything(!everything)}>{everything ? 'Show fewer' : `Show all ${count(actions.length)}`}</button></p>
            )}
          </>
        )}
      </Loaded>
    </Section>
  )
}

function Steps({ label, all }) {
  return (
    <ul class="findings" aria-label={label}>
      {all.map(({ status, reason, change, time, moves }) => (
        <li class={statuses[status]?.level}>
          <Badge level={statuses[status]?.level}>{statuses[status]?.label ?? status}</Badge>
          <div>
            <p><strong>{reason}</strong> {time && <span class="muted">{moment(time)}</span>}</p>
            <p><Prose text={change} /></p>
            {moves.length > 0 && <p class="muted">{moves.slice(0, firstMoves).map(move)}{moves.length > firstMoves && ', and more'}</p>}
          </div>
        </li>
      ))}
    </ul>
  )
}

// move names the nodes that a replica leaves and reaches.
function move({ stream, partition, before, after }, i) {
  const only = (these, others) => these.filter((node) => !others.includes(node)).join(' and ')
  const [from, to] = [only(before, after), only(after, before)]
  return <>{i > 0 && ', '}<a href={href('stream', { name: stream })}>{stream}/{partition}</a>{from && ` from node ${from}`}{to && ` to node ${to}`}</>
}
