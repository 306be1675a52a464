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

Sharding::Sharding(Components* parts, commands::ServerView* /*view*/)
    : parts_(*parts),
      store_(&parts->engine->keyspace().records(), &parts->engine->node(), parts->clock),
      bus_(std::make_unique<NoBus>()),
      router_(&store_, &parts->engine->node(), bus_.get()) {}

Status Sharding::Start() { return {}; }

void Sharding::Stop() {}

shard::LocalShard Sharding::local() {
  return {.node = &parts_.engine->node(),
          .keyspace = &parts_.engine->keyspace(),
          .clock = parts_.clock,
          .store = &store_,
          .bus = bus_.get(),
          .router = &router_};
}

}  // namespace kiwi::server
