import { foretold, moment, rate, sizeRate } from '../format.js'
import { byPresentRate, outlook, peak } from '../outlook.js'
import { href } from '../route.js'
import { Chart } from './chart.jsx'
import { Command } from './command.jsx'
import { Table, counts, numbers } from './table.jsx'

const diskColumns = [
  { title: 'Node', cell: (f) => f.node },
  { title: 'Disk full', cell: (f) => foretold(f.disk.fullTime) },
  { title: 'Early (10%)', class: 'minor', cell: (f) => foretold(f.disk.earlyTime) },
  { title: 'Late (90%)', class: 'minor', cell: (f) => foretold(f.disk.lateTime) },
  { title: 'Grows most', class: 'grow', cell: (f) => (f.disk.stream ? <a href={href('stream', { name: f.disk.stream })}>{f.disk.stream}</a> : '–') },
  { title: 'Error so far', class: 'minor', cell: ({ stored }) => (stored.compared ? `${Math.round(100 * stored.error)}%${stored.sure ? '' : ', not sure yet'}` : 'not known yet') },
]

const consumerColumns = [
  { title: 'Consumer', cell: (c) => <a href={href('consumer', { name: c.consumer })}>{c.consumer}</a> },
  { title: 'Stream', class: 'minor', cell: (c) => c.stream },
  counts('Lag', (c) => c.leftRecords, (c) => c.leftAtMost),
  numbers('Speed', (c) => c.speed, rate, 'minor'),
  { title: 'Caught up', cell: (c) => foretold(c.caughtUpTime) },
  { title: 'Loses records', cell: (c) => foretold(c.losesTime) },
]

// Forecasts shows what each node foretells, or why it cannot.
export function Forecasts({ all }) {
  const known = all.filter((f) => f.disk && f.stored.mean.length)
  const consumers = all.flatMap((f) => f.consumers.map((c) => ({ ...c, node: f.node })))
  const missing = new Map() // the nodes without a forecast, by the reason
  for (const { node, stored } of all.filter((f) => !known.includes(f))) {
    const why = `${stored.reason}.${stored.answerTime ? ` It tries again ${foretold(stored.answerTime)}.` : ''}`
    missing.set(why, [...(missing.get(why) ?? []), node])
  }
  return (
    <>
      {[...missing].map(([why, nodes]) => <p class="muted">No forecast for node {nodes.join(', ')}: {why}</p>)}
      {known.length > 0 && <Table label="Forecasts of disks" columns={diskColumns} rows={known} id={(f) => f.node} />}
      {consumers.length > 0 && <Table label="Forecasts of consumers" columns={consumerColumns} rows={consumers} id={(c) => `${c.node} ${c.stream} ${c.consumer}`} />}
      {consumers.length > 0 && <p class="muted">Only the consumers with the most lag have a forecast. <a href={href('consumers')}>Show all consumers</a></p>}
      <div class="charts">{known.map((f) => <Stored key={f.node} node={f.node} stored={f.stored} />)}</div>
      <Command verb="forecast" />
    </>
  )
}

// Stored draws what a node has stored, and what it will store.
function Stored({ node, stored }) {
  const points = outlook(stored)
  const values = (name) => points.map((p) => p[name] ?? null)
  const { value, time } = peak(stored)
  return (
    <Chart title={`Node ${node} writes`} times={values('time')} format={sizeRate}
      lines={[{ label: 'measured', values: values('measured') }, { label: 'expected', values: values('mean') }]}
      range={{ label: '90% range', low: values('low'), high: values('high') }}>
      <small class="basis">
        {byPresentRate(stored) ? `from the present rate of ${sizeRate(value)}` : `learned: peak of ${sizeRate(value)} at ${moment(time, 11, 16)}`}
      </small>
    </Chart>
  )
}
