// Does what an operator's assistant would, with the official TypeScript client and without a language model.
//
//	node assistant.js TASK COMMAND...
import assert from 'node:assert/strict'
import { setTimeout } from 'node:timers/promises'
import { Client } from '@modelcontextprotocol/sdk/client/index.js'
import { StdioClientTransport } from '@modelcontextprotocol/sdk/client/stdio.js'

const [task, command, ...args] = process.argv.slice(2)
const client = new Client({ name: 'assistant', version: '1' })
client.onerror = (error) => assert.fail(error) // such as a line on stdout that is no message

// call returns the data of an answer: result, error and notes.
async function call(name, input = {}) {
  const { content, isError } = await client.callTool({ name, arguments: input })
  assert.ok(Buffer.byteLength(content[0].text) <= 32 * 1024)
  const data = JSON.parse(content[0].text).untrusted_data
  assert.equal(Boolean(isError), 'error' in data)
  return data
}

async function ask(name, input) {
  const { result, error } = await call(name, input)
  assert.equal(error, undefined)
  return result
}

// until asks until find finds something in the result. The test ends a task that takes too long.
async function until(name, input, find) {
  for (;;) {
    const found = find(await ask(name, input))
    if (found) return found
    await setTimeout(200)
  }
}

const confirmation = ({ preview_id, command }) => ({ preview_id, command })
const throttled = (report) => report.findings.find((f) => f.kind === 'quota-reached')

const tasks = {
  async undoQuota() {
    console.log('finding:', (await until('findings', {}, throttled)).what)
    const reached = (quota) => quota.limits.find((limit) => limit.reached)
    const quota = await until('quotas', {}, (all) => all.find(reached))
    const { who } = quota
    const { name } = reached(quota)
    const cause = await until('timeline', { changes: true, since: '10m' }, ({ events }) =>
      events.find((event) => event.kind === 'quota-changed' && event.undo?.startsWith(`tidewire quota set ${who} `)),
    )
    console.log('event:', cause.text)
    assert.equal(cause.user, 'admin')
    const { before } = cause.changes.find((change) => change.field === name)

    const preview = await ask('preview_quota', { who, [name]: before })
    console.log('preview:', preview.command)
    assert.deepEqual(preview.changes.filter((c) => c.before !== c.after), [{ field: name, before: '1KiB', after: before }])
    assert.equal((await ask('quotas', { who }))[0].limits.find((limit) => limit.name === name).limit, 1024)

    await ask('confirm_change', confirmation(preview))
    assert.equal((await call('confirm_change', confirmation(preview))).error.id, 'TW-6066')
    await until('timeline', { kind: ['quota'] }, ({ events }) => events[0].user === 'ann')
  },

  async mayOnlyRead() {
    const { tools } = await client.listTools()
    assert.ok(tools.length > 0 && tools.every((tool) => tool.annotations.readOnlyHint))
    for (const { name, inputSchema } of tools) {
      if (inputSchema.required.length === 0) await ask(name)
    }
    assert.deepEqual((await ask('records', { filter: 'payroll' })).map((record) => record.value), ['secret'])
    await assert.rejects(call('preview_quota', { who: 'shop', publish_bytes: 'none' }), /unknown tool/)
  },

  async hasFewPermissions() {
    assert.deepEqual((await ask('streams')).map((stream) => stream.name), ['orders'])
    assert.deepEqual((await ask('quotas')).map((quota) => quota.who), ['intern'])
    assert.doesNotMatch(JSON.stringify(await ask('timeline')), /payroll|7 ?MiB/)
    assert.equal(throttled(await ask('findings')), undefined)
    assert.equal((await ask('records', { filter: 'orders.>', count: 3 })).length, 3)
    assert.equal((await call('records', { filter: 'payroll' })).error.id, 'TW-1007')
    assert.equal((await call('preview_quota', { who: 'shop', publish_bytes: 'none' })).error.id, 'TW-1007')
    assert.equal((await call('preview_cluster', { drain: 2 })).error.id, 'TW-1007')
    assert.equal((await call('confirm_change', confirmation(await ask('preview_cluster', { autopilot: 'on' })))).error.id, 'TW-1007')
  },

  async drainAndUndrain() {
    const second = (cluster) => cluster.nodes.find((node) => node.id === 2)
    const preview = await ask('preview_cluster', { drain: 2 })
    assert.ok(!second(await ask('cluster')).drained)
    await ask('confirm_change', confirmation(preview))
    await until('cluster', {}, (cluster) => second(cluster).drained && second(cluster).leads === 0)
    await ask('confirm_change', confirmation(await ask('preview_cluster', { undrain: 2 })))
    await until('cluster', {}, (cluster) => !second(cluster).drained)
  },
}

await client.connect(new StdioClientTransport({ command, args }))
try {
  await tasks[task]()
} finally {
  await client.close()
}
