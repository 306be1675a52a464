// What all programs share. `node <program>.js <library> <mode> <port,…>` works until it is told to end,
// whatever happens to the servers. It reads lines from stdin and answers each with a line of JSON:
//   work  once every kind of work has been done again
//   end   with the verdict
// An answer with "failed" is the last.
'use strict';

const readline = require('node:readline');
const { isDeepStrictEqual } = require('node:util');
const { connect } = require('./connections.js');
const { ErrorLog, textOf } = require('./errors.js');

const REPEATS = 5; // of each kind of work
const GIVE_UP_MS = 60_000;

const answer = (fields) => process.stdout.write(`${JSON.stringify(fields)}\n`);
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

class Context {
  constructor(kinds, library, mode, ports) {
    Object.assign(this, { library, mode, ports, ended: false, faults: [], log: new ErrorLog() });
    this.done = Object.fromEntries(kinds.map((kind) => [kind, 0]));
    this.unguarded = Boolean(process.env.UNGUARDED);
    this.lastMs = {};
    this.pauseMs = 0; // the longest time without work of one kind
  }

  // A new client. `settings` are options of the library.
  connect(settings) {
    return connect(this.library, this.mode, this.ports, (error) => this.log.note(error), settings);
  }

  did(kind) {
    ++this.done[kind];
    const now = Date.now();
    this.pauseMs = Math.max(this.pauseMs, now - (this.lastMs[kind] ?? now));
    this.lastMs[kind] = now;
  }

  // Records what must never happen.
  fault(text) {
    if (this.faults.length < 20) this.faults.push(text);
  }

  // Calls `ask` until it succeeds. For operations that may be repeated.
  async persist(ask) {
    for (const deadline = Date.now() + GIVE_UP_MS; ;) {
      try {
        return await ask();
      } catch (error) {
        this.log.note(error);
        if (Date.now() > deadline) throw error;
        await sleep(50);
      }
    }
  }

  // Records a fault unless `ask`, which may be repeated, returns `wanted`.
  async expect(what, ask, wanted) {
    const found = await this.persist(ask);
    if (!isDeepStrictEqual(found, wanted)) this.fault(`${what}: ${JSON.stringify(found)} instead of ${JSON.stringify(wanted)}`);
  }

  async until(what, condition) {
    for (const deadline = Date.now() + GIVE_UP_MS; !(await condition());) {
      if (Date.now() > deadline) throw new Error(`after ${GIVE_UP_MS} ms: ${what}`);
      await sleep(10);
    }
  }

  // Repeats `step` until the test ends. Errors are noted, and the next step follows.
  async repeat(step) {
    for (let n = 0; !this.ended; ++n) {
      try {
        await step(n);
        if (process.env.PAUSE_MS) await sleep(Number(process.env.PAUSE_MS));
      } catch (error) {
        this.log.note(error);
        await sleep(20);
      }
    }
  }

  async workAgain() {
    const before = { ...this.done };
    const missing = () => Object.keys(before).filter((kind) => this.done[kind] < before[kind] + REPEATS);
    await this.until('work is done again', () => missing().length === 0).catch((error) => {
      throw new Error(`${error.message}: ${missing()}; errors: ${JSON.stringify(this.log.counts)}`);
    });
  }
}

// start(context) begins the work and returns a function that waits for its end and judges the outcome.
async function runProgram(kinds, start) {
  const [library, mode, ports] = process.argv.slice(2);
  const context = new Context(kinds, library, mode, ports.split(',').map(Number));
  console.log = (text) => context.log.note(text); // node-redis 5 prints errors
  // BullMQ with node-redis needs this handler. Without it, a command that fails and is not awaited ends the process.
  if (!context.unguarded) process.on('unhandledRejection', (error) => context.log.note(error));
  const finish = await start(context);
  for await (const line of readline.createInterface({ input: process.stdin })) {
    if (line === 'end') break;
    await context.workAgain();
    answer({});
  }
  context.ended = true;
  await finish();
  const { done, pauseMs, faults, log } = context;
  answer({ done, pauseMs, faults, unexpected: log.unexpected, errors: log.counts });
  process.exit(0);
}

module.exports = {
  sleep,
  run: (kinds, start) => runProgram(kinds, start).catch((error) => {
    answer({ failed: textOf(error) });
    process.exit(1);
  }),
};
