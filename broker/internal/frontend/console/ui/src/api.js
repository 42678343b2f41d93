// The calls to the node (calls.go). Numbers of 64 bits arrive as strings, bytes in base64, and durations like "1.5s".
import { fromText, toBase64 } from './bytes.js'
import { currentToken } from './credentials.js'

// CallError is a refusal by the node. Its status is 0 if the node did not answer. It has the fields of failure in answer.go.
export class CallError extends Error {
  constructor(status, { message, ...details }) {
    super(message)
    Object.assign(this, { status }, details)
  }
}

/** @returns {CallError} the error for a node that does not answer */
export const noAnswer = () => new CallError(0, { message: 'the node does not answer' })

// callMs ends a call to a node that hangs. A node that works answers within half of it (callTimeout in answer.go).
const callMs = 30_000

// call makes one call. If the node does not know who the user is, the window also gets the event "unknown-user".
export function call(name, request = {}, signal) {
  const ends = AbortSignal.any([AbortSignal.timeout(callMs), signal].filter(Boolean))
  return post(name, { 'Content-Type': 'application/json' }, JSON.stringify(request), ends)
}

// checkedBytes is the size of a value above which the page asks before it uploads. The node skips a smaller body that it refuses, and
// keeps the connection.
const checkedBytes = 128 << 10

// upload publishes a message, and returns the ack (publish.go). The value is a Blob or a File.
export async function upload(message, value) {
  if (value.size > checkedBytes) await call('CheckUpload', { subject: message.subject, valueBytes: value.size })
  const bytes = await value.arrayBuffer().catch(() => { // fetch would report this as a network error
    throw new Error('the file has changed or cannot be read: choose it again')
  })
  const json = fromText(JSON.stringify({ message }))
  const { ack } = await post('Produce', { 'Content-Type': 'application/octet-stream', 'Tidewire-Json-Bytes': json.length }, new Blob([json, bytes]))
  return ack
}

async function post(name, headers, sent, signal) {
  const token = await currentToken()
  if (token) headers.Authorization = `Bearer ${token}`
  let response, text
  try {
    response = await fetch(`/console/api/${name}`, { method: 'POST', headers, body: sent, signal })
    text = await response.text()
  } catch {
    throw noAnswer()
  }
  const body = response.headers.get('Content-Type') === 'application/json' ? JSON.parse(text) : { message: text.trim() }
  if (response.ok) return body
  const error = new CallError(response.status, body)
  if (error.status === 401) dispatchEvent(new CustomEvent('unknown-user', { detail: error }))
  throw error
}

// newID returns an id with which a change is safe to repeat.
export const newID = () => toBase64(crypto.getRandomValues(new Uint8Array(12)))

// pages returns all pages of a list.
async function pages(name, request, signal) {
  const all = []
  do {
    all.push(await call(name, { ...request, pageSize: 1000, pageToken: all.at(-1)?.nextPageToken }, signal))
  } while (all.at(-1).nextPageToken)
  return all
}

export const listStreams = async (request, signal) => (await pages('ListStreams', request, signal)).flatMap((page) => page.streams)

export async function listConsumers(request, signal) {
  const all = await pages('ListConsumers', request, signal)
  return { consumers: all.flatMap((page) => page.consumers), unanswered: all[0].unanswered }
}

export async function listClients(signal) {
  const all = await pages('ListClients', {}, signal)
  const unlisted = new Map(all.flatMap((page) => page.unlisted).map((u) => [u.node, u]))
  return { clients: all.flatMap((page) => page.clients), unlisted: [...unlisted.values()] }
}
