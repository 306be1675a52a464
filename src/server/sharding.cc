#include "server/sharding.h"

#include "server/components.h"

namespace kiwi::server {

Sharding::Sharding(Components* parts, commands::ServerView* view)
    : parts_(*parts),
      store_(&parts->engine->keyspace().records(), &parts->engine->node(), parts->clock),
      self_(&store_, &parts->engine->node()),
      bus_(&parts->cluster->transport().calls(), &self_),
      router_(&self_, &bus_, parts->clock),
      migrator_(local()),
      step_server_(local(), &parts->memory.budget()) {
  view->migration = &migrator_;
}

Status Sharding::Start() {
  KIWI_RETURN_IF_ERROR(migrator_.Start());
  KIWI_RETURN_IF_ERROR(step_server_.Start());
  return {};
}

void Sharding::Stop() {
  migrator_.Stop();
  step_server_.Stop();
}

shard::LocalShard Sharding::local() {
  return {.node = &parts_.engine->node(),
          .keyspace = &parts_.engine->keyspace(),
          .clock = parts_.clock,
          .store = &store_,
          .bus = &bus_,
          .router = &router_};
}

}  // namespace kiwi::server
