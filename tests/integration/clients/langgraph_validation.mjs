// LangGraph's own validation suite, on its Redis checkpointer. vitest runs this file; PORT names the server.
import { RedisSaver } from '@langchain/langgraph-checkpoint-redis';
import { validate } from '@langchain/langgraph-checkpoint-validation';
import { createClient } from 'redis-4';

validate({
  checkpointerName: '@langchain/langgraph-checkpoint-redis',
  async createCheckpointer() {
    const client = await createClient({ socket: { port: Number(process.env.PORT) } }).connect();
    await client.flushAll(); // The suite expects each checkpointer to be empty.
    return new RedisSaver(client);
  },
  destroyCheckpointer: (checkpointer) => checkpointer.end(),
});
