#include "base/rpc/rpc.h"

#include "base/check.h"
#include "base/text.h"

namespace kiwi::rpc {

void Server::Add(const Spec& spec, runtime::Service* service, RawHandler handler) {
  const bool added = rows_.emplace(spec.name, Row{spec, service, std::move(handler)}).second;
  KIWI_CHECK(added, "two handlers serve the same method");
}

const Spec* Server::Find(std::string_view name) const {
  const auto row = rows_.find(name);
  return row != rows_.end() ? &row->second.spec : nullptr;
}

std::vector<Spec> Server::methods() const {
  std::vector<Spec> specs;
  specs.reserve(rows_.size());
  for (const auto& [name, row] : rows_) specs.push_back(row.spec);
  return specs;
}

void Server::Dispatch(std::string_view name, uint64_t from, std::string request,
                      Done<std::string> done) const {
  const auto row = rows_.find(name);
  if (row == rows_.end() || row->second.service == nullptr)
    return DispatchHere(name, from, std::move(request), std::move(done));
  const bool posted = row->second.service->Post(
      [this, known = row->first, from, bytes = std::move(request), done]() mutable {
        DispatchHere(known, from, std::move(bytes), std::move(done));
      });
  if (!posted) done(Status(StatusCode::kBusy, "the node is overloaded or shutting down"));
}

void Server::DispatchHere(std::string_view name, uint64_t from, std::string request,
                          Done<std::string> done) const {
  const auto row = rows_.find(name);
  if (row == rows_.end()) {
    return done(Status(StatusCode::kConfig, "the called node does not serve " +
                                                Printable(name, 64) +
                                                "; check its version and its options"));
  }
  if (Status admitted = admit_ ? admit_(row->second.spec) : Status(); !admitted.ok())
    return done(std::move(admitted));
  row->second.handler(from, std::move(request), std::move(done));
}

}  // namespace kiwi::rpc
