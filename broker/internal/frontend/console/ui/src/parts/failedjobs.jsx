import { useState } from 'preact/hooks'
import { call } from '../api.js'
import { brief, fromText, toBase64 } from '../bytes.js'
import { count } from '../format.js'
import { usePoll } from '../poll.js'
import { href } from '../route.js'
import { Command } from './command.jsx'
import { Field, Loaded, Section, submit } from './page.jsx'
import { Table } from './table.jsx'

const most = 100 // jobs in the list

const record = (j) => href('records', { stream: j.stream, partition: j.partition, from: 'offset', offset: j.offset, subject: j.subject })
const keyOf = (j) => (j.key ? brief(j.key) : '')

// On a phone, a line above the reason has the state and the key.
const reason = (j) => <span title={j.reason} data-above={[j.state, keyOf(j)].filter(Boolean).join(', ')}>{j.reason || 'no reason known'}</span>

const columns = [
  { title: 'Job', class: 'cut', cell: (j) => <a href={record(j)}>{j.stream}/{j.partition} at {j.offset}</a> },
  { title: 'State', class: 'minor', cell: (j) => j.state },
  { title: 'Key', class: 'minor cut', cell: (j) => (j.key ? <code>{keyOf(j)}</code> : '–') },
  { title: 'Subject', class: 'minor cut', cell: (j) => <code>{j.subject}</code> },
  { title: 'Deliveries', class: 'minor number', cell: (j) => (j.deliveries ? count(j.deliveries) : '–') },
  { title: 'Reason', class: 'grow', cell: reason },
]

// find returns the first jobs. With a key it includes those that are redriven or handled.
async function find(queue, key, signal) {
  const request = { consumer: queue, key: toBase64(fromText(key)), all: key !== '' }
  const jobs = []
  let page = {}
  do {
    page = await call('ListFailedJobs', { ...request, pageSize: most - jobs.length, pageToken: page.nextPageToken }, signal)
    jobs.push(...page.jobs)
  } while (page.nextPageToken && jobs.length < most)
  return { jobs, more: Boolean(page.nextPageToken), withheld: page.lettersWithheld }
}

// FailedJobs lists the failed jobs and the pending dead letters of a queue, and finds one by its key. It loads them again
// when redrives changes.
export function FailedJobs({ queue, redrives }) {
  const [typed, setTyped] = useState('')
  const [key, setKey] = useState('')
  const found = usePoll((signal) => find(queue, key, signal), `${queue} ${redrives} ${key}`)
  const search = () => (typed === key ? found.refresh() : setKey(typed))
  return (
    <Section title="Failed jobs">
      <p class="muted">These jobs wait for a redrive. A key also finds the jobs that are redriven and not done, and old dead letters.</p>
      <form class="fields" onSubmit={submit(search)}>
        <Field label="Key" placeholder="any" value={typed} onValue={setTyped} />
        <button>Find jobs</button>
      </form>
      <Loaded from={found}>
        {({ jobs, more, withheld }) => (
          <>
            {withheld && <p class="notice note">The list lacks the dead letters, because you may not read their subject.</p>}
            <Table label="Failed jobs" columns={columns} rows={jobs} id={(j) => `${j.stream}/${j.partition}/${j.offset} ${j.letterPartition}/${j.letterOffset} ${j.state}`} empty="There are none." />
            {more && <p class="muted">These are the first {count(most)}. The command lists more.</p>}
          </>
        )}
      </Loaded>
      <Command verb="consumer failed" args={[queue]} flags={[['key', key], ['all', key !== '']]} />
    </Section>
  )
}
