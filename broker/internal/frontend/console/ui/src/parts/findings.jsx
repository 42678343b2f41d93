import { useContext, useState } from 'preact/hooks'
import { call } from '../api.js'
import { count } from '../format.js'
import { withIDs } from '../ids.js'
import { usePoll } from '../poll.js'
import { href } from '../route.js'
import { Session } from '../session.js'
import { withServer } from '../shell.js'
import { Command } from './command.jsx'
import { Badge, Prose } from './page.jsx'

const first = 8

// linkTo returns the page that tells more about the subject of a finding.
function linkTo(about) {
  const [kind, name] = about.split(' ')
  return kind === 'stream' || kind === 'consumer' ? href(kind, { name }) : href('nodes')
}

// useTroubles polls the problems and warnings. Its data maps what they are about to the findings, the most serious first.
export const useTroubles = () => usePoll(async (signal) => {
  const { report } = await call('Examine', {}, signal)
  return Map.groupBy(report.findings.filter((f) => f.level === 'problem' || f.level === 'warning'), (f) => f.about)
}, 'troubles', 5000)

// Findings shows what the node has found, in its words. here means that they are about the subject of this page.
export function Findings({ all, here }) {
  const { server } = useContext(Session)
  const [everything, setEverything] = useState(false)
  if (!all.length) return null
  return (
    <>
      <ul class="findings">
        {withIDs(everything ? all : all.slice(0, first), (f) => `${f.kind} ${f.about}`).map(({ id, level, about, what, why, remedies }) => (
          <li key={id} class={level}>
            <Badge level={level}>{level}</Badge>
            <div>
              <p><strong>{what}</strong> {!here && <a href={linkTo(about)}>Details</a>}</p>
              {why && <p>{why}</p>}
              {remedies.map(({ text, command }) => (
                <div key={command || text} class="remedy">
                  <p><Prose text={text} /></p>
                  {command && <Command line={withServer(server, command)} />}
                </div>
              ))}
            </div>
          </li>
        ))}
      </ul>
      {all.length > first && <p><button onClick={() => setEverything(!everything)}>{everything ? 'Show fewer' : `Show all ${count(all.length)}`}</button></p>}
    </>
  )
}
