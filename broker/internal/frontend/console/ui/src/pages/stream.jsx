import { call, listConsumers } from '../api.js'
import { atMost, count, counted, exactSize, exactSpan, moment, rate, size } from '../format.js'
import { remember } from '../history.js'
import { Chart } from '../parts/chart.jsx'
import { Command } from '../parts/command.jsx'
import { ConsumerTable } from '../parts/consumertable.jsx'
import { useMarks } from '../parts/events.jsx'
import { RoleFindings, roleFacts } from '../parts/mirrors.jsx'
import { Badge, Facts, Loaded, Page, Section } from '../parts/page.jsx'
import { Table, numbers } from '../parts/table.jsx'
import { usePoll } from '../poll.js'
import { growth, totals } from '../rates.js'
import { href } from '../route.js'
import { isStore } from './stores.jsx'

function replica(r) {
  if (!r.reachable) return <Badge level="problem">node {r.node} does not answer</Badge>
  return <Badge level={r.role === 'leader' ? 'good' : ''}>node {r.node} {r.role}{r.lag > 0 && `, lag ${count(r.lag)}`}</Badge>
}

const columns = (stream) => [
  { title: 'Partition', sort: (p) => p.number, cell: (p) => <a href={href('records', { stream, partition: p.number })}>{stream}/{p.number}</a> },
  { title: 'Replicas', cell: (p) => <span class="badges">{p.leader === '0' && <Badge level="problem">no leader</Badge>}{p.replicas.map(replica)}</span> },
  numbers('First offset', (p) => p.startOffset, count),
  numbers('Next offset', (p) => p.highWatermark, count),
  numbers('Size', (p) => p.bytes, size),
  numbers('Epoch', (p) => p.epoch, count, 'minor'),
]

function keeps({ retention: r, keepLatest }) {
  const limits = [
    r?.maxAge && exactSpan(r.maxAge),
    r?.maxBytes > 0 && `${exactSize(r.maxBytes)} in each partition`,
    r?.maxRecords > 0 && `${counted(r.maxRecords, 'record')} in each partition`,
    keepLatest > 0 && `the newest ${counted(keepLatest, 'record')} of each key`,
  ]
  return limits.filter(Boolean).join(', ') || 'everything'
}

export function Stream({ params: { name = '' } }) {
  const marks = useMarks({ stream: name })
  const got = usePoll(async (signal, previous) => {
    const { stream } = await call('GetStream', { name }, signal)
    const look = { time: Date.now(), ...totals(stream) }
    const point = previous && { value: growth(previous.look, look) } // the first look has no rate
    return { stream, look, rates: await remember(previous?.rates, point, 'StreamPast', { name }, signal) }
  }, name, 2000)
  const consumers = usePoll((signal) => listConsumers({ stream: name }, signal), name, 5000)
  const subject = got.data?.stream.subjects[0].replace(/[*>]/g, 'new')
  const actions = (
    <>
      <a class="button primary" href={href('records', { stream: name })}>Browse records</a>
      {got.data && isStore(got.data.stream) && <a class="button" href={href('store', { name })}>Browse keys</a>}
      <a class="button" href={href('publish', { subject })}>Publish</a>
      <a class="button" href={href('events', { stream: name })}>Events</a>
      <a class="button" href={href('edit-stream', { name })}>Edit</a>
    </>
  )
  return (
    <Page kind="Stream" title={name} actions={got.data && actions}>
      <Loaded from={got}>
        {({ stream, look, rates }) => (
          <>
            {(stream.mirror || stream.readOnly) && <RoleFindings name={name} />}
            {stream.restoring && !stream.mirror && <p class="notice warning">The stream is being restored from a backup, and takes no publishes.</p>}
            <div class="charts">
              <div class="card">
                <Facts of={[
                  ['Subjects', <code>{stream.subjects.join(' ')}</code>],
                  ...roleFacts(stream),
                  ['Records', atMost(look.recordsAtMost, count(look.records))],
                  ['Size', size(look.bytes)],
                  stream.tiering && ['In object storage', size(look.archived)],
                  ['Acks', `after fsync on ${Math.floor(stream.replicas / 2) + 1} of ${stream.replicas}`],
                  ['Keeps', keeps(stream)],
                  ['Largest record', exactSize(stream.maxRecordBytes || 1 << 20)],
                  stream.maxPublishRate > 0 && ['Rate limit', `${exactSize(stream.maxPublishRate)}/s`],
                  stream.autopilotPublishRate > 0 && ['Throttled by the autopilot', `to ${exactSize(stream.autopilotPublishRate)}/s`],
                  ['Created', moment(stream.createTime, 0, 16)],
                ]} />
              </div>
              <Chart title="Records" marks={marks} times={rates.map((p) => p.time)} format={rate} lines={[{ label: 'in', values: rates.map((p) => p.value ?? null) }]} />
            </div>
            <Section title="Partitions and replicas">
              <Table label="Partitions" columns={columns(name)} rows={stream.partitionStates} id={(p) => p.number} />
              <Command verb="stream show" args={[name]} />
            </Section>
            <Section title="Consumers">
              <Loaded from={consumers}>{(list) => <ConsumerTable {...list} empty="No consumer that you may see reads this stream." />}</Loaded>
            </Section>
          </>
        )}
      </Loaded>
    </Page>
  )
}
