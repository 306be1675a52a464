// Typed calls between nodes. A method is one row, a Server runs its handler, and a Client calls it.
// The carriers below this layer move bytes, and decide who may call. See README.md.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <type_traits>
#include <utility>
#include <vector>

#include "base/fields.h"
#include "base/runtime/future.h"
#include "base/runtime/service.h"
#include "base/status.h"

namespace kiwi::rpc {

// --- rows ---

// The request or the reply of a method that needs none.
struct Nothing {
  static auto Fields(auto&) { return std::tie(); }
};

// Only shards::Bus checks the flags other than kBulk.
enum Flags : uint32_t {
  kBulk = 1 << 0,  // The request and its reply yield to other traffic.
  // Only the shard's leader serves the method. It may have been deposed without knowing it.
  kLeaderOnly = 1 << 1,
  kNeedsCheckIn = 1 << 2,  // The shard must serve (cluster/shards/core/check_in.h).
  kOwnShardOnly = 1 << 3,  // The caller must belong to the same shard.
  kAnyCaller = 1 << 4,     // Even an uninitialized node, or one of another cluster, serves it.
};

struct Spec {
  std::string_view name;  // Identifies the method on the wire.
  runtime::Duration timeout = {};
  uint32_t flags = 0;

  bool Is(Flags flag) const { return (flags & flag) != 0; }
};

// Both types are encoded by base/fields.h, except that a std::string travels as it is. A request
// may hold string_views, which are valid until its handler returns.
template <typename Request, typename Reply = Nothing>
struct Method : Spec {
  constexpr Method(std::string_view wire_name, runtime::Duration limit, uint32_t bits = 0)
      : Spec{wire_name, limit, bits} {}
  // Returns the same method with another timeout.
  constexpr Method Within(runtime::Duration limit) const { return {name, limit, flags}; }
};

// A message without a reply.
template <typename Body>
struct Notice : Method<Body> {
  constexpr explicit Notice(std::string_view wire_name) : Method<Body>(wire_name, {}) {}
};

// --- encoding ---

template <typename T>
std::string Pack(T&& value) {
  if constexpr (std::is_same_v<std::remove_cvref_t<T>, std::string>) {
    return std::forward<T>(value);
  } else {
    return Encode(value);
  }
}

// May move from `bytes`, or point into them.
template <typename T>
Result<T> Unpack(std::string& bytes) {
  if constexpr (std::is_same_v<T, std::string>) {
    return std::move(bytes);
  } else {
    if (std::optional<T> value = Decode<T>(bytes)) return *std::move(value);
    return Status(StatusCode::kSerialization, "another node has sent a malformed message");
  }
}

// Receives the result of a call, once. An error keeps the code and the message that the handler has
// given it. Of the carrier's own errors, kUnknownOutcome means that the handler may have run, or
// may still run. After any other, such as kNetwork, kBusy or kConfig, it never will.
template <typename Reply>
using Done = std::function<void(Result<Reply>)>;

// --- serving ---

// The handlers of one carrier. Register them before the carrier starts. Thread-safe afterwards.
class Server {
 public:
  // `admit` runs just before each handler, on the same thread, and may refuse the call.
  explicit Server(std::function<Status(const Spec&)> admit = nullptr) : admit_(std::move(admit)) {}

  // A handler has one of these forms:
  //
  //   R (Request)                   R is Result<Reply> or Reply; for Nothing, Status or void.
  //   R (uint64_t from, Request)    `from` is the calling member, or 0 if the carrier has none.
  //   R ()                          For a request of Nothing.
  //   void (Request, Done<Reply>)   It replies later, on any thread, even after a shutdown.
  //
  // It runs on `service`, in the order of arrival. Without one, it runs on the carrier's thread and
  // must not block.
  template <typename Request, typename Reply, typename Handler>
  void Serve(const Method<Request, Reply>& method, Handler handler,
             runtime::Service* service = nullptr) {
    Add(method, service, [handler](uint64_t from, std::string bytes, Done<std::string> done) {
      Result<Request> request = Unpack<Request>(bytes);
      if (!request.ok()) return done(request.status());
      Done<Reply> reply = [done = std::move(done)](Result<Reply> result) {
        result.ok() ? done(Pack(*std::move(result))) : done(result.status());
      };
      if constexpr (std::is_invocable_v<const Handler&, Request, Done<Reply>>) {
        handler(*std::move(request), std::move(reply));
      } else if constexpr (std::is_invocable_v<const Handler&, uint64_t, Request>) {
        reply(ResultOf<Reply>(handler, from, *std::move(request)));
      } else if constexpr (std::is_invocable_v<const Handler&, Request>) {
        reply(ResultOf<Reply>(handler, *std::move(request)));
      } else {
        reply(ResultOf<Reply>(handler));
      }
    });
  }

  // Returns null unless the method has a handler.
  const Spec* Find(std::string_view name) const;
  std::vector<Spec> methods() const;
  // Passes a request to its handler. Fails with kConfig for an unknown method, kSerialization for a
  // malformed request, and kBusy if the handler's service takes no more tasks.
  void Dispatch(std::string_view name, uint64_t from, std::string request,
                Done<std::string> done) const;
  // Works like Dispatch, but runs every handler on the calling thread.
  void DispatchHere(std::string_view name, uint64_t from, std::string request,
                    Done<std::string> done) const;

 private:
  using RawHandler = std::function<void(uint64_t from, std::string request, Done<std::string>)>;
  struct Row {
    Spec spec;
    runtime::Service* service;
    RawHandler handler;
  };

  template <typename Reply, typename Handler, typename... Args>
  static Result<Reply> ResultOf(const Handler& handler, Args&&... args) {
    using Returned = std::invoke_result_t<const Handler&, Args...>;
    if constexpr (std::is_void_v<Returned>) {
      handler(std::forward<Args>(args)...);
      return Nothing();
    } else if constexpr (std::is_same_v<Returned, Status>) {
      KIWI_RETURN_IF_ERROR(handler(std::forward<Args>(args)...));
      return Nothing();
    } else {
      return handler(std::forward<Args>(args)...);
    }
  }
  void Add(const Spec& spec, runtime::Service* service, RawHandler handler);

  const std::function<Status(const Spec&)> admit_;
  std::map<std::string_view, Row> rows_;
};

// --- calling ---

// The calling side of a carrier, which names its callees by a `Target`. Thread-safe.
template <typename Target>
class Client {
 public:
  virtual ~Client() = default;

  // Never blocks. `done` runs within the method's timeout, on the carrier's thread or inside Call,
  // and must not block either.
  template <typename Request, typename Reply>
  void Call(const Target& to, const Method<Request, Reply>& method,
            const std::type_identity_t<Request>& request, std::type_identity_t<Done<Reply>> done) {
    Send(to, method, Pack(request), [done = std::move(done)](Result<std::string> bytes) {
      done(bytes.ok() ? Unpack<Reply>(*bytes) : bytes.status());
    });
  }
  template <typename Request, typename Reply>
  runtime::Future<Result<Reply>> Call(const Target& to, const Method<Request, Reply>& method,
                                      const std::type_identity_t<Request>& request = {}) {
    runtime::Future<Result<Reply>> reply;
    Call(to, method, request, reply.Completion());
    return reply;
  }

  // Carries the bytes of a call.
  virtual void Send(const Target& to, const Spec& method, std::string request,
                    Done<std::string> done) = 0;
};

}  // namespace kiwi::rpc
