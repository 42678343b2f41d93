import { useContext, useState } from 'preact/hooks'
import { count } from '../format.js'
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

// Findings shows what the node has found, in its words.
export function Findings({ all }) {
  const { server } = useContext(Session)
  const [everything, setEverything] = useState(false)
  if (!all.length) return null
  return (
    <>
      <ul class="findings">
        {(everything ? all : all.slice(0, first)).map(({ level, about, what, why, remedies }) => (
          <li class={level}>
            <Badge level={level}>{level}</Badge>
            <div>
              <p><strong>{what}</strong> <a href={linkTo(about)}>Look closer</a></p>
              {why && <p>{why}</p>}
              {remedies.map(({ text, command }) => (
                <div class="remedy">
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
