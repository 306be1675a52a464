// Each search method of node-redis works or is refused by name. Usage: PORT PROTOCOL
const assert = require('node:assert/strict');
const { createClient } = require('redis');

async function main(port, RESP) {
  const client = await createClient({ socket: { port }, RESP }).connect();
  const { ft } = client;
  const vector = (x) => Buffer.from(new Float32Array([x]).buffer);
  await ft.create('js', { name: 'TEXT', price: 'NUMERIC' }, { PREFIX: 'js:' });
  await ft.alter('js', {
    kind: 'TAG', v: { type: 'VECTOR', ALGORITHM: 'FLAT', TYPE: 'FLOAT32', DIM: 1, DISTANCE_METRIC: 'L2' } });
  for (const [price, kind] of ['tea', 'tea', 'cup'].entries()) {
    await client.hSet(`js:${price}`, { name: `green ${kind}`, price, kind, v: vector(price) });
  }
  assert.equal((await ft.search('js', 'tea', { RETURN: ['price'] })).documents.length, 2);
  assert.deepEqual((await ft.searchNoContent('js', 'cup')).documents, ['js:2']);
  const STEPS = [{ type: 'GROUPBY', properties: '@kind', REDUCE: { type: 'COUNT', AS: 'n' } },
    { type: 'SORTBY', BY: '@n' }];
  const kinds = (...replies) => replies.flatMap((reply) => reply.results.map((row) => row.kind));
  assert.deepEqual(kinds(await ft.aggregate('js', '*', { STEPS })), ['cup', 'tea']);
  const open = () => ft.aggregateWithCursor('js', '*', { STEPS, COUNT: 1 });
  const first = await open();
  assert.deepEqual(kinds(first, await ft.cursorRead('js', first.cursor)), ['cup', 'tea']);
  assert.equal(await ft.cursorDel('js', (await open()).cursor), 'OK');
  const hybrid = await ft.hybrid('js', {
    SEARCH: { query: 'cup' }, VSIM: { field: '@v', vector: '$v' }, PARAMS: { v: vector(2) } });
  assert.match(JSON.stringify(hybrid.results[0]), /js:2/);
  assert.deepEqual([...await ft.tagVals('js', 'kind')].sort(), ['cup', 'tea']);
  assert.match(await ft.explain('js', 'tea'), /tea/);
  assert.equal((await ft.configGet('DEFAULT_DIALECT')).DEFAULT_DIALECT, '1');
  assert.equal(Number((await ft.info('js')).num_docs), 3);
  assert.ok([...await ft._list()].includes('js'));
  for (const call of [() => ft.aliasAdd('a', 'js'), () => ft.aliasUpdate('a', 'js'), () => ft.aliasDel('a')]) {
    assert.equal(await call(), 'OK');
  }
  const refused = { configSet: 'CONFIG', explainCli: 'EXPLAINCLI', profileSearch: 'PROFILE', profileAggregate: 'PROFILE',
    dictAdd: 'DICT', dictDel: 'DICT', dictDump: 'DICT', spellCheck: 'SPELLCHECK', sugDel: 'SUG', sugGet: 'SUG',
    sugLen: 'SUG', synDump: 'SYN' };
  for (const [method, name] of Object.entries(refused)) {
    await assert.rejects(ft[method]('js', 'x'), new RegExp(`FT\\.${name}`), method);
  }
  await ft.dropIndex('js', { DD: true });
  await client.close();
}

main(...process.argv.slice(2).map(Number)).catch((error) => {
  console.error(error);
  process.exit(1);
});
