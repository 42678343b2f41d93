import { render } from 'preact'
import 'uplot/dist/uPlot.min.css'
import './style.css'
import { App } from './app.jsx'
import { escapeAllText } from './printable.js'

escapeAllText()
render(<App />, document.getElementById('app'))
