// socket.io with its Redis adapter: visitors of two servers hear each other and are counted by both, and
// again after a failover. Messages may be lost meanwhile, as with Redis.
'use strict';

const { once } = require('node:events');
const http = require('node:http');
const { createAdapter } = require('@socket.io/redis-adapter');
const { Server } = require('socket.io');
const { io } = require('socket.io-client');
const { run, sleep } = require('./program.js');

const HEARD_MS = 500;

// Resolves to the server and to a visitor of it, who has entered the room.
async function openServer(context) {
  const site = http.createServer();
  // The adapter does not await PUBLISH, so an unguarded program must not let its own library fail that command.
  const patient = { commandTimeout: undefined, maxRetriesPerRequest: null };
  const adapter = createAdapter(await context.connect(context.unguarded ? patient : {}), await context.connect(patient),
    { requestsTimeout: HEARD_MS });
  const server = new Server(site, { adapter });
  server.on('connection', (socket) => {
    socket.join('room');
    socket.on('to all', (text) => server.emit('all', text));
    socket.on('to room', (text) => server.to('room').emit('room', text));
    socket.emit('entered');
  });
  site.listen(0, '127.0.0.1');
  await once(site, 'listening');
  const visitor = io(`http://127.0.0.1:${site.address().port}`, { transports: ['websocket'] });
  await new Promise((resolve) => visitor.once('entered', resolve));
  return { server, visitor };
}

async function speak(from, to, event, text) {
  const heard = new Promise((resolve) => to.on(event, (got) => got === text && resolve(true)));
  from.emit(`to ${event}`, text);
  const result = await Promise.race([heard, sleep(HEARD_MS)]);
  to.off(event);
  if (!result) throw new Error('not heard');
}

run(['heard by all', 'heard in room', 'counted'], async (context) => {
  const sites = [await openServer(context), await openServer(context)];
  const talk = context.repeat(async (n) => {
    const [here, there] = n % 2 ? sites : [...sites].reverse();
    await speak(here.visitor, there.visitor, 'all', `all ${n}`);
    context.did('heard by all');
    await speak(here.visitor, there.visitor, 'room', `room ${n}`);
    context.did('heard in room');
    if ((await here.server.fetchSockets()).length !== 2) throw new Error('not heard');
    context.did('counted');
  });
  return () => talk;
});
