// LangGraph with its Redis checkpointer and store: every finished conversation keeps its whole history, and the store
// finds each memory as soon as it was put, by key and by meaning.
'use strict';

const { Annotation, START, StateGraph } = require('@langchain/langgraph');
const { RedisSaver } = require('@langchain/langgraph-checkpoint-redis');
const { RedisStore } = require('@langchain/langgraph-checkpoint-redis/store');
const { DIMENSIONS, embeddings } = require('./embeddings.js');
const { run, sleep } = require('./program.js');

const State = Annotation.Root({ said: Annotation({ reducer: (all, more) => all.concat(more), default: () => [] }) });

run(['conversation', 'memory'], async (context) => {
  const client = await context.connect();
  const graph = new StateGraph(State)
    .addNode('think', () => ({ said: ['thought'] }))
    .addNode('answer', () => ({ said: ['answer'] }))
    .addEdge(START, 'think')
    .addEdge('think', 'answer')
    .compile({ checkpointer: new RedisSaver(client) });
  const store = new RedisStore(client, { index: { dims: DIMENSIONS, embed: embeddings, fields: ['text'] } });
  await store.setup();
  const threads = [];
  const memories = [];

  const checkThread = async (thread_id) => {
    const history = async (options) => {
      const states = [];
      for await (const state of graph.getStateHistory({ configurable: { thread_id } }, options)) {
        states.push(`${state.metadata.step}:${state.values.said}`);
      }
      return states.sort(); // Checkpoints of the same millisecond come in any order.
    };
    await context.expect(`the history of ${thread_id}`, history,
      ['-1:', '0:question', '1:question,thought', '2:question,thought,answer']);
    await context.expect(`step 1 of ${thread_id}`, () => history({ filter: { source: 'loop', step: 1 } }),
      ['1:question,thought']);
  };
  const checkMemory = async ({ namespace, key, text }) => {
    const keys = async (options) => (await store.search(namespace, options)).map((item) => item.key);
    await context.expect(key, async () => (await store.get(namespace, key))?.value, { text });
    await context.expect(`the namespace ${namespace}`, keys, [key]);
    await context.expect(`the meaning of ${key}`, () => keys({ query: text, limit: 1 }), [key]);
  };

  const workers = [
    context.repeat(async (n) => {
      const thread_id = `thread-${n} of a@b.example`;
      await graph.invoke({ said: ['question'] }, { configurable: { thread_id }, durability: 'sync' });
      threads.push(thread_id);
      await checkThread(thread_id);
      context.did('conversation');
      await sleep(20);
    }),
    context.repeat(async (n) => {
      const memory = { namespace: ['memories', `user_${n}`], key: `fact-${n}`, text: `likes number ${n}` };
      await store.put(memory.namespace, memory.key, { text: memory.text });
      await checkMemory(memory);
      if (n % 3 === 0) {
        await context.persist(async () => { // The library's delete ignores errors.
          while (await store.get(memory.namespace, memory.key)) await store.delete(memory.namespace, memory.key);
        });
        await context.expect(`deleted ${memory.key}`, () => store.search(memory.namespace), []);
      } else {
        memories.push(memory);
      }
      context.did('memory');
      await sleep(20);
    }),
  ];
  return async () => {
    await Promise.all(workers);
    for (const thread of threads) await checkThread(thread);
    for (const memory of memories) await checkMemory(memory);
  };
});
