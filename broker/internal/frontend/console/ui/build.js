// Builds ../dist from src. It also writes ../dist.sum with the hash of each source and each result, which a Go test compares with the files.
import { createHash } from 'node:crypto'
import { copyFileSync, readFileSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { build } from 'esbuild'

process.chdir(new URL('..', import.meta.url).pathname)
rmSync('dist', { recursive: true, force: true })
await build({
  absWorkingDir: process.cwd(),
  entryPoints: { console: 'ui/src/main.jsx' },
  outdir: 'dist',
  bundle: true,
  minify: true,
  lineLimit: 500,
  format: 'esm',
  target: 'es2022',
  jsx: 'automatic',
  jsxImportSource: 'preact',
  banner: { js: '/* Contains libraries of others: see licences.txt. */' },
})
for (const name of ['index.html', 'icon.svg']) copyFileSync(`ui/src/${name}`, `dist/${name}`)

const libraries = Object.entries(JSON.parse(readFileSync('ui/package.json')).dependencies)
writeFileSync('dist/licences.txt', libraries.map(([name, version]) =>
  `${'='.repeat(80)}\n${name} ${version}\nSource: https://www.npmjs.com/package/${name}/v/${version}\n\n` +
  `${readFileSync(`ui/node_modules/${name}/LICENSE`, 'utf8').trim()}\n\n`).join(''))

const below = (dir) => readdirSync(dir, { recursive: true }).map((name) => `${dir}/${name}`).filter((name) => statSync(name).isFile())
const files = ['ui/build.js', 'ui/package.json', 'ui/package-lock.json', ...below('ui/src'), ...below('dist')].sort()
writeFileSync('dist.sum', files.map((name) => `${createHash('sha256').update(readFileSync(name)).digest('hex')}  ${name}\n`).join(''))
