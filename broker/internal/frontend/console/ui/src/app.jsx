// The frame around all pages: who the user is, the navigation, and the data that several pages show.
import { useEffect, useState } from 'preact/hooks'
import { call } from './api.js'
import { useSession } from './contact.js'
import { hasToken, setToken, whyUnknown } from './credentials.js'
import { remember } from './history.js'
import { Client, Clients } from './pages/clients.jsx'
import { Consumer } from './pages/consumer.jsx'
import { Consumers } from './pages/consumers.jsx'
import { Nodes } from './pages/nodes.jsx'
import { Overview } from './pages/overview.jsx'
import { Publish } from './pages/publish.jsx'
import { Records } from './pages/records.jsx'
import { SignIn } from './pages/signin.jsx'
import { Store, Stores } from './pages/stores.jsx'
import { Stream } from './pages/stream.jsx'
import { EditStream, NewStream } from './pages/streamform.jsx'
import { Streams } from './pages/streams.jsx'
import { Timeline } from './pages/timeline.jsx'
import { Groups, signedInAs } from './parts/identity.jsx'
import { Keys } from './parts/keys.jsx'
import { Role } from './parts/mirrors.jsx'
import { Failure, Page } from './parts/page.jsx'
import { SilentNode } from './parts/silent.jsx'
import { Paused, Silence, usePoll } from './poll.js'
import { printable } from './printable.js'
import { href, useRoute } from './route.js'
import { Session } from './session.js'
import { useTheme } from './theme.js'

const sections = [
  { page: 'overview', label: 'Overview', View: Overview },
  { page: 'nodes', label: 'Nodes', View: Nodes },
  { page: 'streams', label: 'Streams', View: Streams },
  { page: 'records', label: 'Records', View: Records },
  { page: 'consumers', label: 'Consumers', View: Consumers },
  { page: 'publish', label: 'Publish', View: Publish },
  { page: 'clients', label: 'Clients', View: Clients },
  { page: 'stores', label: 'KV buckets', View: Stores },
  { page: 'events', label: 'Events', View: Timeline },
]
const pages = [...sections, { page: 'stream', section: 'streams', View: Stream }, { page: 'consumer', section: 'consumers', View: Consumer },
  { page: 'client', section: 'clients', View: Client }, { page: 'store', section: 'stores', View: Store },
  { page: 'new-stream', section: 'streams', View: NewStream }, { page: 'edit-stream', section: 'streams', View: EditStream }]

export function App() {
  const [attempt, setAttempt] = useState(0) // counts sign-ins and sign-outs
  const [refusal, setRefusal] = useState()
  const [paused, setPaused] = useState(false)
  const [theme, setTheme] = useTheme()
  const route = useRoute()
  const session = useSession(attempt, !refusal)
  useEffect(() => {
    const unknown = (event) => {
      const error = whyUnknown(event.detail)
      setToken('')
      setRefusal((first) => first ?? { error })
    }
    addEventListener('unknown-user', unknown)
    return () => removeEventListener('unknown-user', unknown)
  }, [])
  const become = (token) => {
    setToken(token)
    setRefusal()
    setAttempt(attempt + 1)
  }
  const user = !refusal && session.data
  const shown = pages.find((p) => p.page === route.page)
  return (
    <Session.Provider value={user}>
      <header>
        <button class="skip" onClick={() => document.querySelector('h1')?.focus()}>Skip to the content</button>
        <span class="brand">
          <img src="/console/icon.svg" alt="" width="24" height="24" />
          <span>Tidewire{user?.cluster && <small title={`Cluster ${printable(user.cluster)}`}>{printable(user.cluster)}</small>}</span>
        </span>
        {user && (
          <nav aria-label="Sections">
            {sections.map(({ page, label }) => <a href={href(page)} aria-current={page === (shown?.section ?? route.page) ? 'page' : undefined}>{label}</a>)}
          </nav>
        )}
        <div class="tools">
          {user && !user.writable && <span class="badge">Read-only</span>}
          {user && <button onClick={() => setPaused(!paused)} class={paused ? 'primary' : ''}>{paused ? 'Resume' : 'Pause'}</button>}
          <select aria-label="Colours" value={theme} onChange={(e) => setTheme(e.target.value)}>
            <option value="system">System</option>
            <option value="light">Light</option>
            <option value="dark">Dark</option>
          </select>
          {user && (user.method === 'token' || hasToken()) && <button onClick={() => become('')}>Sign out</button>}
        </div>
        {user && session.silence && <SilentNode {...user} />}
        {user && <Role {...user} />}
      </header>
      <main class={session.silence && 'stale'}>
        {refusal && <SignIn error={refusal.error} onToken={become} />}
        {!refusal && !user && <Page title="Connecting"><Failure error={session.error} /></Page>}
        {user && (
          <Silence.Provider value={session.silence}>
            <Paused.Provider value={paused}><Live route={route} View={shown?.View ?? Missing} /></Paused.Provider>
          </Silence.Provider>
        )}
      </main>
      <footer>
        {user && <span>Node {user.node} · version {user.version} · {signedInAs(user)}</span>}
        {user && <span>Times are in {Intl.DateTimeFormat().resolvedOptions().timeZone}</span>}
        {user && <Groups {...user} />}
        {user && <Keys sections={sections} />}
        <a href="/console/licences.txt">Licences</a>
      </footer>
    </Session.Provider>
  )
}

// Live collects the pulses on every page, so that the charts have no gap when the user comes back to them.
function Live({ route, View }) {
  const pulses = usePoll(async (signal, previous) => {
    const latest = await call('Pulses', {}, signal)
    const counters = latest.map(({ node, time, values, histograms }) => ({ node, time, values, histograms }))
    return { latest, samples: await remember(previous?.samples, { pulses: counters }, 'PastPulses', {}, signal) }
  }, 'pulses', 2000)
  return <View key={`${route.page} ${route.params.name}`} params={route.params} pulses={pulses} />
}

const Missing = () => <Page title="No such page"><p><a href={href('overview')}>Go to the overview</a></p></Page>
