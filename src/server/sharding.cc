#include "server/sharding.h"

#include "server/components.h"

namespace kiwi::server {
namespace {

class NoBus final : public shard::Bus {
  void Handle(shard::Method, Handler) override {}
  void Call(const shard::Address&, shard::Method, std::string, int64_t, Reply done) override {
    done(Status(StatusCode::kNetwork, "this build cannot reach other shards"));
  }
};

}  // namespace

Sharding::Sharding(Components* parts, commands::ServerView* view)
    : parts_(*parts),
      store_(&parts->engine->keyspace().records(), &parts->engine->node(), parts->clock),
      bus_(std::make_unique<NoBus>()),
      router_(&store_, &parts->engine->node(), bus_.get()),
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
          .bus = bus_.get(),
          .router = &router_};
}

}  // namespace kiwi::server
