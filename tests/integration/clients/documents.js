// Calls every JSON method of node-redis, and fails unless it returns what it does on Redis.
// Usage: node documents.js LIBRARY PORT RESP
const assert = require('node:assert/strict');

const [library, port, resp] = process.argv.slice(2);

async function main() {
  const client = require(library).createClient({ socket: { port: Number(port) }, RESP: Number(resp) });
  await client.connect();
  const json = client.json;
  const expect = async (call, wanted) => assert.deepEqual(await call, wanted);
  const user = { name: 'Zoë', visits: 1, admin: false, tags: ['a'], address: { city: 'Oslo', floor: null } };

  await expect(json.set('user', '$', user), 'OK');
  await expect(json.set('user', '$', {}, { NX: true }), null);
  await expect(json.get('user'), user);
  await expect(json.get('user', { path: ['$.name', '$..city'] }), { '$.name': ['Zoë'], '$..city': ['Oslo'] });
  await expect(json.mSet([{ key: 'other', path: '$', value: { name: 'Max' } }]), 'OK');
  await expect(json.mGet(['user', 'other', 'none'], '$.name'), [['Zoë'], ['Max'], null]);
  await expect(json.merge('user', '$.address', { floor: null, zip: 150 }), 'OK');
  await expect(json.objKeys('user', path('$.address')), [['city', 'zip']]);
  await expect(json.objLen('user'), 5);
  await expect(json.numIncrBy('user', '$.visits', 2), [3]);
  await expect(json.numMultBy('user', '$.visits', 1.5), [4.5]);
  await expect(json.arrAppend('user', '$.tags', 'b', { c: 1 }), [3]);
  await expect(json.arrInsert('user', '$.tags', 0, 'first'), [4]);
  await expect(json.arrIndex('user', '$.tags', 'b'), [2]);
  await expect(json.arrPop('user', path('$.tags')), [{ c: 1 }]);
  await expect(json.arrTrim('user', '$.tags', 1, -1), [2]);
  await expect(json.arrLen('user', path('$.tags')), [2]);
  await expect(json.strLen('user', path('$.name')), [4]);
  await expect(json.type('user', path('$.tags')), ['array']);
  if (library === 'redis-4') {
    await expect(json.strAppend('user', '$.name', '!'), [5]);
  } else {
    await expect(json.strAppend('user', '!', { path: '$.name' }), [5]);
    await expect(json.toggle('user', '$.admin'), [1]);
    await expect(json.clear('user', { path: '$.tags' }), 1);
  }
  await expect(json.del('user', path('$.address.*')), 2);
  await expect(client.multi().json.forget('other').json.get('other').exec(), [1, null]);
  await client.quit();
}

// Version 5 has moved optional paths into an object.
function path(text) {
  return library === 'redis-4' ? text : { path: text };
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
