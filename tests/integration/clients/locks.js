// redlock: a lock never has two holders at once. A holder keeps it until it releases it or until the time is
// over for which it was granted, whichever is first.
'use strict';

const { default: Redlock } = require('redlock');
const { run, sleep } = require('./program.js');

const CONTENDERS = 3; // for each lock
const LOCK_MS = 2000;
const LONG_MS = 300; // so long that a server can end and come back meanwhile
const SHORT_MS = 5;
// redlock counts a lock's time from its first attempt, so each attempt is a call of its own.
const SETTINGS = { retryCount: 0 };

run(['held long', 'held shortly', 'extended'], async (context) => {
  const holders = {};

  // For each lock that redlock grants or extends. Its expiration is 0 once it is released.
  const hold = (name, lock) => {
    if (Date.now() >= lock.expiration) return; // the answer came too late
    if (Date.now() < holders[name]?.expiration) context.fault(`two holders of ${name}`);
    holders[name] = lock;
  };

  const contend = async (name, holdMs) => {
    const redlock = new Redlock([await context.connect()], SETTINGS);
    redlock.on('error', (error) => {
      if (error.name !== 'ResourceLockedError') context.log.note(error);
    });
    return context.repeat(async (n) => {
      let lock = await redlock.acquire([name], LOCK_MS).catch(() => null);
      if (!lock) return sleep(10 + 10 * Math.random());
      hold(name, lock);
      await sleep(holdMs);
      if (n % 3 === 0) {
        lock = await redlock.extend(lock, LOCK_MS);
        hold(name, lock);
        context.did('extended');
      }
      await redlock.release(lock);
      context.did(name);
    });
  };

  const contenders = [];
  for (let i = 0; i < CONTENDERS; ++i) {
    contenders.push(contend('held long', LONG_MS), contend('held shortly', SHORT_MS));
  }
  return () => Promise.all(contenders);
});
