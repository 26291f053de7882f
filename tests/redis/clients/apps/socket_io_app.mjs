// Socket.IO with its Redis adapter: a server at each node, and a browser at each server.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { load, nodes, waitUntil } from './common.mjs'

const { createAdapter } = load('@socket.io/redis-adapter')

const sites = await Promise.all(
  nodes.map(async (socket, index) => {
    const publisher = load('redis').createClient({ socket })
    const subscriber = publisher.duplicate()
    await Promise.all([publisher.connect(), subscriber.connect()])
    const http = createServer().listen(0, '127.0.0.1')
    await once(http, 'listening')
    const server = new (load('socket.io').Server)(http, { adapter: createAdapter(publisher, subscriber) })
    server.on('connection', client => client.join(index === 0 ? 'first' : 'others'))
    server.on('index', answer => answer(index))
    const browser = load('socket.io-client').io(`http://127.0.0.1:${http.address().port}`)
    const received = []
    browser.on('news', text => received.push(text))
    browser.on('question', answer => answer(index))
    await once(browser, 'connect')
    await subscriber.ping() // the adapter has subscribed
    return { server, received }
  }),
)

const { server } = sites[0]
const texts = Array.from({ length: 100 }, (_, n) => `text ${n}`)
server.to('others').emit('news', 'not for the first')
for (const text of texts) server.emit('news', text)
await waitUntil('all browsers have the news', () => sites.every(site => site.received.includes(texts.at(-1))))
assert.deepEqual(sites.map(site => site.received), [texts, ...Array(2).fill(['not for the first', ...texts])])

// These wait for as many answers as PUBSUB NUMSUB counts servers.
assert.equal((await server.fetchSockets()).length, 3)
assert.deepEqual((await server.serverSideEmitWithAck('index')).sort(), [1, 2])
assert.deepEqual((await server.timeout(30000).emitWithAck('question')).sort(), [0, 1, 2])
process.exit(0)
