import { useContext, useEffect, useRef, useState } from 'preact/hooks'
import { call, listClients } from '../api.js'
import { age, counted, moment, rate, size, sizeRate, span } from '../format.js'
import { Command } from '../parts/command.jsx'
import { Facts, Failure, Field, Loaded, Page, Section } from '../parts/page.jsx'
import { Table, numbers } from '../parts/table.jsx'
import { useAction, usePoll } from '../poll.js'
import { href } from '../route.js'
import { Session } from '../session.js'

const who = (c) => c.user || c.address
const idle = (seconds) => (seconds < 1 ? '0 s' : span(seconds))
const whyUnlisted = (u) => `Node ${u.node} ${u.outdated ? 'runs an older version' : 'does not answer'}`

const columns = [
  { title: 'Client', sort: (c) => c.id, cell: (c) => <a href={href('client', { name: c.id })}>{c.id}</a> },
  { title: 'Who', sort: who, cell: who },
  { title: 'Protocol', class: 'minor', sort: (c) => c.door, cell: (c) => c.door },
  { title: 'Name', class: 'minor grow', sort: (c) => c.name, cell: (c) => <bdi>{c.name}</bdi> },
  numbers('Publishes', (c) => c.published.recordRate, rate),
  numbers('Bytes in', (c) => c.published.byteRate, sizeRate, 'minor'),
  numbers('Reads', (c) => c.read.recordRate, rate),
  numbers('Bytes out', (c) => c.read.byteRate, sizeRate, 'minor'),
  numbers('Idle', (c) => parseFloat(c.idle), idle, 'minor'),
]

export function Clients() {
  const all = usePoll(listClients, 'clients', 3000)
  const [text, setText] = useState('')
  const fits = (c) => [c.id, c.user, c.address, c.door, c.name].some((field) => field.toLowerCase().includes(text.trim().toLowerCase()))
  return (
    <Page title="Clients">
      <div class="fields"><Field label="Find by id, user, address, protocol or name" type="search" value={text} onValue={setText} /></div>
      <Loaded from={all}>
        {({ clients, unlisted }) => (
          <>
            {unlisted.map((u) => <p class="notice warning">{whyUnlisted(u)}, so its clients are missing.</p>)}
            <Table label="Clients" columns={columns} rows={clients.filter(fits)} id={(c) => c.id}
              empty={clients.length ? 'No client matches.' : 'No client is connected. The console and callers of the admin API are not listed.'} />
          </>
        )}
      </Loaded>
      <Command verb="client ls" />
    </Page>
  )
}

const useColumns = [
  { title: 'Use', cell: (u) => u.kind },
  { title: 'Stream', cell: (u) => (u.stream ? <a href={href('stream', { name: u.stream })}>{u.stream}</a> : '–') },
  { title: 'Consumer', cell: (u) => u.consumer || '–' },
  { title: 'Subject', class: 'grow', cell: (u) => (u.subject ? <code>{u.subject}</code> : '–') },
]

const traffic = (t) => `${counted(t.records, 'record')}, ${size(t.bytes)}; now ${rate(t.recordRate)}, ${sizeRate(t.byteRate)}`

export function Client({ params: { name: id = '' } }) {
  const action = useAction()
  const gone = action.result?.count > 0
  const got = usePoll((signal) => call('GetClient', { clientId: id }, signal), id, gone ? 0 : 2000)
  return (
    <Page kind="Client" title={id}>
      <Loaded from={gone ? { data: got.data } : got}>
        {({ client: c }) => (
          <>
            <div class="card">
              <Facts of={[
                ['Node', c.node],
                ['Protocol', c.door],
                ['Address', c.address],
                ['User', c.user ? `${c.user}, by ${c.method} ${c.tokenId}` : 'anonymous'],
                c.name && ['Name', <bdi>{c.name}</bdi>],
                ['Connected', `${moment(c.connectTime)}, ${age(c.connectTime)} ago`],
                ['Idle', idle(parseFloat(c.idle))],
                ['Published', traffic(c.published)],
                ['Read', traffic(c.read)],
              ]} />
            </div>
            <Section title="Used since it connected">
              <Table label="Uses" columns={useColumns} rows={c.uses} id={(u) => JSON.stringify(u)} empty="Nothing that you may see." />
              {c.moreUses && <p class="muted">The client has used more than the node remembers.</p>}
              <Command verb="client show" args={[id]} />
            </Section>
            <Section title="Disconnect"><Disconnect id={id} action={action} /></Section>
          </>
        )}
      </Loaded>
    </Page>
  )
}

function Disconnect({ id, action }) {
  const { writable } = useContext(Session)
  const { result } = action
  const outcome = useRef()
  const gone = result?.count > 0
  useEffect(() => void (gone && outcome.current.focus()), [gone]) // the button that had the focus is gone
  return (
    <div class="card">
      <p>Most clients reconnect at once. To keep one out, revoke its token or deny its permissions.</p>
      <Failure error={action.error} />
      <div role="status" ref={outcome} tabIndex={-1}>
        {gone && <p class="notice good">The client is disconnected. <a href={href('clients')}>Show all clients</a></p>}
        {result && !gone && <p class="notice warning">{result.unlisted.length ? `${whyUnlisted(result.unlisted[0])}, so the client may still be connected.` : 'The client had already gone.'}</p>}
      </div>
      {!gone && (writable
        ? <p><button class="primary" onClick={() => action.run(() => call('Disconnect', { clientIds: [id] }))}>Disconnect {id}</button></p>
        : <p class="muted">This console is read-only. To disconnect the client, run this command:</p>)}
      <Command verb="client disconnect" args={[id]} />
    </div>
  )
}
