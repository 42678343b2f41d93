// An OpenID provider on loopback for tests: oidc-provider with a few users and clients. ../README.md says how to use it.
import { execFileSync } from 'node:child_process'
import { generateKeyPairSync, randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:https'
import { text } from 'node:stream/consumers'
import Provider, { errors } from 'oidc-provider'

const dir = process.argv[2]
if (!dir) throw new Error('usage: node issuer.js DIR')
mkdirSync(dir, { recursive: true })
process.chdir(dir)

const resource = 'urn:tidewire'
const day = 24 * 60 * 60
// The groups of each user and each client. Those of crowd are as long as the ids that Microsoft Entra sends.
const groups = {
  ann: ['admins', 'web'],
  bob: ['web'],
  orders: ['services'],
  crowd: [...Array.from({ length: 199 }, (_, i) => `00000000-0000-4000-8000-${String(i).padStart(12, '0')}`), 'services'],
}

const newKey = () => ({ ...generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ format: 'jwk' }), kid: randomUUID() })

// The state is in a file, so that a restart keeps the port, the keys and the refresh tokens. The first key signs.
const state = existsSync('state.json') ? JSON.parse(readFileSync('state.json')) : { port: 0, lifetime: 300, consoles: [], keys: [newKey()], models: {} }
function save() {
  writeFileSync('state.new', JSON.stringify(state))
  renameSync('state.new', 'state.json')
}

// Models stores the sessions, grants, codes and tokens of oidc-provider, which itself checks whether they have expired.
class Models {
  constructor(name) { this.all = state.models[name] ??= {} }
  async find(id) { return structuredClone(this.all[id]) }
  async findByUid(uid) { return this.find(this.ids('uid', uid)[0]) }
  async findByUserCode(code) { return this.find(this.ids('userCode', code)[0]) }
  async upsert(id, payload) { this.all[id] = structuredClone(payload); save() }
  async consume(id) { this.all[id].consumed = Math.floor(Date.now() / 1000); save() }
  async destroy(id) { delete this.all[id]; save() }
  async revokeByGrantId(grant) { for (const id of this.ids('grantId', grant)) await this.destroy(id) }
  ids(field, value) { return Object.keys(this.all).filter((id) => this.all[id][field] === value) }
}

// The default pages of oidc-provider load fonts from the internet. These load nothing.
const page = (title, body = '') => `<!doctype html><html lang="en"><title>${title}</title><link rel="icon" href="data:,"><h1>${title}</h1>${body}`
const deviceForm = (id) => (ctx, form) => (ctx.body = page('Connect a device', `${form}<button form="op.${id}">Continue</button>`))

function newProvider() {
  const service = (name) => ({ client_id: name, client_secret: 'secret', grant_types: ['client_credentials'], response_types: [] })
  const people = {
    client_id: 'people',
    token_endpoint_auth_method: 'none',
    grant_types: ['authorization_code', 'refresh_token', 'urn:ietf:params:oauth:grant-type:device_code'],
    redirect_uris: ['https://127.0.0.1:7420/console', ...state.consoles],
  }
  const lifetime = () => state.lifetime
  return new Provider(url, {
    adapter: Models,
    jwks: { keys: state.keys },
    cookies: { keys: ['test'] },
    clients: [people, service('orders'), service('crowd')],
    clientBasedCORS: (_, origin, client) => client.redirectUris.some((uri) => new URL(uri).origin === origin),
    claims: { openid: ['sub'], profile: ['groups'], email: ['email'] },
    conformIdTokenClaims: false,
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, email: `${sub}@example.org`, groups: groups[sub] }) }),
    extraTokenClaims: (_, token) => ({ groups: groups[token.accountId ?? token.clientId] }),
    ttl: { AccessToken: lifetime, ClientCredentials: lifetime, IdToken: lifetime, DeviceCode: 600, Grant: day, Interaction: day, RefreshToken: day, Session: day },
    renderError: (ctx, out) => Object.assign(ctx, { type: 'text', body: JSON.stringify(out) }),
    features: {
      devInteractions: { enabled: false },
      rpInitiatedLogout: { enabled: false },
      clientCredentials: { enabled: true },
      deviceFlow: {
        enabled: true,
        userCodeInputSource: deviceForm('deviceInputForm'),
        userCodeConfirmSource: deviceForm('deviceConfirmForm'),
        successSource: (ctx) => (ctx.body = page('The device is connected')),
      },
      resourceIndicators: {
        defaultResource: (_, client, oneOf) => oneOf ?? (client.clientId === 'people' ? undefined : resource),
        getResourceServerInfo: (_, asked) => {
          if (asked !== resource) throw new errors.InvalidTarget()
          return { audience: 'tidewire', scope: 'profile', accessTokenFormat: 'jwt' }
        },
      },
    },
  })
}

// grant records that a user agrees to all that a client has asked for.
function grant(accountId, params) {
  const g = new provider.Grant({ accountId, clientId: params.client_id })
  g.addOIDCScope(params.scope)
  if (params.resource) g.addResourceScope(params.resource, 'profile')
  return g.save()
}

// interact asks the user for a name. There are no passwords.
async function interact(req, res, form) {
  const { params } = await provider.interactionDetails(req, res)
  if (req.method === 'GET') {
    res.setHeader('Content-Type', 'text/html')
    return res.end(page('Test issuer', '<form method="post"><label>User <input name="user"></label><button>Allow</button><button name="deny">Deny</button></form>'))
  }
  const accountId = form.get('user')
  return provider.interactionFinished(req, res, form.has('deny')
    ? { error: 'access_denied', error_description: 'the user said <b>no</b>' }
    : { login: { accountId }, consent: { grantId: await grant(accountId, params) } })
}

// controls are what a test can do with POST /test/NAME.
const controls = {
  rotate: () => state.keys.unshift(newKey()),
  retire: () => state.keys.splice(1),
  lifetime: (form) => (state.lifetime = Number(form.get('seconds'))),
  console: (form) => state.consoles.push(form.get('url')),
  revoke: () => (state.models.RefreshToken = {}),
  approve: async (form) => {
    const code = await provider.DeviceCode.findByUserCode(form.get('code').replaceAll('-', ''))
    const accountId = form.get('user')
    const { scope, resource } = code.params
    await Object.assign(code, { accountId, scope, resource, grantId: await grant(accountId, code.params) }).save()
  },
}

async function serve(req, res) {
  const [, tree, name] = req.url.split('/')
  if (tree !== 'interaction' && tree !== 'test') return provider.callback()(req, res)
  const form = new URLSearchParams(await text(req))
  if (tree === 'interaction') return interact(req, res, form)
  await controls[name](form)
  save()
  provider = newProvider()
  res.end()
}

if (!existsSync('server.crt')) {
  const certify = (name, ...more) => execFileSync('openssl', ['req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-days', '30',
    '-subj', `/CN=test issuer ${name}`, '-keyout', `${name}.key`, '-out', `${name}.crt`, ...more], { stdio: 'pipe' })
  certify('ca', '-addext', 'keyUsage=critical,keyCertSign')
  certify('server', '-CA', 'ca.crt', '-CAkey', 'ca.key', '-addext', 'subjectAltName=IP:127.0.0.1', '-addext', 'basicConstraints=CA:FALSE')
}
const server = createServer({ key: readFileSync('server.key'), cert: readFileSync('server.crt') },
  (req, res) => serve(req, res).catch((error) => res.writeHead(500).end(error.stack)))
await once(server.listen(state.port, '127.0.0.1'), 'listening')
state.port = server.address().port
save()
const url = `https://127.0.0.1:${state.port}`
let provider = newProvider()
console.log(`ready at ${url}`)
