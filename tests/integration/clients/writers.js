// Writes hash fields, reads each back at once, and looks for all acknowledged ones at the end. A field is
// written once only, so a write with an unknown outcome does no harm.
'use strict';

const { run } = require('./program.js');

const WRITERS = 8;

function commandsOf(client) {
  if (client.hset) {
    return {
      write: (key, field) => client.hset(key, field, '1'),
      has: (key, field) => client.hexists(key, field),
      fields: (key) => client.hkeys(key),
    };
  }
  return {
    write: (key, field) => client.hSet(key, field, '1'),
    has: (key, field) => client.hExists(key, field),
    fields: (key) => client.hKeys(key),
  };
}

run(['50 writes'], async (context) => {
  const commands = commandsOf(await context.connect());
  const acknowledged = Array.from({ length: WRITERS }, () => []);
  const writers = acknowledged.map((fields, i) => context.repeat(async (n) => {
    const field = String(n);
    await commands.write(`writer:${i}`, field);
    fields.push(field);
    if (!(await commands.has(`writer:${i}`, field))) context.fault(`stale read of writer:${i} ${field}`);
    if (fields.length % 50 === 0) context.did('50 writes');
  }));
  return async () => {
    await Promise.all(writers);
    for (const [i, fields] of acknowledged.entries()) {
      const found = new Set(await context.persist(() => commands.fields(`writer:${i}`)));
      for (const field of fields) {
        if (!found.has(field)) context.fault(`lost writer:${i} ${field}`);
      }
    }
  };
});
