// LangChain's vector stores: a document is found as soon as it was added, with each kind of filter, and a filter that
// excludes it is obeyed.
'use strict';

const { FluentRedisVectorStore, Geo, Num, RedisVectorStore, Tag, Text } = require('@langchain/redis');
const { embeddings } = require('./embeddings.js');
const { run, sleep } = require('./program.js');

run(['classic', 'fluent'], async (context) => {
  const redisClient = await context.connect();
  const classic = new RedisVectorStore(embeddings, {
    redisClient, indexName: 'classic', customSchema: { topic: { type: 'TAG' }, page: { type: 'NUMERIC' } },
  });
  const fluent = new FluentRedisVectorStore(embeddings, {
    redisClient,
    indexName: 'fluent',
    customSchema: [{ name: 'topic', type: 'tag' }, { name: 'page', type: 'numeric' }, { name: 'title', type: 'text' },
      { name: 'place', type: 'geo' }],
  });
  const finds = (text, wanted, filter, search) => context.expect(`${text} with ${filter}`,
    async () => (await search())[0]?.[0].pageContent === text, wanted);

  const checks = {
    async classic(text, page) {
      const vector = await embeddings.embedQuery(text);
      await finds(text, true, 'no filter', () => classic.similaritySearchWithScore(text, 2));
      for (const [filter, wanted] of [[{ topic: 'sci-fi', page }, true], [{ topic: ['crime', 'sci-fi'] }, true],
        [{ page: { min: page + 1 } }, false]]) {
        await finds(text, wanted, JSON.stringify(filter),
          () => classic.similaritySearchVectorWithScoreAndMetadata(vector, 2, filter));
      }
    },
    async fluent(text, page) {
      for (const [filter, wanted] of [
        [Tag('topic').eq('sci-fi').and(Num('page').between(page, page + 1)), true],
        [Text('title').eq('distant planets').or(Num('page').lt(0)), true],
        [Text('title').match('planet'), true], [Text('title').fuzzy('distint'), true],
        [Text('title').wildcard('*lane*'), true], [Geo('place').within(13.4, 52.5, 5, 'km'), true],
        [Tag('topic').ne('sci-fi'), false], [Geo('place').outside(13.4, 52.5, 5, 'km'), false]]) {
        await finds(text, wanted, filter, () => fluent.similaritySearchWithScore(text, 2, filter));
      }
    },
  };
  const added = [];
  const workers = Object.entries({ classic, fluent }).map(([kind, store]) => context.repeat(async (page) => {
    const text = `page ${page} of a story`;
    const metadata = { topic: 'sci-fi', page, title: 'The distant planets', place: [13.41, 52.51] };
    // The classic store numbers its keys by the count in FT.INFO, so a stale count would overwrite a document.
    await store.addDocuments([{ pageContent: text, metadata }]);
    added.push(() => checks[kind](text, page));
    await added.at(-1)();
    context.did(kind);
    await sleep(20);
  }));
  return async () => {
    await Promise.all(workers);
    for (const check of added) await check();
    await classic.delete({ deleteAll: true });
    await context.expect('the dropped store', () => redisClient.exists('doc:classic:0'), 0);
  };
});
