// rate-limiter-flexible: several clients together get no more than the limit, and a used
// limit stays used. A call whose outcome is unknown may count.
'use strict';

const { RateLimiterRedis } = require('rate-limiter-flexible');
const { run, sleep } = require('./program.js');

const POINTS = 20;
const CALLERS = 3;
const WINDOW_SECONDS = 1;

// Resolves to whether the call is allowed. Rejects if the store fails.
async function consume(limiter, key) {
  try {
    await limiter.consume(key);
    return true;
  } catch (rejection) {
    if (rejection instanceof Error) throw rejection;
    return false;
  }
}

run(['limit used up', 'window reopened'], async (context) => {
  const useRedisPackage = !context.library.startsWith('ioredis');
  const limiters = [];
  const windows = [];
  for (let i = 0; i < CALLERS; ++i) {
    const storeClient = await context.connect();
    limiters.push(new RateLimiterRedis({ storeClient, useRedisPackage, points: POINTS, duration: 3600 }));
    windows.push(new RateLimiterRedis({ storeClient, useRedisPackage, points: 1, duration: WINDOW_SECONDS }));
  }
  const used = [];

  const useUp = async (n) => {
    const key = `user-${n}`;
    const errors = context.log.total();
    let allowed = 0;
    await Promise.all(limiters.map(async (limiter) => {
      while (await context.persist(() => consume(limiter, key))) ++allowed;
    }));
    used.push(key);
    if (allowed > POINTS) context.fault(`${key}: ${allowed} of ${POINTS} calls were allowed`);
    if (allowed < POINTS && errors === context.log.total()) context.fault(`${key}: only ${allowed} calls`);
    context.did('limit used up');
  };

  // One call is allowed in each window.
  const reopen = async (key) => {
    let lastBegan = 0;
    await context.repeat(async (n) => {
      const began = Date.now();
      if (!(await context.persist(() => consume(windows[n % CALLERS], key)))) return sleep(20);
      if (Date.now() - lastBegan < WINDOW_SECONDS * 1000) context.fault(`${key}: two calls in one window`);
      lastBegan = began;
      context.did('window reopened');
    });
  };

  const loops = [context.repeat(useUp), ...Array.from({ length: 5 }, (_, i) => reopen(`window-${i}`))];
  return async () => {
    await Promise.all(loops);
    for (const key of used) {
      if (await context.persist(() => consume(limiters[0], key))) context.fault(`${key} was forgotten`);
    }
  };
});
