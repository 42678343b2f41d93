import { useState } from 'preact/hooks'
import { call, listConsumers } from '../api.js'
import { findings } from '../findings.js'
import { count, rate, size, sizeRate, span, sum } from '../format.js'
import { Chart } from '../parts/chart.jsx'
import { Command } from '../parts/command.jsx'
import { Forecasts } from '../parts/forecasts.jsx'
import { Badge, Facts, Failure, Page, Prose, Section } from '../parts/page.jsx'
import { usePoll } from '../poll.js'
import { mean, perSecond, steps } from '../rates.js'

const firstFindings = 8

export function Overview({ pulses }) {
  const cluster = usePoll(async (signal) => (await call('GetCluster', {}, signal)).cluster, 'cluster', 3000)
  const consumers = usePoll(async (signal) => (await listConsumers({}, signal)).consumers, 'consumers', 5000)
  const samples = pulses.data ?? []
  const latest = samples.at(-1)?.pulses ?? []
  const polls = [cluster, consumers, pulses]
  const error = polls.find((p) => p.error)?.error
  const found = findings({ cluster: cluster.data, samples, consumers: consumers.data })
  const nodes = cluster.data?.nodes
  const disks = nodes?.filter((n) => n.reachable && n.disk)
  const moves = steps(samples)
  const times = moves.map((s) => s.time)
  const line = (label, of, name) => ({ label, values: moves.map((s) => of(s.all, name)) })
  return (
    <Page title="Overview">
      <Failure error={error} stale={cluster.data} />
      <Facts tiles of={[
        ['Nodes up', nodes ? `${nodes.filter((n) => n.reachable).length} of ${nodes.length}` : '–'],
        ['Partitions with a leader', nodes ? count(sum(nodes, (n) => n.leads)) : '–'],
        ['Consumers', consumers.data ? count(consumers.data.length) : '–'],
        ['Connections', latest.length ? count(sum(latest, (p) => p.values.connections ?? 0)) : '–'],
        ['Least free disk', disks?.length ? size(Math.min(...disks.map((n) => n.disk.freeBytes))) : '–'],
      ]} />
      <Section title="What is wrong">
        {found.length > 0 && <Findings all={found} />}
        {!found.length && (polls.every((p) => p.data) && !error
          ? <p class="notice good">The console finds nothing wrong.</p>
          : <p class={error ? 'muted' : 'muted loading'}>{error ? 'Not known.' : 'Loading…'}</p>)}
      </Section>
      <Section title="Now">
        <div class="charts">
          <Chart title="Records" times={times} format={rate} lines={[line('in', perSecond, 'published'), line('out', perSecond, 'delivered')]} />
          <Chart title="Bytes" times={times} format={sizeRate} lines={[line('in', perSecond, 'publishedBytes'), line('out', perSecond, 'deliveredBytes')]} />
          <Chart title="Mean time" times={times} format={span} lines={[line('to ack', mean, 'ack'), line('of a sync', mean, 'fsync')]} />
        </div>
      </Section>
      <Section title="Forecasts"><Forecasts all={latest.map((p) => p.forecast)} /></Section>
    </Page>
  )
}

function Findings({ all }) {
  const [everything, setEverything] = useState(false)
  return (
    <>
      <ul class="findings">
        {(everything ? all : all.slice(0, firstFindings)).map(({ level, text, link, command }) => (
          <li class={level}>
            <Badge level={level}>{level}</Badge>
            <div>
              <p><Prose text={text} /> <a href={link}>Look closer</a></p>
              {command && <Command verb={command[0]} args={command[1]} />}
            </div>
          </li>
        ))}
      </ul>
      {all.length > firstFindings && <p><button onClick={() => setEverything(!everything)}>{everything ? 'Show fewer' : `Show all ${count(all.length)}`}</button></p>}
    </>
  )
}
