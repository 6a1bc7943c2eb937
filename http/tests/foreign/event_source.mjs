// event_source.mjs STRANDLINE DIRECTORY: checks that an EventSource reconnects without missing or repeating
// an event. If it reconnects too late, it gets a gap.
import assert from 'node:assert/strict'
import {spawn} from 'node:child_process'
import {once} from 'node:events'
import net from 'node:net'
import {createInterface} from 'node:readline'
import {EventSource} from 'eventsource'

const [strandline, directory] = process.argv.slice(2)
const children = new Set()
process.on('exit', () => children.forEach(child => child.kill()))
let awaited = 'a server'
process.on('SIGTERM', () => {
  console.log(`node, eventsource: timed out waiting for ${awaited}`)
  process.exit(1)
})

async function serve(name, ...flags) {
  const child = spawn(strandline, ['serve', `${directory}-${name}`, '--listen', '127.0.0.1:0', ...flags], {stdio: ['ignore', 'pipe', 'inherit']})
  children.add(child)
  const [line] = await once(createInterface(child.stdout), 'line')
  const address = new URL(line.split(' ').at(-1))
  const end = async () => {
    child.kill()
    const [status] = await once(child, 'exit')
    children.delete(child)
    assert.equal(status, 0, 'the server exits with status 0')
  }
  return {port: Number(address.port), events: `${address.origin}/v1/events`, origin: address.origin, end}
}

// A proxy between client and server. It ends each connection after a number of bytes, and can refuse new
// ones.
class Proxy {
  budgets = []
  isRefusing = false
  port
  lastEventIds = []
  #sockets = new Set()
  #server

  static async to(port) {
    const proxy = new Proxy()
    proxy.port = port
    proxy.#server = net.createServer(client => proxy.#connect(client))
    proxy.#server.listen(0, '127.0.0.1')
    await once(proxy.#server, 'listening')
    return proxy
  }

  get events() {
    return `http://127.0.0.1:${this.#server.address().port}/v1/events`
  }

  cut() {
    this.#sockets.forEach(socket => socket.destroy())
  }

  end() {
    this.#server.close()
    this.cut()
  }

  #connect(client) {
    client.on('error', () => {})
    if (this.isRefusing) {
      client.destroy()
      return
    }
    let left = this.budgets.shift() ?? Infinity
    const server = net.connect(this.port, '127.0.0.1')
    for (const [socket, other] of [[client, server], [server, client]]) {
      this.#sockets.add(socket)
      socket.on('error', () => {})
      socket.on('close', () => {
        this.#sockets.delete(socket)
        other.destroy()
      })
    }
    client.on('data', bytes => {
      this.lastEventIds.push(/^last-event-id: (.*)\r$/im.exec(bytes.toString())?.[1])
      server.write(bytes)
    })
    server.on('data', bytes => {
      const part = bytes.subarray(0, left)
      left -= part.length
      client.write(part, () => left > 0 || client.destroy())
    })
  }
}

// Records the messages of an EventSource, in their order.
class Recorder {
  all = []
  #waiting

  constructor(url) {
    this.source = new EventSource(url)
    for (const type of ['open', 'error', 'order', 'strandline.live', 'strandline.subscribed', 'strandline.gap', 'strandline.awaiting_ack', 'strandline.shutdown', 'strandline.ended']) {
      this.source.addEventListener(type, message => {
        this.all.push(message)
        this.#waiting?.()
      })
    }
  }

  of(type) {
    return this.all.filter(message => message.type === type)
  }

  get ids() {
    return this.of('order').map(message => Number(message.lastEventId))
  }

  // Waits until `count` messages of a type have arrived. Returns the last of them.
  async until(type, count) {
    while (this.of(type).length < count) {
      awaited = `${count} of ${type}; received ${this.all.map(message => `${message.type} ${message.lastEventId ?? ''}`)}`
      await new Promise(resolve => (this.#waiting = resolve))
    }
    return this.of(type)[count - 1]
  }
}

let published = 0
async function publish(server, count, data = 'x') {
  const events = Array.from({length: count}, () => ({specversion: '1.0', id: `${++published}`, source: '/shop', type: 'order', data}))
  const headers = {'content-type': 'application/cloudevents-batch+json'}
  const answer = await fetch(server.events, {method: 'POST', headers, body: JSON.stringify(events)})
  assert.equal(answer.status, 201, await answer.clone().text())
  return (await answer.json()).sequences.at(-1)
}

const upTo = (first, last) => Array.from({length: last - first + 1}, (_, at) => first + at)

// The connection breaks in the middle of a line, between events and in the head of an answer. Then the server
// restarts.
async function reconnects() {
  let server = await serve('cut')
  const proxy = await Proxy.to(server.port)
  await publish(server, 50)
  proxy.budgets = [700, 60, 1_501]
  const received = new Recorder(`${proxy.events}?last_sequence=0`)
  await received.until('order', 50)
  proxy.cut()
  await publish(server, 1)
  await received.until('order', 51)
  assert.equal(proxy.lastEventIds.length, 5)
  assert.deepEqual(proxy.lastEventIds.slice(1, 3), Array(2).fill(proxy.lastEventIds[1]), 'the second connection broke before an event')
  assert.ok(Number(proxy.lastEventIds[1]) > 0 && Number(proxy.lastEventIds[3]) > Number(proxy.lastEventIds[1]), `${proxy.lastEventIds}`)
  assert.equal(proxy.lastEventIds[4], '50')
  // Another program may get the port of the ended server.
  proxy.isRefusing = true
  await server.end()
  await received.until('strandline.shutdown', 1)
  server = await serve('cut')
  proxy.port = server.port
  proxy.isRefusing = false
  await publish(server, 2)
  await received.until('order', 53)
  assert.deepEqual(received.ids, upTo(1, 53))
  assert.deepEqual(received.of('order').map(message => JSON.parse(message.data).id), upTo(1, 53).map(String))
  assert.equal(received.of('strandline.gap').length, 0)
  received.source.close()
  proxy.end()
  await server.end()
}

// Returns the numbers of all events, starting with the page at `url`.
async function readPages(url) {
  const numbers = []
  while (url) {
    const page = await fetch(url, {headers: {accept: 'application/cloudevents-batch+json'}})
    numbers.push(...(await page.json()).map(event => Number(event.strandlineseq)))
    const next = page.headers.get('link')?.match(/^<(.*)>; rel="next"$/)
    url = next && new URL(next[1], url)
  }
  return numbers
}

// While the client is disconnected, more events are published than a replay delivers.
async function getsGapAfterLongAbsence() {
  published = 0
  const server = await serve('late', '--replay-limit', '1000')
  const proxy = await Proxy.to(server.port)
  await publish(server, 3)
  const received = new Recorder(`${proxy.events}?last_sequence=0`)
  await received.until('order', 3)
  proxy.isRefusing = true
  proxy.cut()
  await publish(server, 1_001)
  proxy.isRefusing = false
  const gap = await received.until('strandline.gap', 1)
  const events = '/v1/events?after=3&before=1005'
  const wanted = {from: 4, to: 1_004, count: 1_001, reason: 'too_many', resume_after: 1_004, events}
  assert.deepEqual([JSON.parse(gap.data), gap.lastEventId], [wanted, '1004'])
  assert.deepEqual(await readPages(new URL(events, proxy.events)), upTo(4, 1_004))
  await publish(server, 1)
  await received.until('order', 4)
  proxy.cut()
  await publish(server, 1)
  await received.until('order', 5)
  assert.deepEqual(received.ids, [1, 2, 3, 1_005, 1_006])
  assert.equal(received.of('strandline.gap').length, 1)
  received.source.close()
  proxy.end()
  await server.end()
}

// Retention has dropped the events that the client needs.
async function getsGapAfterRetention() {
  let server = await serve('small', '--max-size', '1M')
  let last
  for (let round = 0; round < 40; round++) last = await publish(server, 1, 'x'.repeat(60_000))
  // Retention works in the background. After a restart, it drops nothing until the next event.
  await server.end()
  server = await serve('small', '--max-size', '1M')
  const received = new Recorder(`${server.events}?last_sequence=1`)
  const gap = JSON.parse((await received.until('strandline.gap', 1)).data)
  assert.equal(gap.from, 2)
  await received.until('order', last - gap.resume_after)
  assert.deepEqual(received.ids, upTo(gap.resume_after + 1, last))
  received.source.close()
  await server.end()
}

// A live stream breaks before its first event. The client knows the start position from `strandline.live`.
async function keepsLivePosition() {
  const server = await serve('live')
  await publish(server, 5)
  const proxy = await Proxy.to(server.port)
  const received = new Recorder(proxy.events)
  await received.until('strandline.live', 1)
  proxy.cut()
  const missed = await publish(server, 1)
  await received.until('order', 1)
  assert.deepEqual(received.ids, [missed])
  received.source.close()
  proxy.end()
  await server.end()
}

// A durable subscription repeats no event after the connection breaks, and still waits for the
// acknowledgement. Another connection continues after the last acknowledgement.
async function keepsDurablePosition() {
  const server = await serve('durable')
  const proxy = await Proxy.to(server.port)
  await publish(server, 3)
  const first = new Recorder(`${proxy.events}?subscription=a%20b&last_sequence=0`)
  await first.until('strandline.awaiting_ack', 1)
  proxy.cut()
  const {sequence} = JSON.parse((await first.until('strandline.awaiting_ack', 2)).data)
  assert.deepEqual([first.ids, sequence], [[1, 2, 3], 3])
  const {connection} = JSON.parse((await first.until('strandline.subscribed', 2)).data)
  const body = JSON.stringify({sequence, connection})
  const answer = await fetch(`${server.origin}/v1/subscriptions/a%20b/ack`, {method: 'POST', body})
  assert.equal(answer.status, 204)
  await publish(server, 2)
  await first.until('order', 5)
  assert.deepEqual(first.ids, [1, 2, 3, 4, 5])
  const second = new Recorder(`${server.events}?subscription=a%20b`)
  await first.until('strandline.ended', 1)
  // An open EventSource would reconnect and take the subscription back.
  first.source.close()
  await second.until('order', 2)
  assert.deepEqual(second.ids, [4, 5])
  second.source.close()
  proxy.end()
  await server.end()
}

// With `ack=auto`, the server ends the stream so that the client reconnects and reports its position. No
// event is lost or repeated.
async function reportsPosition() {
  published = 0
  const server = await serve('reports')
  const proxy = await Proxy.to(server.port)
  await publish(server, 3)
  const received = new Recorder(`${proxy.events}?subscription=auto&ack=auto&last_sequence=0`)
  await received.until('strandline.subscribed', 2)
  assert.equal(proxy.lastEventIds[1], '3')
  await publish(server, 1)
  await received.until('order', 4)
  assert.deepEqual(received.ids, [1, 2, 3, 4])
  const {subscriptions: [{acknowledged}]} = await (await fetch(`${server.origin}/v1/subscriptions`)).json()
  assert.equal(acknowledged, 3)
  received.source.close()
  proxy.end()
  await server.end()
}

for (const check of [reconnects, getsGapAfterLongAbsence, getsGapAfterRetention, keepsLivePosition, keepsDurablePosition, reportsPosition]) await check()
console.log('node, eventsource: no event was repeated, and none missed without a gap')
process.exit(0)
