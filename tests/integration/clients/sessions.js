// express-session with connect-redis on two web servers: whoever has logged in stays logged in on both, and
// whoever has logged out stays logged out.
'use strict';

const express = require('express');
const session = require('express-session');
// This package exports its name only to `import`, which does not search NODE_PATH.
const { RedisStore } = require(`${process.env.NODE_PATH}/connect-redis`);
const { run } = require('./program.js');

const VISITORS = 4;

// Answers a request only after the session is stored.
function webServer(client) {
  const app = express();
  app.use(session({ store: new RedisStore({ client }), secret: 'test', resave: false, saveUninitialized: false }));
  app.post('/login/:user', (request, response, next) => {
    request.session.user = request.params.user;
    request.session.save((error) => (error ? next(error) : response.send('welcome')));
  });
  app.get('/user', (request, response) => response.send(request.session.user || 'nobody'));
  app.post('/logout', (request, response, next) => {
    request.session.destroy((error) => (error ? next(error) : response.send('bye')));
  });
  app.use((error, request, response, next) => response.status(503).send(error.message));
  return new Promise((resolve) => {
    const server = app.listen(0, '127.0.0.1', () => resolve(`http://127.0.0.1:${server.address().port}`));
    server.keepAliveTimeout = 0; // Closing an idle connection would race with the next request.
  });
}

async function ask(method, url, cookie) {
  const response = await fetch(url, { method, headers: cookie ? { cookie } : {} });
  const text = await response.text();
  if (response.status !== 200) throw new Error(text);
  return { text, cookie: response.headers.get('set-cookie')?.split(';')[0] };
}

run(['visit'], async (context) => {
  const sites = [await webServer(await context.connect()), await webServer(await context.connect())];
  const users = new Map(); // cookie to the name that every site must know; nobody after the logout

  const check = async (cookie) => {
    for (const site of sites) {
      const { text } = await context.persist(() => ask('GET', `${site}/user`, cookie));
      if (text !== users.get(cookie)) context.fault(`${text} instead of ${users.get(cookie)}`);
    }
  };
  const visitors = Array.from({ length: VISITORS }, (_, i) => context.repeat(async (n) => {
    const user = `user-${i}-${n}`;
    const { cookie } = await ask('POST', `${sites[n % 2]}/login/${user}`);
    users.set(cookie, user);
    await check(cookie);
    if (n % 3 === 0) {
      await context.persist(() => ask('POST', `${sites[(n + 1) % 2]}/logout`, cookie));
      users.set(cookie, 'nobody');
      await check(cookie);
    }
    context.did('visit');
  }));
  return async () => {
    await Promise.all(visitors);
    for (const cookie of users.keys()) await check(cookie);
  };
});
