import { useMemo, useState } from 'preact/hooks'
import { call, listStreams } from '../api.js'
import { age, count, counted, rate, size, sizeRate, span } from '../format.js'
import { Autopilot } from '../parts/autopilot.jsx'
import { Chart } from '../parts/chart.jsx'
import { Command } from '../parts/command.jsx'
import { useMarks } from '../parts/events.jsx'
import { OlderNodes } from '../parts/oldernodes.jsx'
import { Badge, Field, Loaded, Page, Prose, Section } from '../parts/page.jsx'
import { Table, counts, numbers } from '../parts/table.jsx'
import { usePoll } from '../poll.js'
import { p50, p99, perSecond, recordsOf, steps } from '../rates.js'
import { href } from '../route.js'

function state(n) {
  if (!n.reachable) return <Badge level="problem">down{n.heardTime && <span class="minor"> for {age(n.heardTime)}</span>}</Badge>
  if (n.removing) return <Badge level="warning">leaving</Badge>
  if (n.drained) return <Badge level="warning">drained</Badge>
  if (n.probation) return <Badge level="warning">on probation</Badge>
  return n.slow ? <Badge level="warning">slow disk</Badge> : <Badge level="good">up</Badge>
}

function disk({ id, disk: d }) {
  if (!(d?.totalBytes > 0)) return '–'
  const used = 1 - d.freeBytes / d.totalBytes
  return (
    <span class="disk">
      <span><meter aria-label={`Used part of the disk of node ${id}`} high={0.85} value={used} /> {Math.floor(100 * used)}% used</span>{' '}
      <span>{size(d.freeBytes)} <span class="minor">of {size(d.totalBytes)} </span>free</span>
    </span>
  )
}

const nodeColumns = (nodes, stale) => [
  { title: 'Node', cell: (n) => n.id },
  { title: 'State', cell: stale ? () => <Badge>not known</Badge> : state },
  { title: 'Disk', cell: disk },
  ...(nodes.some((n) => n.zone) ? [{ title: 'Zone', cell: (n) => n.zone || '–' }] : []),
  { title: 'Address', class: 'minor', cell: (n) => <code>{n.address}</code> },
  { title: 'In the catalog', class: 'minor', cell: (n) => n.role },
  numbers('Replicas', (n) => n.partitions, count),
  numbers('Leads', (n) => n.leads, count),
  numbers('Replica lag', (n) => n.lag, count),
  { title: 'Version', class: 'minor', cell: (n) => n.version || '–' },
]

const partitionLink = (p) => <a href={href('stream', { name: p.stream })}>{p.stream}/{p.partition}</a>

const moveColumns = [
  { title: 'Partition', cell: partitionLink },
  { title: 'From', cell: (m) => m.from.join(', ') || '–' },
  { title: 'To', cell: (m) => m.to.join(', ') || '–' },
  { title: 'Copied', cell: (m) => `${size(m.copiedBytes)} of ${size(m.bytes)}` },
  numbers('Speed', (m) => m.bytesPerSecond, sizeRate),
  { title: 'Waits for', cell: (m) => m.waitsFor || '–' },
]

const partitionColumns = [
  { title: 'Partition', sort: (p) => p.stream, cell: partitionLink },
  { title: 'Leader', sort: (p) => Number(p.leader), cell: (p) => (p.leader === '0' ? <Badge level="problem">none</Badge> : `node ${p.leader}`) },
  numbers('Replicas', (p) => p.copies, count),
  counts('Records', (p) => p.records, (p) => p.recordsAtMost),
  numbers('Size', (p) => p.bytes, size),
]

export function Nodes({ pulses }) {
  const marks = useMarks()
  const status = usePoll(async (signal) => {
    const [{ cluster }, moving] = await Promise.all([call('GetCluster', {}, signal), call('ListMoves', {}, signal)])
    return { ...cluster, ...moving }
  }, 'cluster', 3000)
  const moves = steps(pulses.data?.samples ?? [])
  const times = moves.map((s) => s.time)
  const lines = (of, name) => (status.data?.nodes ?? []).map((n) =>
    ({ label: `node ${n.id}`, values: moves.map((s) => of(s.all.filter((c) => String(c.node) === n.id), name)) }))
  return (
    <Page title="Nodes">
      <Loaded from={status}>
        {(cluster) => (
          <>
            {cluster.problems.map((text) => <p class="notice problem"><Prose text={text} /></p>)}
            <Table label="Nodes" columns={nodeColumns(cluster.nodes, status.error)} rows={cluster.nodes} id={(n) => n.id} />
            <Command verb="cluster status" />
            {cluster.moves.length > 0 && (
              <Section title={`Moving: ${counted(cluster.left.partitions, 'partition')} and ${size(cluster.left.bytes)} are left`}>
                <Table label="Moves" columns={moveColumns} rows={cluster.moves} id={(m) => `${m.stream}/${m.partition}`} />
              </Section>
            )}
            <div class="charts">
              <Chart title="Records in" marks={marks} times={times} format={rate} lines={lines(perSecond, 'published')} />
              <Chart title="Fsync latency, p50" marks={marks} times={times} format={span} lines={lines(p50, 'fsync')} />
              <Chart title="Fsync latency, p99" marks={marks} times={times} format={span} lines={lines(p99, 'fsync')} />
            </div>
            <OlderNodes pulses={pulses.data?.latest} />
            <Autopilot />
            <Partitions nodes={cluster.nodes} />
          </>
        )}
      </Loaded>
    </Page>
  )
}

function Partitions({ nodes }) {
  const [leader, setLeader] = useState('')
  const all = usePoll(async (signal) => (await listStreams({ showPartitions: true }, signal))
    .flatMap((s) => s.partitionStates.map((p) => ({ ...p, ...recordsOf(p), stream: s.name, partition: p.number, copies: s.replicas }))), 'partitions', 5000)
  const rows = useMemo(() => all.data?.filter((p) => !leader || p.leader === leader), [all.data, leader])
  return (
    <Section title="Partitions">
      <div class="fields">
        <Field as="select" label="Led by" value={leader} onValue={setLeader} hint="Open a partition to see each of its replicas.">
          <option value="">any node</option>
          {nodes.map((n) => <option key={n.id} value={n.id}>node {n.id}</option>)}
          <option value="0">no node</option>
        </Field>
      </div>
      <Loaded from={all}>{() => <Table label="Partitions" columns={partitionColumns} rows={rows} id={(p) => `${p.stream}/${p.partition}`} empty="There are none." />}</Loaded>
    </Section>
  )
}
